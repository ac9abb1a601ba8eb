/**
 * While the synchronous standby is down, a commit waits for it. If that wait is interrupted, PostgreSQL makes the commit visible
 * anyway, even though a failover would lose it. So finding a row isn't proof that it's safe.
 */
import pg from 'pg';
import { describe, expect, it, onTestFinished } from 'vitest';
import { hasPostgres } from '../../../../../test/support/postgres-backend.ts';
import { loseStandby, startPostgres } from '../../../../../test/support/servers/postgres.ts';
import { eventually } from '../../../../../test/support/waiting.ts';
import { createHoldfast } from './index.ts';

async function start() {
  const server = await startPostgres();
  const pool = new pg.Pool({ connectionString: server.url }).on('error', () => {});
  const holdfast = await createHoldfast(pool, { locks: 'memory:', log: () => {} });
  const restoreStandby = async () => {
    await server.psql('alter system reset synchronous_standby_names');
    await server.psql('select pg_reload_conf()');
  };
  onTestFinished(async () => {
    await restoreStandby();
    await holdfast.close();
    await pool.end();
    await server.stop();
  });
  const findWaiting = async (): Promise<number[]> =>
    (await pool.query(`select pid from pg_stat_activity where wait_event = 'SyncRep'`)).rows.map(
      ({ pid }) => pid,
    );
  /** Cancels the wait of the first commit that's waiting for the standby. */
  const cancelWait = async () => {
    await eventually(async () => (await findWaiting()).length > 0, 'a commit that waits');
    await pool.query('select pg_cancel_backend($1)', [(await findWaiting())[0]]);
  };
  await pool.query('create table orders (id text)');
  return { server, pool, holdfast, restoreStandby, findWaiting, cancelWait };
}

const insertOrder = async (tx: pg.PoolClient) => {
  await tx.query(`insert into orders values ('a')`);
  return 'inserted';
};

describe.skipIf(!hasPostgres)('while the synchronous standby is down', () => {
  it('withIdempotencyKey reports an unknown outcome, even though it can see its own row', async () => {
    const { server, pool, holdfast, cancelWait } = await start();
    await loseStandby(server);
    const call = holdfast.withIdempotencyKey('a', insertOrder, { waitTimeout: '1s' });
    await Promise.all([cancelWait(), expect(call).rejects.toMatchObject({ outcome: 'unknown' })]);
    expect((await pool.query('table orders')).rowCount).toBe(1);
  });

  it('withIdempotencyKey succeeds once the standby is back', async () => {
    const { server, pool, holdfast, restoreStandby, findWaiting, cancelWait } = await start();
    await loseStandby(server);
    const call = holdfast.withIdempotencyKey('a', insertOrder);
    await cancelWait();
    const isWaitingAgain = async () =>
      (await pool.query('table orders')).rowCount === 1 && (await findWaiting()).length > 0;
    await eventually(isWaitingAgain, 'a second commit that waits');
    await restoreStandby();
    expect(await call).toBe('inserted');
    expect((await pool.query('select id from holdfast_guard.idempotency_keys')).rows).toEqual([
      { id: 'a' },
    ]);
  });

  it('enqueue reports an unknown outcome, even though it can see its own job', async () => {
    const { server, holdfast, cancelWait } = await start();
    const emails = holdfast.defineJob('email', () => {}, { worker: false });
    await loseStandby(server);
    const call = emails.enqueue(undefined, { id: 'a', waitTimeout: '2s' });
    await Promise.all([cancelWait(), expect(call).rejects.toMatchObject({ outcome: 'unknown' })]);
    expect(await emails.get('a')).toMatchObject({ state: 'waiting' });
  });

  it("an effect doesn't call the external API on the strength of an unreplicated record", async () => {
    const { server, holdfast, cancelWait } = await start();
    await loseStandby(server);
    let calls = 0;
    const call = holdfast.effect('a', () => ++calls, { waitTimeout: '2s' });
    await Promise.all([cancelWait(), expect(call).rejects.toThrow()]);
    expect(calls).toBe(0);
  });

  it("a newer holder doesn't interrupt an older holder's wait", async () => {
    const { server, pool, holdfast, restoreStandby, findWaiting } = await start();
    await holdfast.withFence({ lock: 'a', token: 1 }, () => {}, { lock: 'a' });
    await loseStandby(server);
    const older = holdfast.withFence({ lock: 'a', token: 2 }, insertOrder, { lock: 'a' });
    await eventually(async () => (await findWaiting()).length > 0, 'a commit that waits');
    const newer = holdfast.withFence({ lock: 'a', token: 3 }, () => {}, {
      lock: 'a',
      waitTimeout: '2s',
    });
    await expect(newer).rejects.toMatchObject({ outcome: 'rejected' });
    expect((await pool.query('table orders')).rowCount).toBe(0);
    await restoreStandby();
    expect(await older).toBe('inserted');
  });
});
