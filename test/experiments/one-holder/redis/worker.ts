/**
 * A worker for `prove redis-faults`. It increments a PostgreSQL counter under a Redis lock, and
 * records a scheduled run every second. Any unexpected error crashes it.
 */
import assert from 'node:assert/strict';
import { randomInt } from 'node:crypto';
import { setTimeout as pause } from 'node:timers/promises';
import { Redis } from 'ioredis';
import pg from 'pg';
import { realRedlock } from '#support/real-redlock.ts';
import { createHoldfast } from '../../../../packages/holdfast/src/database/postgres/index.ts';
import { connect, type Grant, HoldfastError } from '../../../../packages/holdfast/src/index.ts';
import { type Command, type Event, LOGIN, type Settings, TTL_MS } from './messages.ts';

const WRITE = 'update counters set value = $2, writes = writes + 1 where side = $1';
const RUN = 'insert into runs values ($1, $2)';
const EXPECTED_CODES: readonly string[] = ['stale-token', 'lock-lost', 'unavailable', 'no-space'];

const { side, redis, databaseUrl, hasInfo }: Settings = JSON.parse(process.argv[2]!);
const pool = new pg.Pool({ connectionString: databaseUrl });
// Skip ioredis's ready check if we can't call INFO, because it would print a warning on every
// connection.
const client = new Redis({ ...redis, ...LOGIN, enableReadyCheck: hasInfo }).on('error', () => {});
let delivery: PromiseWithResolvers<void> | undefined;
process.on('message', (command: Command) => {
  delivery?.resolve();
  delivery = command === 'delay' ? Promise.withResolvers() : undefined;
});
process.on('disconnect', () => process.exit());

const incrementLocked = side === 'holdfast' ? await startHoldfast() : startRedlock();
report({ type: 'ready' });
for (;;) {
  await incrementLocked().catch(ignoreExpected);
  await pause(randomInt(20, 60));
}

async function startHoldfast(): Promise<() => Promise<void>> {
  const locks = await connect(client, { ttl: TTL_MS, log: () => {} });
  assert.equal(locks.backend.properties.warning === undefined, hasInfo);
  const holdfast = await createHoldfast(pool, { locks });
  // Use `locks.schedule`, because the faults target Redis, which `holdfast.schedule` doesn't use.
  locks.schedule('runs', '* * * * * *', (run) =>
    holdfast.withIdempotencyKey(
      run.id,
      async (tx) => {
        await tx.query(RUN, [side, run.scheduledAt.getTime() / 1_000]);
      },
      { fence: run },
    ),
  );
  const callback = async (grant: Grant): Promise<void> => {
    report({ type: 'granted', token: grant.token, backendId: grant.backendId });
    // A serialized grant can't tell that the lock was lost, so only the database can reject the
    // write.
    const text = String(grant);
    await holdfast.fence(grant);
    await increment(grant.signal, (values) =>
      holdfast.withFence(text, (tx) => tx.query(WRITE, values), { lock: 'counter' }),
    );
  };
  return () => locks.withLock('counter', callback);
}

function startRedlock(): () => Promise<void> {
  const settings = {
    retryDelay: 20,
    retryJitter: 10,
    automaticExtensionThreshold: (TTL_MS * 2) / 3,
  };
  const redlock = new realRedlock.default([client], settings);
  const run = async (second: number): Promise<void> => {
    // Never release this lock, so that a process that gets here later skips the run.
    await redlock.acquire([`run:${second}`], 60_000, { retryCount: 0 });
    await pool.query(RUN, [side, second]);
  };
  setInterval(() => run(Math.floor(Date.now() / 1_000)).catch(ignoreExpected), 1_000);
  return () =>
    redlock.using(['counter'], TTL_MS, (signal) =>
      increment(signal, (values) => pool.query(WRITE, values)),
    );
}

async function increment(
  lost: AbortSignal,
  write: (values: unknown[]) => Promise<unknown>,
): Promise<void> {
  const { rows } = await pool.query('select value from counters where side = $1', [side]);
  if (lost.aborted) return;
  if (delivery) report({ type: 'delayed' });
  await delivery?.promise;
  try {
    await write([side, rows[0].value + 1]);
    report({ type: 'written' });
  } catch (error) {
    if (!HoldfastError.is(error, 'stale-token')) throw error;
    report({ type: 'refused' });
  }
}

function ignoreExpected(error: unknown): void {
  if (error instanceof realRedlock.ExecutionError) return;
  if (!HoldfastError.is(error) || !EXPECTED_CODES.includes(error.code)) throw error;
}

function report(event: Event): void {
  process.send!(event);
}
