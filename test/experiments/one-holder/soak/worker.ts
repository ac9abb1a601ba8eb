/**
 * A worker for `prove soak`. On top of the transfers and scheduled runs from `prove chaos`, it
 * fulfills orders under new lock names, campaigns to lead a relay, and runs a series of jobs. Each
 * task appends an entry to a list in the bank database.
 */
import { randomUUID } from 'node:crypto';
import { setTimeout as pause } from 'node:timers/promises';
import pg from 'pg';
import { createHoldfast } from '../../../../packages/holdfast/src/database/postgres/index.ts';
import type { Grant } from '../../../../packages/holdfast/src/index.ts';
import type { Entry } from '../chaos/messages.ts';
import {
  append,
  bank,
  holdfast,
  locks,
  report,
  serve,
  settings,
  stopSignal,
} from '../chaos/service.ts';

/**
 * How often a new order appears. Its number comes from the clock, so all processes compete for the
 * same one.
 */
const ORDER_EVERY_MS = 100;
/**
 * A leader resigns after this many entries, because no lock may be held for longer than
 * `markRetention`.
 */
const ENTRIES_PER_TERM = 30;
const PAGES = 10;
const HEAP_EVERY_MS = 1_000;

const guard = holdfast!;
const pool = settings.backendUrl.startsWith('postgres:')
  ? new pg.Pool({ connectionString: settings.backendUrl }).on('error', () => {})
  : undefined;
const guardOfBackend = pool && (await createHoldfast(pool, { locks, ...settings.guardOptions }));

if (globalThis.gc) setInterval(reportHeap, HEAP_EVERY_MS).unref();

guard.defineJob(
  'reports',
  async ({ scheduledAt }, job) => {
    for (let page = job.checkpoint; page < PAGES; page++) {
      const entry = `${scheduledAt.toISOString()}, page ${page}`;
      await job.saveCheckpoint(page + 1, (tx) => append(tx, 'reports', entry));
      confirm('reports', entry);
    }
  },
  { cron: '*/5 * * * * *', initialCheckpoint: 0 },
);

const imports = guard.defineJob(
  'import',
  async (number: number, job) => {
    for (let page = job.checkpoint; page < PAGES; page++) {
      await pause(100);
      await job.saveCheckpoint(page + 1, (tx) => append(tx, 'imports', number * PAGES + page));
    }
  },
  { initialCheckpoint: 0 },
);

await serve(
  settings.forgetsToRelease ? takeAndForget : fulfilOrder,
  leadRelay,
  runImport,
  lockInTransaction,
);
await guardOfBackend?.close();
await pool?.end();
process.disconnect!();

async function fulfilOrder(): Promise<void> {
  const order = Math.floor(Date.now() / ORDER_EVERY_MS);
  await guard.withLock(`orders/${order}`, async (tx) => {
    if (await bank.read(tx, `fulfilled/${order}`)) return;
    await bank.write(tx, `fulfilled/${order}`, 'yes');
    await append(tx, 'orders', order);
  });
  confirm('orders', order);
}

async function takeAndForget(): Promise<void> {
  // Use a long TTL. With the usual one, a brief stall could free all the locks that we mean to
  // leak.
  const take = () => locks.acquire(`orders/${randomUUID()}`, { ttl: '1m' });
  await Promise.all(Array.from({ length: 100 }, take));
}

/**
 * Appends consecutive numbers while it's the leader. It only reads the last number once, so two
 * leaders at once would write duplicates.
 */
async function leadRelay(): Promise<void> {
  const lead = async (leadership: Grant): Promise<void> => {
    const last = await readNumber('last relayed');
    for (let number = last + 1; number <= last + ENTRIES_PER_TERM; number++) {
      // A serialized grant can't tell that the lock was lost, so only the database can reject the
      // write.
      await guard.withFence(
        String(leadership),
        async (tx) => {
          await bank.write(tx, 'last relayed', `${number}`);
          await append(tx, 'relay', number);
        },
        { lock: `${settings.namespace}relay` },
      );
      confirm('relay', number);
      await pause(100, undefined, { signal: leadership.signal }).catch(() => {});
      leadership.ensureHeld();
    }
  };
  await locks.election('relay').lead(lead, { guards: [guard], signal: stopSignal });
}

async function runImport(): Promise<void> {
  const number = (await readNumber('last imported')) + 1;
  await imports.enqueueAndWait(number, { id: `${number}`, signal: stopSignal });
  // A completed job must have stored all its pages, no matter which processes ran it.
  for (let page = 0; page < PAGES; page++) confirm('imports', number * PAGES + page);
  await bank.transaction(async (tx) => bank.write(tx, 'last imported', `${number}`));
}

/**
 * Takes a transaction lock in the lock backend's own database. The other tasks can't, because the
 * bank is a separate database.
 */
async function lockInTransaction(): Promise<void> {
  await guardOfBackend?.withLock(`carts/${randomUUID()}`, () => pause(1));
}

async function readNumber(name: string): Promise<number> {
  return Number((await bank.transaction(async (tx) => bank.read(tx, name))) ?? 0);
}

function confirm(list: string, entry: Entry): void {
  report({ type: 'confirmed', list, entry });
}

function reportHeap(): void {
  globalThis.gc!();
  const { heapUsed, arrayBuffers } = process.memoryUsage();
  report({ type: 'heap', bytes: heapUsed + arrayBuffers });
}
