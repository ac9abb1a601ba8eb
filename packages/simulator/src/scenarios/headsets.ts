/** Headsets for augmented reality in one room: a change must be confirmed within the 9 ms that a frame has left for it. */
import { coordinatorWithBackup } from '../algorithms/coordinator-with-backup.ts';
import { paxosLease } from '../algorithms/paxos-lease.ts';
import { ricartAgrawala } from '../algorithms/ricart-agrawala.ts';
import type { Algorithm } from '../machine.ts';
import { constant } from '../world/laws.ts';
import { links } from '../world/network.ts';
import type { Fault, Setup } from '../world/setup.ts';
import { meanWaitMs, type Prediction, type Scenario, type Variant } from './scenario.ts';

const DELAY_MS = 3;
const WRITE_MS = 1;
const TTL_MS = 250;
const RETRY_MS = 40;
const DRIFT = 0.001;
const SWITCHED_OFF_MS = 1_000;

const backup = coordinatorWithBackup({
  ttlMs: TTL_MS,
  office: { ttlMs: TTL_MS, retryAfterMs: RETRY_MS },
});

/** Headsets 2 to 7 ask in turn. */
function room(algorithm: Algorithm, faults: readonly Fault[] = []): Variant['setup'] {
  return (seed): Setup => ({
    algorithm,
    members: 8,
    medium: links({ delayMs: constant(DELAY_MS) }),
    workload: {
      requests: 'in-turn',
      requesters: [2, 3, 4, 5, 6, 7],
      // Longer than a new coordinator waits before its first grant.
      thinkMs: constant(400),
      holdMs: constant(1),
    },
    writeMs: WRITE_MS,
    seed,
    faults,
  });
}

const confirmation = (theory: number): Prediction => ({
  what: 'time until a change is confirmed',
  unit: 'ms',
  theory,
  measure: meanWaitMs,
});

export const headsets: Scenario = {
  name: 'headsets',
  title: 'AR headsets in one room',
  statement:
    'One headset coordinates, and a second one takes over when it fails. A change is confirmed after one round trip. A majority needs two, and two durable writes.',
  variants: [
    {
      name: 'Primary-backup coordinator',
      setup: room(backup),
      untilMs: 4_000,
      predictions: [confirmation(2 * DELAY_MS)],
    },
    {
      name: 'Primary-backup coordinator, after a crash',
      // Member 1 wins the first election. It crashes at different times between two renewals of its office.
      setup: (seed) => room(backup, [{ atMs: 500 + 10 * seed, type: 'crash', member: 1 }])(seed),
      untilMs: 4_000,
      runs: 20,
      predictions: [
        {
          what: 'longest interruption',
          unit: 'ms',
          isLimit: true,
          // The office ends, the backup asks for it, old grants end, and the headset repeats its question.
          theory:
            2 * TTL_MS * (1 + DRIFT) +
            2 * RETRY_MS +
            (4 * DELAY_MS + 2 * WRITE_MS) +
            (TTL_MS / 4 + 2 * DELAY_MS),
          measure: ({ progress }) => progress.acquire.greatestMs,
        },
      ],
    },
    {
      name: 'PaxosLease',
      setup: room(paxosLease({ ttlMs: TTL_MS, retryAfterMs: RETRY_MS })),
      untilMs: 4_000,
      predictions: [confirmation(4 * DELAY_MS + 2 * WRITE_MS)],
    },
    {
      name: 'Ricart–Agrawala, one headset switched off',
      setup: room(ricartAgrawala, [{ atMs: SWITCHED_OFF_MS, type: 'crash', member: 0 }]),
      untilMs: 4_000,
      isTraced: true,
      predictions: [
        {
          what: 'changes after that',
          unit: 'count',
          theory: 0,
          measure: ({ trace }) =>
            trace.filter(({ type, atMs }) => type === 'enter' && atMs > SWITCHED_OFF_MS).length,
        },
      ],
    },
  ],
};
