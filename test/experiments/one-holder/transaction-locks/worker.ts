/**
 * A process that runs jobs. A writer reads the last number stored under a name, and appends the
 * next one. There are no row updates or constraints, so only the lock prevents duplicates.
 */
import { setTimeout as pause } from 'node:timers/promises';
import pg from 'pg';
import { findServerError } from '../../../../packages/holdfast/src/database/postgres/errors.ts';
import {
  createHoldfast,
  type Holdfast,
} from '../../../../packages/holdfast/src/database/postgres/index.ts';
import { connect, HoldfastError } from '../../../../packages/holdfast/src/index.ts';
import {
  type Command,
  type Event,
  type Hold,
  ISOLATIONS,
  type Job,
  type Result,
  TTL_MS,
} from './messages.ts';

type Tx = pg.PoolClient;

const READ = `select coalesce(max(number), 0) as number,
  strpos(current_setting('holdfast.held', true), hashtextextended($1, 1214)::text) > 0 is true as "isTransactionLock"
  from entry where name = $1`;
const APPEND = 'insert into entry values ($1, $2, $3)';

const [backendUrl = '', connectionString = ''] = process.argv.slice(2);
process.on('disconnect', () => process.exit());
const pool = new pg.Pool({ connectionString }).on('error', () => {});
const locks = await connect(backendUrl, { ttl: TTL_MS, waitTimeout: '1m', log: () => {} });
const guards = new Map<string, Holdfast<Tx>>();
const readerGuards = new Map<string, Holdfast<Tx>>();
for (const isolation of ISOLATIONS) {
  const options = { locks, isolation };
  guards.set(isolation, await createHoldfast(pool, options));
  readerGuards.set(isolation, await createHoldfast(pool, { ...options, kind: 'read-write-lock' }));
}
const gates = new Map<number, () => void>();

process.on('message', async (command: Command) => {
  if (command.type === 'proceed') return gates.get(command.id)?.();
  const { id, job } = command;
  const running = job.kind === 'withLock' ? runWithLock(id, job) : runUnderLease(id, job);
  report({ type: 'done', id, result: await running.catch(describeFailure) });
});
process.send?.('ready');

async function runWithLock(id: number, job: Job): Promise<Result> {
  const holdfast = guards.get(job.isolation)!;
  const append = async (tx: Tx, name: string, joined?: string): Promise<Omit<Hold, 'toMs'>[]> => {
    const fromMs = nowMs();
    const { number, isTransactionLock } = await read(tx, name);
    const others = joined
      ? await holdfast.withLock(joined, (same) => append(same, joined), { tx })
      : await delay(id, job, isTransactionLock).then(() => []);
    await tx.query(APPEND, [name, number + 1, id]);
    return [{ name, isTransactionLock, fromMs }, ...others];
  };
  const holds = await holdfast.withLock(job.names[0], async (tx) => {
    const begun = await append(tx, job.names[0], job.names[1]);
    return begun.map((hold) => ({ ...hold, toMs: nowMs() }));
  });
  return { outcome: 'acknowledged', holds };
}

async function runUnderLease(id: number, job: Job): Promise<Result> {
  const [[name], isReader] = [job.names, job.kind === 'reader'];
  const holdfast = (isReader ? readerGuards : guards).get(job.isolation)!;
  const grant = await (isReader ? locks.readWriteLock(name).acquire('read') : locks.acquire(name));
  const fromMs = nowMs();
  const shown = job.isSerialized ? String(grant) : grant;
  const runFenced = <T>(callback: (tx: Tx) => Promise<T>) =>
    holdfast.withFence(shown, callback, { lock: name });
  try {
    const { number } = await runFenced((tx) => read(tx, name));
    await delay(id, job, false);
    // If the database accepts the grant again below, we know that we held the lock until now.
    const holds = [{ name, isTransactionLock: false, fromMs, toMs: nowMs() }];
    if (isReader) {
      const later = await runFenced((tx) => read(tx, name));
      return { outcome: 'acknowledged', holds, hasSeenChange: later.number !== number };
    }
    await runFenced((tx) => tx.query(APPEND, [name, number + 1, id]));
    return { outcome: 'acknowledged', holds };
  } finally {
    await grant.release();
  }
}

async function read(tx: Tx, name: string): Promise<{ number: number; isTransactionLock: boolean }> {
  return (await tx.query(READ, [name])).rows[0];
}

async function delay(id: number, job: Job, isTransactionLock: boolean): Promise<void> {
  if (job.delay !== 'gate') return await pause(job.delay);
  report({ type: 'gate', id, isTransactionLock });
  await new Promise<void>((resolve) => gates.set(id, resolve));
  gates.delete(id);
}

/**
 * Converts an error to a result. A driver's error counts as `rejected`, because it means that one
 * of the callback's statements failed and the transaction rolled back.
 */
function describeFailure(error: Error & { readonly code?: string }): Result {
  const { message } = error;
  if (HoldfastError.is(error)) return { outcome: error.outcome, code: error.code, message };
  const code = findServerError(error)?.state ?? error.code ?? message;
  return { outcome: 'rejected', code, message };
}

function nowMs(): number {
  return Number(process.hrtime.bigint()) / 1e6;
}

function report(event: Event): void {
  process.send?.(event);
}
