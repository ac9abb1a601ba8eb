/**
 * While the synchronous standby is down, a commit waits for it. If that wait is interrupted, PostgreSQL makes the commit visible
 * anyway, even though a failover would lose it. So finding a row isn't proof that it's safe.
 */
import { setTimeout as pause } from 'node:timers/promises';
import pg from 'pg';
import { describe, expect, it, onTestFinished } from 'vitest';
import { hasPostgres } from '#support/postgres-backend.ts';
import { loseStandby, startPostgres, whileCancellingWaits } from '#support/servers/postgres.ts';
import { eventually } from '#support/waiting.ts';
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
  });

  it('enqueue reports an unknown outcome, even though it can see its own job', async () => {
    const { server, holdfast, cancelWait } = await start();
    const emails = holdfast.defineJob('email', () => {}, { worker: false });
    await loseStandby(server);
    const call = emails.enqueue(undefined, { id: 'a', waitTimeout: '2s' });
    await Promise.all([cancelWait(), expect(call).rejects.toMatchObject({ outcome: 'unknown' })]);
    expect(await emails.get('a')).toMatchObject({ state: 'waiting' });
  });

  it("an effect doesn't call the external API until its record has been replicated", async () => {
    const { server, holdfast, cancelWait } = await start();
    await loseStandby(server);
    let calls = 0;
    const call = holdfast.effect('a', () => ++calls, { waitTimeout: '2s' });
    await Promise.all([cancelWait(), expect(call).rejects.toThrow()]);
    expect(calls).toBe(0);
  });

  it("a second withIdempotencyKey call doesn't return a result that hasn't been replicated", async () => {
    const { server, holdfast, cancelWait } = await start();
    await loseStandby(server);
    const call = () => holdfast.withIdempotencyKey('a', insertOrder, { waitTimeout: '1s' });
    await Promise.all([cancelWait(), expect(call()).rejects.toThrow()]);
    await expect(call()).rejects.toThrow();
  });

  it("enqueueAndWait doesn't return a result that hasn't been replicated", async () => {
    const { server, pool, holdfast, restoreStandby } = await start();
    const payments = holdfast.defineJob('pay', () => 'paid', { worker: false });
    await payments.enqueue(undefined, { id: 'a', delay: '1h' });
    const call = payments.enqueueAndWait(undefined, { id: 'a' });
    await pause(500);
    await loseStandby(server);
    // This stands in for a worker in another process.
    const complete = `update holdfast_guard.jobs set state = 'completed', result = '"paid"'`;
    await whileCancellingWaits(server, pool.query(complete));
    expect(await Promise.race([call, pause(3_000, 'still waiting')])).toBe('still waiting');
    await restoreStandby();
    expect(await call).toBe('paid');
  });

  it("with `retryTransaction: false`, a callback doesn't run again even if a failover loses its commit", async () => {
    const { server, pool, holdfast, restoreStandby, findWaiting, cancelWait } = await start();
    await loseStandby(server);
    let runs = 0;
    const callback = (tx: pg.PoolClient) => insertOrder(tx).then(() => ++runs);
    const call = holdfast.withIdempotencyKey('a', callback, { retryTransaction: false });
    const rejection = expect(call).rejects.toThrow('retryTransaction');
    await cancelWait();
    const isReading = async () =>
      (await pool.query('table orders')).rowCount === 1 && (await findWaiting()).length > 0;
    await eventually(isReading, 'a read that waits');
    // To the call, this looks like a failover to a standby that lacks the row.
    await server.psql(
      'set synchronous_commit = local; delete from holdfast_guard.idempotency_keys',
    );
    await cancelWait();
    await restoreStandby();
    await rejection;
    expect(runs).toBe(1);
  });

  it("enqueues that time out don't use up the server's connections", async () => {
    const { server, holdfast, findWaiting } = await start();
    const emails = holdfast.defineJob('email', () => {}, { worker: false });
    await emails.enqueue(undefined);
    await loseStandby(server);
    for (let i = 0; i < 16; i++)
      await expect(emails.enqueue(undefined, { waitTimeout: '300ms' })).rejects.toThrow();
    // At most the first enqueue is still waiting, plus one for each row of the barrier table.
    expect((await findWaiting()).length).toBeLessThanOrEqual(9);
  });

  it("forceRelease doesn't interrupt a commit that's waiting for replication", async () => {
    const { server, pool, restoreStandby, findWaiting } = await start();
    await using holdfast = await createHoldfast(pool, { namespace: 'own/' });
    await holdfast.withLock('a', () => {});
    // The client's first lock opens its session, which would have to wait for the standby too.
    await (await holdfast.locks.acquire('other')).release();
    await loseStandby(server);
    const holder = holdfast.withLock('a', insertOrder);
    await eventually(async () => (await findWaiting()).length > 0, 'a commit that waits');
    await holdfast.locks.forceRelease('a', { reason: 'test', waitTimeout: '1s' }).catch(() => {});
    const visible = (await pool.query('table orders')).rowCount;
    await restoreStandby();
    expect([visible, await holder]).toEqual([0, 'inserted']);
  });

  it("a newer holder doesn't interrupt an older holder's commit that's waiting for replication", async () => {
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
