/** Tests the backend's load on the database, in messages, connections, and rows. */
import { describe, expect, test } from 'vitest';
import {
  countingPool,
  hasPooler,
  hasPostgres,
  ROUTES,
  startClient,
  usePostgres,
} from '#support/postgres-backend.ts';
import { clockWithoutTimeouts, eventually, within } from '#support/waiting.ts';
import { sleep } from '../../base/clock.ts';
import { systemClock } from '../../base/node/system.ts';

describe.skipIf(!hasPostgres)('the load on PostgreSQL', () => {
  const { servers, sql } = usePostgres();

  describe.each(ROUTES)('%s', (route) => {
    test('acquiring and releasing an uncontended lock takes two messages', async () => {
      const { pool, queries } = countingPool(servers[route].url);
      const client = await startClient(pool, { ttl: '10m' });
      await client.withLock('free', () =>
        eventually(() => queries.includes('notices'), 'the start of the session'),
      );
      queries.length = 0;
      for (let cycle = 0; cycle < 20; cycle++)
        await client.withLock('free', () => sleep(systemClock, 15));
      expect(queries).toEqual(Array(40).fill('serve_plain'));
    });

    test('an idle client ends its session, reports its contention statistics, and then stops sending queries', async () => {
      const { pool, queries } = countingPool(servers[route].url);
      const client = await startClient(pool, { ttl: 1_500 });
      // Only waits of at least 100 ms are reported, so the callback sleeps long enough to cause one
      // on any machine.
      const hold = () => client.withLock('idle', () => sleep(systemClock, 400));
      await Promise.all([hold(), hold()]);
      await sleep(systemClock, 1_500);
      expect(queries.splice(0)).toContain('end');
      await eventually(() => queries.includes('apply'), 'the summary');
      await sleep(systemClock, 1_500);
      expect(queries).toEqual(['open', 'apply']);
    });

    test("waiters and views only poll when they're behind a pooler", async () => {
      const { pool, queries } = countingPool(servers[route].url);
      const options = { ttl: '10m', namespace: `${route}/` } as const;
      const [holder, waiter] = [
        await startClient(servers[route].url, options),
        await startClient(pool, { ...options, clock: clockWithoutTimeouts }),
      ];
      const grant = await holder.acquire('taken');
      const waiting = waiter.acquire('taken');
      const view = waiter.view('config/');
      await view.ready();
      await eventually(() => queries.includes('notices'), 'the wait');
      queries.length = 0;
      await sleep(systemClock, 500);
      expect([...new Set(queries)].sort()).toEqual(
        route === 'pooled' ? ['changes', 'notices'] : [],
      );
      await grant.release();
      await within(waiting, 'the handoff');
      await holder.cell('config/a').compareAndSet(0, 'x');
      await eventually(() => view.size === 1, 'the change');
    });
  });

  test('a client opens at most two connections, and closes them all', async () => {
    const client = await startClient(`${servers.direct.url}?application_name=counted`);
    const count = () =>
      sql(`select count(*) from pg_stat_activity where application_name = 'counted'`);
    const work = (at: number) =>
      client.withLock(`lock/${at % 5}`, () => client.view(`${at}/`).ready());
    await Promise.all(Array.from({ length: 30 }, (_, at) => work(at)));
    expect(await count()).toBe('2');
    await client.close();
    await eventually(async () => (await count()) === '0', 'the end of the connections');
  });

  test.skipIf(!hasPooler)("leaves no session state on a pooler's connection", async () => {
    const client = await startClient(servers.pooled.url);
    await client.withLock('a', () => client.view('a').ready());
    const { pool } = countingPool(servers.pooled.url);
    const connection = await pool.connect();
    // PostgreSQL lists the isolation level once it has been set, even though each transaction
    // resets it.
    const { rows } =
      await connection.query(`select pg_listening_channels() union select name from pg_prepared_statements
      union select name from pg_settings where source = 'session' and name not in ('application_name', 'transaction_isolation')`);
    connection.release();
    await pool.end();
    expect(rows.flatMap(Object.values)).toEqual([]);
  });

  test.runIf(process.env.HOLDFAST_TEST_LONG)(
    'the number of rows at most doubles between 100,000 and a million lock names',
    { timeout: 900_000 },
    async () => {
      const client = await startClient(servers.direct.url);
      const countSql =
        await sql(`select 'select ' || string_agg(format('(select count(*) from holdfast.%I)', tablename), ' + ')
      from pg_tables where schemaname = 'holdfast'`);
      let names = 0;
      const countRowsAfter = async (total: number): Promise<number> => {
        while (names < total)
          await Promise.all(
            Array.from({ length: 250 }, () => client.withLock(`name/${names++}`, () => {})),
          );
        return Number(await sql(countSql));
      };
      const early = await countRowsAfter(100_000);
      expect(await countRowsAfter(1_000_000)).toBeLessThanOrEqual(2 * early);
    },
  );
});
