/**
 * Measures how long each call takes to settle during an outage, and checks that it works again
 * afterward.
 */
import { type Clock, sleep } from '../../../../packages/holdfast/src/base/clock.ts';
import type { LockClient } from '../../../../packages/holdfast/src/client/client.ts';
import { HoldfastError } from '../../../../packages/holdfast/src/model/errors.ts';
import { CALLS, type ClientCall, TRY_CALLS } from './calls.ts';

const WAIT_MS = 1_000;
const TRY_MS = 2_000;
const CLOSE_MS = 2_000;

export interface Outage {
  readonly clock: Clock;
  readonly connect: (holder: string, ttl?: string) => LockClient;
  /**
   * How long after its timeout a call may still settle. A real machine under load needs more slack
   * than a simulated one.
   */
  readonly toleranceMs: number;
  readonly violate: (what: string) => void;
}

/**
 * Checks that every call settles within its timeout. Returns the longest overrun in milliseconds.
 */
export async function measureLimits(
  outage: Outage,
  clients: readonly LockClient[],
): Promise<number> {
  const { clock, toleranceMs, violate } = outage;
  let latest = 0;
  const one = async (name: string, promise: Promise<unknown>, limitMs: number): Promise<void> => {
    const sinceMs = clock.now();
    const error = await promise.then(
      () => undefined,
      (thrown: unknown) => thrown,
    );
    const lateMs = clock.now() - sinceMs - limitMs;
    latest = Math.max(latest, lateMs);
    if (lateMs > toleranceMs) violate(`${name} ended ${Math.round(lateMs)} ms after its limit`);
    const known = ['unavailable', 'cancelled', 'session-lost'];
    if (!HoldfastError.is(error) || !known.includes(error.code)) {
      violate(`${name} ended with ${error ?? 'a success'}`);
    }
  };
  const checks: Promise<void>[] = [];
  const each = (
    calls: Readonly<Record<string, ClientCall>>,
    run: (name: string, call: ClientCall) => void,
  ) => {
    for (const [name, call] of Object.entries(calls)) run(name, call);
  };
  for (const client of clients) {
    each(CALLS, (name, call) => {
      checks.push(one(`${name}, wait`, call(client, { waitTimeout: WAIT_MS }), WAIT_MS));
      const controller = new AbortController();
      clock.wakeAt(clock.now() + WAIT_MS, () => controller.abort());
      checks.push(one(`${name}, signal`, call(client, { signal: controller.signal }), WAIT_MS));
    });
    each(TRY_CALLS, (name, call) => checks.push(one(name, call(client, {}), TRY_MS)));
  }
  await Promise.all(checks);
  return latest;
}

/**
 * Closes one client with an open session and one that is opening a session. Both must close within
 * 2 s.
 */
export async function measureClose(
  outage: Outage,
  clients: readonly LockClient[],
): Promise<number> {
  const { clock, violate } = outage;
  const pending = clients.map((client) => client.acquire('a').catch(() => {}));
  await sleep(clock, 100);
  const sinceMs = clock.now();
  await Promise.all(clients.map((client) => client.close()));
  await Promise.all(pending);
  const tookMs = clock.now() - sinceMs;
  if (tookMs > CLOSE_MS) violate(`close took ${Math.round(tookMs)} ms`);
  return tookMs;
}

/** Checks that every call works again on the clients that were open during the outage. */
export async function checkRecovery(outage: Outage, clients: readonly LockClient[]): Promise<void> {
  for (const client of clients) {
    for (const [name, call] of Object.entries({ ...CALLS, ...TRY_CALLS })) {
      await call(client, { waitTimeout: 20_000 }).catch((error: unknown) =>
        outage.violate(`${name} after the outage: ${error}`),
      );
    }
  }
}
