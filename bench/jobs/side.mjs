/**
 * `node --expose-gc side.mjs SIDE URL JOBS MODE REDIS_URL` times one library on an empty database
 * and prints JSON. Each job is a transaction with one insert in PostgreSQL, even if its queue is in
 * Redis. It runs in a scratch project that has the latest release of each library.
 */
import { fork } from 'node:child_process';
import { once } from 'node:events';
import { setTimeout as sleep } from 'node:timers/promises';
import pg from 'pg';

const AT_ONCE = 16;
const POOL_SIZE = 20;
const WARM_UP_JOBS = 1_000;
const FINISHED_JOBS = 1_000_000;
const WAITING_JOBS = 100_000;
const ORDERING_KEYS = 100;
const PICKUPS = { warmUp: 50, timed: 50, pauseMs: 40 };

const [side, connectionString, jobs, mode, redisUrl] = process.argv.slice(2);
const hasKeys = ['keys', 'backlog', 'burst'].includes(mode);
const openPool = (settings) =>
  new pg.Pool({ connectionString, max: POOL_SIZE, idleTimeoutMillis: 0, ...settings })
    .on('error', console.error)
    .on('connect', (client) => client.on('error', console.error));
const admin = openPool();
let handled = 0;

async function handle(tx, id) {
  if (id.startsWith('backlog'))
    return void (await tx.query('insert into backlog values ($1)', [id]));
  await tx.query('insert into output values ($1)', [id]);
  handled++;
}

async function inTransaction(pool, callback) {
  const tx = await pool.connect();
  await tx.query('begin');
  await callback(tx);
  await tx.query('commit');
  tx.release();
}

const runUnfenced = (pool, id) => inTransaction(pool, (tx) => handle(tx, id));

/**
 * Opens Holdfast with the interface that every library here implements. `add(name, ids)` enqueues
 * jobs, and `begin(name)` starts workers and returns a function that stops them. Libraries in the
 * pickup benchmark also have `addOne(id)` and `listen(handler)`, which use their default settings.
 */
async function openHoldfast(isFenced) {
  const { createHoldfast } = await import('holdfast/postgres');
  const pool = openPool();
  const holdfast = await createHoldfast(pool);
  const finish = ({ id }, job) =>
    isFenced ? job.complete((tx) => handle(tx, id)) : runUnfenced(pool, id);
  const enqueue = (options) => holdfast.defineJob('pickup').enqueue(undefined, options);
  const byKey = (at) => (hasKeys ? { orderingKey: `key${at % ORDERING_KEYS}` } : {});
  return {
    add: (name, ids, optionsOf = byKey) =>
      holdfast
        .defineJob(name)
        .enqueueMany(ids.map((id, at) => ({ id, payload: { id }, ...optionsOf(at) }))),
    addOne: (id) =>
      mode === 'pickup-in-transaction'
        ? inTransaction(pool, (tx) => enqueue({ id, tx }))
        : enqueue({ id }),
    listen: (handler) => holdfast.defineJob('pickup', handler),
    begin: (name) => holdfast.defineJob(name, finish, { concurrency: AT_ONCE }).stop,
  };
}

async function openBoss(isFenced) {
  const { PgBoss } = await import('pg-boss');
  const boss = new PgBoss({ connectionString, max: POOL_SIZE }).on('error', console.error);
  const pool = openPool();
  const tuning = isFenced ? { transactional: true } : { batchSize: 25, burstWhenBatchFull: true };
  const run = (id, tx) =>
    isFenced ? handle({ query: (...all) => tx.executeSql(...all) }, id) : runUnfenced(pool, id);
  await boss.start();
  return {
    async add(name, ids) {
      await boss.createQueue(name);
      await boss.insert(
        name,
        ids.map((id) => ({ data: { id } })),
      );
    },
    async begin(name) {
      for (let count = 0; count < AT_ONCE; count++) {
        const worker = await boss.work(
          name,
          { pollingIntervalSeconds: 0.5, ...tuning },
          async (batch, tx) => {
            for (const { data } of batch) await run(data.id, tx);
            // Otherwise the worker would pause before its next fetch.
            boss.notifyWorker(worker);
          },
        );
      }
      return () => boss.offWork(name);
    },
  };
}

async function openGraphile(isBatched) {
  const { Logger, makeWorkerUtils, run } = await import('graphile-worker');
  const common = { pgPool: openPool(), logger: new Logger(() => () => {}), noHandleSignals: true };
  const utils = await makeWorkerUtils(common);
  const batching = { localQueue: { size: 200 }, completeJobBatchDelay: 5, failJobBatchDelay: 5 };
  const worker = { concurrentJobs: AT_ONCE, ...(isBatched && batching) };
  return {
    add: (identifier, ids) => utils.addJobs(ids.map((id) => ({ identifier, payload: { id } }))),
    addOne: (id) => utils.addJob('pickup', { id }),
    listen: (pickup) => run({ ...common, crontab: '', taskList: { pickup } }),
    async begin(name) {
      const taskList = { [name]: ({ id }) => runUnfenced(common.pgPool, id) };
      const runner = await run({ ...common, preset: { worker }, crontab: '', taskList });
      return () => runner.stop();
    },
  };
}

