/**
 * A service that transfers money between accounts, and records a scheduled run every second. A
 * transfer reads and writes in separate transactions, so only its locks and the guard keep balances
 * correct. Any unexpected error crashes the process.
 */
import { randomInt, randomUUID } from 'node:crypto';
import { setTimeout as pause } from 'node:timers/promises';
import { STORES } from '#support/stores/index.ts';
import {
  connect,
  type Grant,
  HoldfastError,
  type ScheduledRun,
} from '../../../../packages/holdfast/src/index.ts';
import {
  ACCOUNTS,
  type Activity,
  type Command,
  type Entry,
  type Event,
  type Settings,
  type Transfer,
  TTL_MS,
} from './messages.ts';

/** The error codes that a lock holder should expect after a pause or an outage. */
const EXPECTED_CODES: readonly string[] = [
  'stale-token',
  'lock-lost',
  'deadline-exceeded',
  'unavailable',
];

export const settings: Settings = JSON.parse(process.env.CHAOS_SETTINGS!);
const { backendUrl, store, bankUrl, namespace, isGuarded, guardOptions } = settings;
let command: Command = {};
let isWritingUnguarded = false;
const stopping = new AbortController();
export const stopSignal = stopping.signal;
process.on('message', (next: Command) => {
  command = next;
});
process.on('SIGTERM', () => stopping.abort());
process.on('disconnect', () => process.exit());

export const bank = await (await STORES[store]()).open(bankUrl);
export const locks = await connect(backendUrl, {
  namespace,
  ttl: TTL_MS,
  waitTimeout: '1m',
  releaseInBackground: settings.releaseInBackground,
  log: (_level, message) => report({ type: 'log', message }),
});
export const holdfast = isGuarded ? await bank.guard({ locks, ...guardOptions }) : undefined;
// Use `locks.schedule`, because the faults target the lock backend, which `holdfast.schedule`
// doesn't use.
locks.schedule('each-second', '* * * * * *', (run) => {
  const record = (tx: unknown) => recordRun(tx, run);
  return holdfast
    ? holdfast.withIdempotencyKey(run.id, record, { fence: run })
    : bank.transaction(record);
});

/** Makes transfers in a loop until SIGTERM, and runs each of `otherTasks` in its own loop. */
export async function serve(...otherTasks: (() => Promise<unknown>)[]): Promise<void> {
  await Promise.all([transfer, ...otherTasks].map(repeat));
  await locks.close({ drain: '10s' });
  await holdfast?.close();
  await bank.close();
}

async function repeat(task: () => Promise<unknown>): Promise<void> {
  while (!stopSignal.aborted) {
    await task().catch(reportFailure);
    await pause(randomInt(50));
  }
}

async function transfer(): Promise<void> {
  const source = randomInt(ACCOUNTS);
  const target = (source + randomInt(1, ACCOUNTS)) % ACCOUNTS;
  const [id, amount] = [randomUUID(), randomInt(1, 100)];
  const work = async (grant: Grant): Promise<void> => {
    // Always write the accounts in the same order, so that the control's transactions can't
    // deadlock.
    const accounts = [source, target].sort();
    const balances = new Map<number, number>();
    await bank.transaction(async (tx) => {
      for (const account of accounts)
        balances.set(account, Number((await bank.read(tx, `account/${account}`)) ?? 0));
    });
    const write = async (tx: unknown): Promise<void> => {
      for (const [account, balance] of balances) {
        await bank.write(
          tx,
          `account/${account}`,
          `${balance + (account === source ? -amount : amount)}`,
        );
      }
      await append(tx, 'transfer', { id, source, target, amount });
    };
    // A serialized grant can't tell that the lock was lost, so only the database can reject the
    // write.
    const text = String(grant);
    grant.ensureHeld();
    pauseIfAsked('transfer');
    if (holdfast)
      await holdfast.withFence(text, write, {
        lock: `${namespace}accounts/${source}`,
      });
    else await writeUnguarded(write);
    report({ type: 'transfer', id });
  };
  await locks.withLock([`accounts/${source}`, `accounts/${target}`], work, {
    guards: holdfast ? [holdfast] : [],
  });
}

async function writeUnguarded(write: (tx: unknown) => Promise<void>): Promise<void> {
  isWritingUnguarded = true;
  try {
    await bank.transaction(write);
  } finally {
    isWritingUnguarded = false;
  }
}

async function recordRun(tx: unknown, { scheduledAt }: ScheduledRun): Promise<void> {
  // Without a guard, nothing would terminate a paused transfer's transaction. Its row locks would
  // then stall the control before it could show any damage.
  while (isWritingUnguarded) await pause(1);
  pauseIfAsked('run');
  await append(tx, 'run', scheduledAt.getTime() / 1_000);
  report({ type: 'run' });
}

/** Appends to a list under a random key, so that a duplicate write shows up as a second row. */
export async function append(tx: unknown, list: string, value: Transfer | Entry): Promise<void> {
  await bank.write(tx, `${list}/${randomUUID()}`, JSON.stringify(value));
}

function pauseIfAsked(work: Activity): void {
  if (command.pauseIn !== work) return;
  command = {};
  process.kill(process.pid, 'SIGSTOP');
}

function reportFailure(error: unknown): void {
  if (stopSignal.aborted && HoldfastError.is(error, 'cancelled')) return;
  if (!HoldfastError.is(error) || !EXPECTED_CODES.includes(error.code)) throw error;
  report(
    error.code === 'stale-token' ? { type: 'refused' } : { type: 'log', message: error.message },
  );
}

export function report(event: Event): void {
  process.send?.(event);
}
