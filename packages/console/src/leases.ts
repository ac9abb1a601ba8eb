/** Polls the time remaining on each lease that's on screen. */
import { signal } from '@preact/signals';
import { useEffect } from 'preact/hooks';
import type { LeaseId } from '../../etcd/src/kv/transaction.ts';
import { LeaseService } from '../../etcd/src/wire/messages/methods.ts';
import { now } from './clock.ts';
import { gateway } from './session.ts';

export interface LeaseTime {
  readonly remainingMs: number;
  readonly grantedMs: number;
  readonly atMs: number;
}

/** Requests per second. */
const REQUESTS_MAX = 60;

/** How many mounted components show each lease. */
const shown = new Map<LeaseId, number>();
const leaseTimes = signal<ReadonlyMap<LeaseId, LeaseTime>>(new Map());

/** The remaining time of a lease, updated while the component is mounted. Undefined: not known. */
export function useLease(lease: LeaseId): LeaseTime | undefined {
  useEffect(() => {
    shown.set(lease, (shown.get(lease) ?? 0) + 1);
    return () => {
      const others = shown.get(lease)! - 1;
      if (others === 0) shown.delete(lease);
      else shown.set(lease, others);
    };
  }, [lease]);
  const found = leaseTimes.value.get(lease);
  return found && { ...found, remainingMs: found.remainingMs - (now.value - found.atMs) };
}

let polling = false;

/** Called once a second. */
export async function pollLeases(): Promise<void> {
  if (polling || shown.size === 0) return;
  polling = true;
  const known = leaseTimes.value;
  // Those with the oldest answers first.
  const ids = [...shown.keys()]
    .sort((a, b) => (known.get(a)?.atMs ?? 0) - (known.get(b)?.atMs ?? 0))
    .slice(0, REQUESTS_MAX);
  const answers = await Promise.all(ids.map(async (ID) => [ID, await readLease(ID)] as const));
  const next = new Map([...known].filter(([id]) => shown.has(id)));
  for (const [id, found] of answers) {
    if (found) next.set(id, found);
    else next.delete(id);
  }
  leaseTimes.value = next;
  polling = false;
}

async function readLease(ID: LeaseId): Promise<LeaseTime | undefined> {
  try {
    const { TTL, grantedTTL } = await gateway.call(LeaseService.LeaseTimeToLive, { ID });
    // The server rounds down to whole seconds. Round up, so that a lease renewed in time is not shown as late.
    const remaining = TTL < 0 ? 0 : Math.min(TTL + 1, grantedTTL);
    return { remainingMs: remaining * 1_000, grantedMs: grantedTTL * 1_000, atMs: Date.now() };
  } catch {
    return undefined;
  }
}
