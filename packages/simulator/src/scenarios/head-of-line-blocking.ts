/** A token ring over a switch that also carries frames of 9 KB: the token waits behind them. */
import { tokenRing } from '../algorithms/token-ring.ts';
import { constant } from '../world/laws.ts';
import { frameMs, type Switch, switched } from '../world/switch.ts';
import type { Prediction, Scenario, Variant } from './scenario.ts';

const TOKEN_BYTES = 16;
const LOAD = 0.6;
const port = {
  gigabitsPerSecond: 1,
  queueFrames: 64,
  background: { load: LOAD, bytes: 9_000 },
} as const;

const tokenMs = frameMs({ ...port, discipline: 'fifo' }, TOKEN_BYTES);
const largeMs = frameMs({ ...port, discipline: 'fifo' }, port.background.bytes);

function ring(discipline: Switch['discipline']): Variant['setup'] {
  return (seed) => ({
    algorithm: { ...tokenRing(), sizeBytes: () => TOKEN_BYTES },
    members: 16,
    medium: switched({ ...port, discipline }),
    workload: { requests: 'each-member', thinkMs: constant(5), holdMs: constant(0.01) },
    seed,
  });
}

const waits: Prediction['measure'] = ({ trace }) =>
  trace.flatMap((event) =>
    event.type === 'send' ? [event.arrivesAtMs - event.atMs - tokenMs] : [],
  );

const meanWait = (theory: number): Prediction => ({
  what: 'mean wait of the token at a port',
  unit: 'ms',
  theory,
  measure: waits,
});

const longestWait = (theory: number): Prediction => ({
  what: 'longest wait of the token at a port',
  unit: 'ms',
  theory,
  isLimit: true,
  measure: waits,
});

export const headOfLineBlocking: Scenario = {
  name: 'head-of-line-blocking',
  title: 'A switch with large frames',
  statement:
    'A switch does not interrupt a frame that it has begun to send: 72 µs for 9 KB at 1 Gb/s. With strict priority the token waits for at most one such frame, otherwise for all that are in the queue.',
  variants: [
    {
      name: 'Strict priority for the token',
      setup: ring('strict-priority'),
      untilMs: 1_000,
      isTraced: true,
      predictions: [meanWait((LOAD * largeMs) / 2), longestWait(largeMs)],
    },
    {
      name: 'First in, first out',
      setup: ring('fifo'),
      untilMs: 1_000,
      isTraced: true,
      predictions: [
        meanWait((LOAD * largeMs) / (2 * (1 - LOAD))),
        longestWait(port.queueFrames * largeMs),
      ],
    },
  ],
};
