/**
 * A long backlog on one ordering key must not slow anything down. These tests count what each
 * request reads instead of timing it.
 */
import { randomUUID } from 'node:crypto';
import Database from 'better-sqlite3';
import { MongoClient } from 'mongodb';
import { createConnection, type RowDataPacket } from 'mysql2/promise';
import { beforeAll, describe, expect, onTestFinished, test } from 'vitest';
import { openPool } from '#support/orms/database.ts';
import { hasPostgres } from '#support/postgres-backend.ts';
import { installed } from '#support/servers/daemon.ts';
import { runCall } from '../../../packages/holdfast/src/database/postgres/job-statements.ts';
import type { SqliteConnection } from '../../../packages/holdfast/src/database/sqlite/connection.ts';
import { runStatement } from '../../../packages/holdfast/src/database/sqlite/job-statements.ts';
import type { EnqueueOptions } from '../../../packages/holdfast/src/jobs/calls.ts';
import { prepareJobs } from '../../../packages/holdfast/src/jobs/enqueue.ts';
import type { JobChange } from '../../../packages/holdfast/src/jobs/job-rows.ts';
import { insert, type Statement } from '../../../packages/holdfast/src/jobs/store/statements.ts';
import { BATCH_ROWS, inBatches } from '../../../packages/holdfast/src/jobs/store/tables.ts';
import { startMongoShop } from '../database/mongodb.ts';
import type { Server } from '../database/pair.ts';
import { nothing } from '../database/scene.ts';
import { startMysqlShop, startPostgresShop } from '../database/sql.ts';
import { startSqliteShop } from '../database/sqlite.ts';
import { CLAIM, HOUR_MS, keyed, untilDispatched } from './keys.ts';
import { interceptStatements } from './replica.ts';
import { JOB, range, Scene, TAKE } from './scene.ts';

/** Sends a request, and returns how much the database had to read for it. */
type Meter = (statements: Statement[], send: () => Promise<unknown>) => Promise<number>;

const BUSY = { orderingKey: 'busy' } as const;
const LATER = { orderingKey: 'later' } as const;
const SLOW = { timeout: 240_000 };

beforeAll(interceptStatements);

describe.skipIf(!hasPostgres)('a long backlog on PostgreSQL', SLOW, () => {
  const openScene = useServer(startPostgresShop);

  test("doesn't keep jobs with other ordering keys from starting, whether they're older or newer", async () => {
    const scene = await openScene();
    const { holdfast, own } = scene;
    const jobs = holdfast.defineJob(JOB);
    await jobs.enqueueMany([
      ...keyed(['older'], { orderingKey: 'older' }),
      ...keyed(range(2 * BATCH_ROWS), BUSY),
      ...keyed(['newer'], { orderingKey: 'newer' }),
    ]);
    await scene.changeRow('older', { check_at: 0 });
    await scene.changeRow('newer', { check_at: own.tables.now() - 1 });
    let claims = 0;
    let holders: unknown;
    own.intercept = async (text, send) => {
      if (CLAIM.test(text) && ++claims === 3)
        holders = [(await jobs.get('older'))!.holdsKey, (await jobs.get('newer'))!.holdsKey];
      return await send();
    };
    own.failRequests(TAKE);
    holdfast.defineJob(JOB, nothing);
    await untilDispatched(own);
    expect(holders).toEqual([true, true]);
  });

  test('can be cancelled completely, even if it spans several pages', async () => {
    const jobs = (await openScene()).holdfast.defineJob(JOB);
    const ids = range(BATCH_ROWS + 20);
    await jobs.enqueueMany([
      ...keyed(ids.slice(260), BUSY),
      ...keyed(ids, { ...BUSY, delay: '1h' }),
    ]);
    expect(await jobs.cancel(BUSY)).toBe(ids.length);
  });

  test("doesn't make queries read more buffers, even with stale statistics", async () => {
    const scene = await openScene();
    const pool = openPool(scene.server.url, { max: 1 });
    onTestFinished(() => pool.end());
    const analyze = () => pool.query('analyze holdfast_guard.jobs');
    const countBuffers: Meter = async (statements, send) => {
      const explain = `explain (analyze, buffers, format json) select ${runCall(statements, { role: 'none' }).sql}`;
      // The statement runs twice, because the first run only warms the connection's caches.
      const once = `begin; ${explain}; rollback;`;
      const results = [await pool.query(once + once)].flat();
      const [{ Plan }] = results.at(-2)!.rows[0]['QUERY PLAN'];
      await send();
      return Plan['Shared Hit Blocks'] + Plan['Shared Read Blocks'];
    };
    await pool.query('alter table holdfast_guard.jobs set (autovacuum_enabled = off)');
    await pool.query('truncate holdfast_guard.jobs');
    await scene.holdfast.defineJob('other').enqueue(undefined, { id: 'a', ...BUSY });
    await analyze();
    await addBacklog(scene, 20_000);
    await expectCheapRequests(scene, countBuffers, 150);
    await analyze();
    await expectCheapRequests(scene, countBuffers, 150);
  });
});

describe.skipIf(!installed('mariadbd'))('a long backlog on MySQL', SLOW, () => {
  const openScene = useServer(startMysqlShop);

  test("doesn't make queries read more rows", async () => {
    const scene = await openScene();
    const connection = await createConnection(scene.server.url);
    onTestFinished(() => connection.end());
    const countReads = async () => {
      const [rows] = await connection.query<RowDataPacket[]>(
        "show global status where variable_name like 'Handler_read%' or variable_name = 'Handler_icp_attempts'",
      );
      return rows.reduce((sum, row) => sum + Number(row.Value), 0);
    };
    await addBacklog(scene, 2_000);
    await expectCheapRequests(scene, toMeter(countReads), 200);
  });
});

