/** Shortens the values of claims for display. A value can be megabytes long, and JSON can make it six times longer. */
import type { Claim, Queue } from '../../backend/contract.ts';

const VALUE_LENGTH_MAX = 300;

export function shortenQueue(queue: Queue): Queue {
  return {
    ...queue,
    holders: queue.holders.map(shortenClaim),
    waiters: queue.waiters.map(shortenClaim),
  };
}

export function shortenClaim(claim: Claim): Claim {
  const { value = '' } = claim;
  if (value.length <= VALUE_LENGTH_MAX) return claim;
  return { ...claim, value: `${value.slice(0, VALUE_LENGTH_MAX)}…` };
}
