/** Uses each of the everyday calls once. It's compiled and run against the packed package, and prints what happened. */
import { connect, HoldfastError, NonRetryableError } from 'holdfast';
import { createHoldfast } from 'holdfast/postgres';
import pg from 'pg';

const pool = new pg.Pool({ connectionString: process.env.DATABASE_URL });
await pool.query('create table events (name text)');

async function record(tx: pg.PoolClient, name: string): Promise<string> {
  await tx.query('insert into events values ($1)', [name]);
  return name;
}

let requests = 0;
const isRateLimited = async () => ++requests === 1;
const charge = async (idempotencyKey: string) => ({ receipt: idempotencyKey.length });
const file = 'catalog.csv';

const locks = await connect(process.env.REDIS_URL, { log: () => {} });
const hasToken = await locks.withLock(
  'report',
  ({ token, signal }) => token > 0 && !signal.aborted,
  {
    waitTimeout: '5s',
    holdTimeout: '5m',
  },
);
const lock = await locks.tryAcquire('report');

const holdfast = await createHoldfast(pool, { locks, retention: '30d' });

await holdfast.withLock('seats/7', (tx) => record(tx, 'seat'));
if (lock) await holdfast.withFence(lock, (tx) => record(tx, 'fenced'));
await holdfast.withIdempotencyKey('order/42', (tx) => record(tx, 'order'));
await holdfast.withIdempotencyKey('order/42', (tx) => record(tx, 'order'));
const billing = holdfast.schedule(
  'billing',
  '0 2 1 * *',
  (tx, run) => record(tx, run.scheduledAt instanceof Date ? 'bill' : 'no date'),
  { timeZone: 'UTC' },
);
await billing.triggerAndWait({ extra: true });

const slot = await holdfast.semaphore('encoders', 2).run((permit) => permit.slot);
let hasLed = false;
await holdfast.election('poller').lead(() => {
  hasLed = true;
});

const imports = holdfast.defineJob(
  'import',
  async (payload: { file: string }, job) => {
    if (!payload.file) throw new NonRetryableError('Missing file');
    if (await isRateLimited()) throw job.snooze('100ms');
    for (let { page } = job.checkpoint; page < 20; page++) {
      await job.saveCheckpoint({ page: page + 1 }, (tx) => record(tx, 'page'));
    }
    return job.complete((tx) => record(tx, 'imported'));
  },
  { initialCheckpoint: { page: 0 }, retries: 5, backoff: '1s', timeout: '1h', coalesce: true },
);

const { id, created } = await imports.enqueue({ file });
await holdfast.withLock('imports', (tx) =>
  imports.enqueue({ file }, { id: 'january', tx, orderingKey: file, delay: '5m' }),
);
await imports.enqueueMany([{ payload: { file }, id: 'february' }]);
const result: string = await imports.enqueueAndWait({ file });
for (const known of [id, 'february']) await imports.enqueueAndWait({ file }, { id: known });
const cancelled = await imports.cancel({ orderingKey: file });

await holdfast.effect('charge/42', ({ idempotencyKey }) => charge(idempotencyKey), {
  payload: { cents: 500 },
  idempotentFor: '23h',
  store: (tx, response, { cents }) => record(tx, `paid ${cents}, receipt ${response.receipt}`),
});

await lock?.release();
const error = await holdfast.withFence(lock, (tx) => record(tx, 'stale')).catch((thrown) => thrown);
const isFencedOff = HoldfastError.is(error, 'stale-token', 'lock-lost');

await holdfast.close({ drain: '15s' });
await locks.close();
const { rows } = await pool.query('select name, count(*)::int from events group by name');
await pool.end();
const events = Object.fromEntries(rows.map(({ name, count }) => [name, count]));
console.log(
  JSON.stringify({ hasToken, slot, hasLed, created, result, cancelled, isFencedOff, events }),
);