async function openBull(isOnRedis) {
  const { createPostgresBackend, Queue, Worker } = await import('bullmq');
  const pool = openPool();
  const backend = isOnRedis ? undefined : createPostgresBackend;
  const connection = isOnRedis ? { url: redisUrl } : await openBullPool();
  return {
    async add(name, ids) {
      const queue = new Queue(name, { connection }, backend).on('error', console.error);
      await queue.addBulk(ids.map((id) => ({ name, data: { id } })));
      await queue.close();
    },
    begin(name) {
      const options = { connection, concurrency: AT_ONCE };
      const worker = new Worker(name, ({ data }) => runUnfenced(pool, data.id), options, backend);
      worker.on('error', console.error);
      return () => worker.close();
    },
  };
}

/**
 * Opens a pool for BullMQ. If we only passed a URL, its workers would open connections while
 * they're being timed, which the other libraries don't have to do.
 */
async function openBullPool() {
  const { DEFAULT_SCHEMA, runMigrations } = await import('bullmq');
  const pool = openPool({ options: `-c search_path=${DEFAULT_SCHEMA}` });
  const client = await pool.connect();
  await runMigrations(client);
  client.release();
  return pool;
}

/**
 * Fills the jobs table with copies of a real Holdfast job in the given state. Waiting copies are
 * due, but they sort after the jobs that we time.
 */
async function copyJobs(state, count) {
  const same =
    'namespace, state, payload_hash, enqueue_id, attempt_id, commits, attempts, failures, crashes, worker, holder, started_at, updated_at, stalls_at, retention_ms';
  await admin.query(
    `insert into holdfast_guard.jobs (key, name, id, payload, due_at, expires_at, ${same})
     select gen_random_uuid(), 'timed', state || n, case when payload is not null then json_build_object('id', state || n) end,
       due_at + interval '1 ms', expires_at, ${same}
     from (select * from holdfast_guard.jobs where state = $1 limit 1) model, generate_series(1, $2) n`,
    [state, count],
  );
}

const listIds = (name, length) => Array.from({ length }, (_, at) => `${name}${at}`);
const countOutput = async () =>
  (
    await admin.query(
      'select count(*)::int as all, count(distinct id)::int as distinct from output',
    )
  ).rows[0];

/** Runs workers until `count` jobs have committed, and returns the rate and the heap size. */
async function time(library, name, count) {
  const goal = handled + count;
  const fromMs = performance.now();
  const stop = await library.begin(name);
  while (handled < goal || (await countOutput()).all < goal) await sleep(3);
  const perSecond = (1_000 * count) / (performance.now() - fromMs);
  globalThis.gc();
  const heapMb = process.memoryUsage().heapUsed / 2 ** 20;
  await stop();
  return { perSecond, heapMb };
}

/**
 * Adds many jobs on one ordering key. In `backlog` mode, workers run first so that they've already
 * seen each job. In `burst` mode, the jobs have only just been enqueued.
 */
async function addBacklog(library) {
  await library.add('timed', listIds('backlog', WAITING_JOBS), () => ({ orderingKey: 'busy' }));
  if (mode === 'burst') return;
  await library.add('timed', listIds('delayed', WAITING_JOBS), (at) => ({
    orderingKey: `key${at % ORDERING_KEYS}`,
    delay: '1h',
  }));
  const stop = await library.begin('timed');
  const unseen = `select from holdfast_guard.jobs where check_at is not null and state = 'queued' limit 1`;
  while ((await admin.query(unseen)).rowCount > 0) await sleep(500);
  await stop();
}

async function measureRate(library) {
  await admin.query('create table output (id text); create table backlog (id text)');
  await library.add('warm', listIds('warm', WARM_UP_JOBS));
  await time(library, 'warm', WARM_UP_JOBS);
  if (mode === 'backlog' || mode === 'burst') await addBacklog(library);
  await library.add('timed', listIds('timed', Number(jobs)));
  if (mode === 'crowded')
    await copyJobs('completed', FINISHED_JOBS).then(() => copyJobs('waiting', WAITING_JOBS));
  await admin.query('vacuum analyze');
  await admin.query('checkpoint');
  const figures = await time(library, 'timed', Number(jobs));
  const { all, distinct } = await countOutput();
  return { ...figures, repeated: all - distinct };
}

/**
 * Measures the time from enqueuing a job until its handler starts in another process. Both
 * processes read the same clock. If the job is enqueued in a transaction, the time includes that
 * whole transaction.
 */
async function measurePickup(library) {
  const worker = fork(import.meta.filename, [side, connectionString, jobs, 'listen']);
  process.on('exit', () => worker.kill('SIGKILL'));
  const timesMs = [];
  for (const id of listIds('pickup', PICKUPS.warmUp + PICKUPS.timed)) {
    await sleep(PICKUPS.pauseMs * (1 + Math.random()));
    const fromMs = readClockMs();
    const [[startedAtMs]] = await Promise.all([once(worker, 'message'), library.addOne(id)]);
    timesMs.push(startedAtMs - fromMs);
  }
  return { pickupMs: timesMs.slice(PICKUPS.warmUp).sort((a, b) => a - b)[PICKUPS.timed / 2] };
}

const readClockMs = () => Number(process.hrtime.bigint()) / 1e6;
const SIDES = {
  holdfast: () => openHoldfast(true),
  'holdfast-unfenced': () => openHoldfast(false),
  boss: () => openBoss(true),
  'boss-batches': () => openBoss(false),
  graphile: () => openGraphile(false),
  'graphile-batches': () => openGraphile(true),
  'bull-postgres': () => openBull(false),
  'bull-redis': () => openBull(true),
};
const library = await SIDES[side]();
if (mode === 'listen') {
  await library.listen(() => void process.send(readClockMs()));
} else {
  const measure = mode.startsWith('pickup') ? measurePickup : measureRate;
  console.log(JSON.stringify(await measure(library)));
  process.exit(0);
}
