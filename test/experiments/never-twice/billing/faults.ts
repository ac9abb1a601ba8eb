/**
 * Kills, freezes, and redeploys a shop's workers. Billing progress triggers the faults, so each one
 * hits a running job.
 */
import { setTimeout as pause } from 'node:timers/promises';
import type { Random } from '../../../../packages/holdfast/src/base/random.ts';
import { TTL_MS } from '../jobs/messages.ts';
import type { Replica } from '../jobs/replica.ts';
import { until } from '../jobs/waiting.ts';
import type { Shop } from './shop.ts';

/**
 * A long freeze exceeds a call's timeout. A short freeze only lasts long enough for the lease to
 * expire.
 */
export type Fault = 'kill' | 'short freeze' | 'long freeze' | 'deployment';

const STEPS = ['intent: start', 'call: start', 'response: start', 'response: insert'];
const FREEZE_MS = { 'short freeze': 1.3 * TTL_MS, 'long freeze': 4 * TTL_MS };
/** The last fault is injected once this many customers have been charged. */
const CHARGES = 350;

export async function strikeWorkers(
  shop: Shop,
  faults: readonly Fault[],
  random: Random,
): Promise<void> {
  const struck = new Set<Replica>();
  const strikes: Promise<unknown>[] = [];
  const listFree = () => shop.fleet.workers.filter((one) => !struck.has(one));
  for (const [at, fault] of faults.entries()) {
    const isDue = () => shop.listCharged().length >= (CHARGES * (at + 1)) / faults.length;
    await until(() => isDue() && listFree().length > 0, 'further charges');
    const victim = random.pick(listFree());
    // The worst time for a long freeze is after recording the intent to call the provider, but
    // before making the call.
    const step = fault === 'long freeze' ? 'call: start' : random.pick(STEPS);
    struck.add(victim);
    strikes.push(strike(shop, victim, { fault, step }).finally(() => struck.delete(victim)));
    strikes.at(-1)!.catch(() => {});
  }
  await Promise.all(strikes);
}

async function strike(
  { fleet }: Shop,
  victim: Replica,
  { fault, step }: { fault: Fault; step: string },
): Promise<void> {
  if (fault === 'deployment') return await fleet.replace(victim);
  void victim.try('stopAtNext', step);
  await victim.waitForBreakpoint();
  if (fault === 'kill') return await victim.kill().then(() => fleet.replace(victim));
  await pause(FREEZE_MS[fault]);
  victim.signal('SIGCONT');
}
