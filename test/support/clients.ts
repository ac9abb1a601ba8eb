/** Creates clients for unit tests. They share an in-memory backend and a manual clock. */
import { setImmediate as nextTurn } from 'node:timers/promises';
import { expect, onTestFinished } from 'vitest';
import type { Backend } from '../../packages/holdfast/src/backend/contract.ts';
import { MemoryTables, openOnTables } from '../../packages/holdfast/src/backend/memory.ts';
import { ManualClock } from '../../packages/holdfast/src/base/clock.ts';
import { seededRandom } from '../../packages/holdfast/src/base/random.ts';
import type { AcquireOptions } from '../../packages/holdfast/src/client/acquire.ts';
import { LockClient, type LockClientOptions } from '../../packages/holdfast/src/client/client.ts';
import type { Grant } from '../../packages/holdfast/src/client/grant.ts';
import { faultyBackend } from '../../packages/holdfast/src/testing/faults.ts';
import { delay, delayResponse } from '../../packages/holdfast/src/testing/verdicts.ts';
import { advanceManualClock } from '../suites/primitives/manual-time.ts';
import { trackSettlement } from '../suites/primitives/world.ts';

export const TTL_MS = 10_000;
/** Faults where the caller never gets a response, or even an error. */
export const NEVER_ARRIVES = delay(1e9);
export const NEVER_ANSWERED = delayResponse(1e9);

type Take = (locks: LockClient, options?: AcquireOptions) => Promise<Grant>;

/**
 * One way to acquire each kind of lock. They all use the name `a`, so a second call has to wait.
 */
export const LOCKS: [string, Take][] = [
  ['a lock', (locks, options) => locks.acquire('a', options)],
  ['several locks', (locks, options) => locks.acquire(['a', 'b'], options)],
  ['a read-write lock', (locks, options) => locks.readWriteLock('a').acquire('write', options)],
  ['a permit', (locks, options) => locks.semaphore('a', 1).acquire(options)],
];
export const EXCLUSIVE: [string, Take][] = [
  ...LOCKS,
  ['a leadership', (locks, options) => locks.election('a').campaign(options)],
];
export const GRANTS: [string, Take][] = [
  ...EXCLUSIVE,
  ['a membership', (locks, options) => locks.group('a').join(options)],
];

interface Options extends LockClientOptions {
  /** Stops the backend's clock so that it never expires a session, as if it had just restarted. */
  readonly isBackendTimeStopped?: boolean;
}

/**
 * Creates two clients. `locks` has an open session and connects through `link`, where you can
 * inject faults. `other` connects to the backend directly.
 */
export async function setUp({ isBackendTimeStopped, ...options }: Options = {}) {
  const clock = new ManualClock();
  const random = seededRandom(1);
  const tables = new MemoryTables();
  const backend = openOnTables(tables, {
    clock: isBackendTimeStopped ? new ManualClock() : clock,
    random,
  });
  const link = faultyBackend(backend, { clock });
  const logged: string[] = [];
  const log = (_level: string, message: string): unknown => logged.push(message);
  const locks = new LockClient(link, { clock, random, log, holder: 'locks', ...options });
  const other = new LockClient(backend, { clock, random, log: () => {}, holder: 'other' });
  const settle = async (): Promise<void> => {
    for (let turns = 0; turns < 3; turns++) await nextTurn();
  };
  const pass = (ms = 0): Promise<void> => advanceManualClock(clock)(ms, settle, () => true);
  /** Advances time until a promise settles, and fails if that takes longer than `ms`. */
  const finish = async <T>(promise: Promise<T>, ms = 6 * TTL_MS): Promise<T> => {
    const call = trackSettlement(promise);
    const untilMs = clock.now() + ms;
    await pass();
    while (!call.settled && clock.now() < untilMs)
      await pass(Math.min(clock.nextAlarmAt() ?? untilMs, untilMs) - clock.now());
    expect(call.settled, `the call ends within ${ms} ms`).toBe(true);
    return await promise;
  };
  const queues = async () => (await backend.queues({ prefix: '', limit: 1_000 })).items;
  onTestFinished(() =>
    finish(Promise.all([locks.close(), other.close()])).then(() => backend.close()),
  );
  await locks.transact((transaction) => transaction.delete('none'));
  return { clock, backend, tables, link, locks, other, logged, pass, finish, queues };
}

export async function beginEpoch(backend: Backend): Promise<void> {
  const { epoch, lastToken } = await backend.status();
  await backend.beginEpoch({ after: epoch, above: lastToken + 1_000 });
}
