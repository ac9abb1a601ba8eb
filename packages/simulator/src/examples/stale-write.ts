/**
 * The failure that fencing tokens exist to prevent. Member 1 is paused while it holds the lock, and
 * member 2 acquires it. Member 1 then wakes up partway through its task and writes. Member 0 is the
 * coordinator that grants the lock.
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
    // With this seed, member 1 requests the lock first.
    seed: 10,
  };
}