describe.skipIf(!installed('mongod'))('a long backlog on MongoDB', SLOW, () => {
  // The application's user isn't allowed to read the server's counters.
  const openScene = useServer(() => startMongoShop({ hasLogin: false }));

  test("doesn't make queries read more index entries or documents", async () => {
    const scene = await openScene();
    const client = new MongoClient(scene.server.url);
    onTestFinished(() => client.close());
    const countReads = async () => {
      const { metrics } = await client.db('admin').command({ serverStatus: 1 });
      return metrics.queryExecutor.scanned + metrics.queryExecutor.scannedObjects;
    };
    await addBacklog(scene, 300);
    await expectCheapRequests(scene, toMeter(countReads), 100);
  });
});

describe('a long backlog on SQLite', SLOW, () => {
  const openScene = useServer(startSqliteShop);

  test('is never scanned or sorted', async () => {
    const scene = await openScene();
    const database = new Database(scene.server.url);
    onTestFinished(() => void database.close());
    // SQLite doesn't report how many rows it reads, so count the query plan steps that would scan
    // or sort the whole backlog instead.
    const countScans: Meter = async (statements, send) => {
      let scans = 0;
      const explain = (sql: string) => {
        const plan = database.prepare<[], { detail: string }>(`explain query plan ${sql}`).all();
        scans += plan.filter(({ detail }) =>
          /SCAN \S*holdfast_jobs|FOR ORDER BY/.test(detail),
        ).length;
        return sql.includes('max(ticket)') ? [[0]] : [];
      };
      for (const statement of statements.filter(({ kind }) => kind !== 'time'))
        runStatement({ query: explain, run: explain } as unknown as SqliteConnection, statement);
      await send();
      return scans;
    };
    await addBacklog(scene, 100);
    await expectCheapRequests(scene, countScans, 0);
  });
});

function useServer(start: () => Promise<Server>): () => Promise<Scene> {
  let server: Server;
  beforeAll(async () => {
    server = await start();
    return () => server.stop();
  }, 600_000);
  return async () => {
    const scene = new Scene(server, '');
    onTestFinished(() => scene.close());
    scene.own = await scene.open();
    await scene.holdfast.jobs.get(JOB, 'any');
    return scene;
  };
}

function toMeter(countReads: () => Promise<number>): Meter {
  return async (_, send) => {
    const before = await countReads();
    await send();
    return (await countReads()) - before;
  };
}

/**
 * Stores `count` jobs each in the queued, delayed, and completed states, as if a dispatcher had
 * already seen them.
 */
async function addBacklog({ own: { tables } }: Scene, count: number): Promise<void> {
  const kinds: [string, EnqueueOptions, JobChange][] = [
    ['queued', BUSY, {}],
    ['delayed', LATER, { state: 'delayed', due_at: tables.now() + HOUR_MS }],
    ['completed', BUSY, { state: 'completed', expires_at: tables.now() + HOUR_MS }],
  ];
  for (const [kind, options, columns] of kinds) {
    const ids = Array.from({ length: count }, (_, at) => `${kind} ${at}`);
    const jobs = prepareJobs(tables, { name: JOB, stored: {} }, keyed(ids, options)).rows;
    const rows = jobs.map((job) => ({ ...job, ticket: 0, check_at: null, ...columns }));
    for (const batch of inBatches(rows, tables.host.requireStore().insertRowsMax))
      await tables.run([insert('jobs', batch)], {});
  }
}

/**
 * Runs jobs through every step of the dispatcher, and checks that no request reads more than
 * `readsMax`.
 */
async function expectCheapRequests(scene: Scene, meter: Meter, readsMax: number): Promise<void> {
  const worker = await scene.open();
  const costly: string[] = [];
  // The read counters are server-wide, so only one request can be measured at a time.
  let turn: Promise<unknown> = Promise.resolve();
  worker.intercept = (text, send) => {
    if (!text.includes('"table":"jobs"') && !text.includes('"ticket"')) return send();
    const measured = turn.then(async () => {
      let results: unknown;
      const reads = await meter(JSON.parse(text), async () => {
        results = await send();
      });
      if (reads > readsMax) costly.push(`${reads} for ${text}`);
      return results;
    });
    turn = measured.catch(nothing);
    return measured;
  };
  const snoozed = Promise.withResolvers<string>();
  let busyRuns = 0;
  const jobs = worker.holdfast.defineJob(JOB, (_, job) => {
    if (job.orderingKey !== BUSY.orderingKey || ++busyRuns < 3) return;
    snoozed.resolve(job.id);
    throw job.snooze('1h');
  });
  const run = (options: EnqueueOptions) =>
    jobs.enqueueAndWait(undefined, { id: randomUUID(), ...options });
  await jobs.enqueue(undefined, { id: randomUUID(), ...BUSY });
  for (const options of [{}, LATER, { ...LATER, delay: 1 }, { delay: 1 }, { orderingKey: 'new' }])
    await run(options);
  await jobs.enqueue(undefined, { id: randomUUID(), orderingKey: 'new', delay: '1h' });
  expect(await jobs.cancel({ orderingKey: 'new' })).toBe(1);
  for (const state of ['waiting', 'delayed', 'completed'] as const) {
    const page = { name: JOB, state, limit: 5 };
    const { next: after } = await worker.holdfast.jobBrowser.list(page);
    await worker.holdfast.jobBrowser.list({ ...page, after });
  }
  const snoozedId = await snoozed.promise;
  await worker.holdfast.close();
  // Cancel the snoozed job so that its ordering key is free for the next measurement.
  await scene.holdfast.jobs.cancel(JOB, snoozedId);
  expect(costly).toEqual([]);
}
