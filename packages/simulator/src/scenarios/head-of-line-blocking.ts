/**
 * Head-of-line blocking: a token ring runs over a switch that also carries 9 KB jumbo frames, and
 * the token waits behind them.
 */
import { tokenRing } from '../algorithms/token-ring.ts';
import type { Outcome } from '../simulate.ts';
import { constant, uniform } from '../world/laws.ts';
import { LOST } from '../world/network.ts';
import { frameMs, type Switch, switched } from '../world/switch.ts';
import type { Metric, Scenario, Variant } from './scenario.ts';

const TOKEN_BYTES = 16;
const LOAD = 0.6;
const port = {
  gigabitsPerSecond: 1,
  queueFrames: 64,
  background: { load: LOAD, bytes: 9_000 },
} as const;

export const JUMBO_FRAME_MS: number = frameMs(
  { ...port, discipline: 'fifo' },
  port.background.bytes,
);
/** The longest that the token may wait at a port. */
export const BUDGET_MS = 0.1;
/** Each run is short enough to watch frame by frame, so it takes many runs to get a stable mean. */
const RUNS = { untilMs: 2, runs: 500, isTraced: true };

function ring(discipline: Switch['discipline']): Variant['setup'] {
  return (seed) => ({
    algorithm: { ...tokenRing(), sizeBytes: () => TOKEN_BYTES },
    members: 16,
    medium: switched({ ...port, discipline }),
    workload: { requests: 'each-member', thinkMs: uniform(0, 8), holdMs: constant(0.01) },
    seed,
  });
}

function waits({ trace }: Outcome): number[] {
  return trace.flatMap((event) => (event.type === 'send' ? (event.queueing?.waitMs ?? []) : []));
}

/**
 * Returns whether the ring's only token is gone, because its last hop was dropped or reached a host
 * that never read it.
 */
function isTokenLost({ trace, endMs }: Outcome): boolean {
  const last = trace.findLast(({ type }) => type === 'send' || type === 'receive');
  return last?.type === 'send' && (last.arrivesAtMs === LOST || last.arrivesAtMs <= endMs);
}

const metrics = (meanMs: number, longestMs: number): Metric[] => [
  { what: 'Mean wait at a port', unit: 'ms', theory: meanMs, measure: waits },
  {
    what: 'Longest wait at a port',
    unit: 'ms',
    theory: longestMs,
    isLimit: true,
    required: { atMost: BUDGET_MS },
    measure: waits,
  },
  {
    what: 'Tokens lost',
    unit: 'count',
    required: { atMost: 0 },
    measure: (outcome) => Number(isTokenLost(outcome)),
  },
];

export const headOfLineBlocking: Scenario = {
  name: 'head-of-line-blocking',
  title: 'Head-of-line blocking in a switch',
  statement:
    "A token may wait 100 µs at each port, but a switch can't interrupt a frame, and a 9 KB jumbo frame takes 72 µs at 1 Gb/s. With strict priority, the token waits for one frame at most. In a FIFO queue, it waits for every frame ahead of it.",
  variants: [
    {
      name: 'Token ring, strict priority',
      setup: ring('strict-priority'),
      ...RUNS,
      metrics: metrics((LOAD * JUMBO_FRAME_MS) / 2, JUMBO_FRAME_MS),
    },
    {
      name: 'Token ring, FIFO queue',
      isMeantToFail: true,
      setup: ring('fifo'),
      ...RUNS,
      metrics: metrics(
        (LOAD * JUMBO_FRAME_MS) / (2 * (1 - LOAD)),
        port.queueFrames * JUMBO_FRAME_MS,
      ),
    },
  ],
};
