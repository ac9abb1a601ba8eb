/**
 * The fault that fencing tokens exist for: member 1 is paused while it holds the lock, member 2 gets the lock, and then member 1
 * wakes up in the middle of its work and writes. Member 0 grants the lock.
 */
import { coordinator } from '../algorithms/coordinator.ts';
import { constant, uniform } from '../world/laws.ts';
import { links } from '../world/network.ts';
import type { Setup } from '../world/setup.ts';

export const PAUSE = { atMs: 450, forMs: 1_550 };

export function staleWrite({ checksTokens }: { readonly checksTokens: boolean }): Setup {
  return {
    algorithm: coordinator({ ttlMs: 1_000 }),
    members: 3,
    medium: links({ delayMs: constant(5) }),
    workload: {
      requests: 'each-member',
      requesters: [1, 2],
      requestsEach: 1,
      thinkMs: uniform(20, 300),
      holdMs: constant(450),
    },
    resource: { delayMs: constant(5), checksTokens },
    faults: [{ ...PAUSE, type: 'pause', member: 1, clock: 'runs' }],
    // With this one, member 1 asks first.
    seed: 10,
  };
}
