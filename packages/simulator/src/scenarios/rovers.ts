/** Rovers on Mars and a station on Earth: a message takes ten minutes, and an antenna reaches one partner at a time. */
import { bully } from '../algorithms/bully.ts';
import { coordinator } from '../algorithms/coordinator.ts';
import { ricartAgrawala } from '../algorithms/ricart-agrawala.ts';
import type { Algorithm } from '../machine.ts';
import { falseSuspicionProbability } from '../theory/forms.ts';
import { constant, exponential, type Law } from '../world/laws.ts';
import { links } from '../world/network.ts';
import { directedAntennas } from '../world/radio.ts';
import { meanWaitMs, type Prediction, type Scenario, type Variant } from './scenario.ts';

const MINUTE_MS = 60_000;
const DELAY_MS = 10 * MINUTE_MS;
const ROUND_TRIP_MS = 2 * DELAY_MS;
const MEMBERS = 5;

function lock(name: string, algorithm: Algorithm, waitMs: number, messages: number): Variant {
  return {
    name,
    setup: (seed) => ({
      algorithm,
      members: MEMBERS,
      medium: directedAntennas({ delayMs: DELAY_MS, antennas: 1 }),
      workload: {
        requests: 'in-turn',
        requesters: [1, 2, 3, 4],
        requestsEach: 1,
        thinkMs: constant(100 * DELAY_MS),
        holdMs: constant(MINUTE_MS),
      },
      seed,
    }),
    untilMs: 500 * DELAY_MS,
    predictions: [
      { what: 'wait for the lock', unit: 'ms', theory: waitMs, measure: meanWaitMs },
      {
        what: 'messages for each entry',
        unit: 'count',
        theory: messages,
        measure: ({ traffic, entries }) => traffic.messages / entries,
      },
    ],
  };
}

/** A rover asks a healthy leader for a sign of life, and leads itself if it has no answer in time. */
function suspicion(timeoutMs: number, delayMs: Law): Variant['setup'] {
  return (seed) => ({
    algorithm: bully({ answerWithinMs: timeoutMs }),
    members: 2,
    medium: links({ delayMs }),
    workload: {
      requests: 'each-member',
      requesters: [0],
      requestsEach: 1,
      thinkMs: constant(0),
      holdMs: constant(Number.POSITIVE_INFINITY),
    },
    seed,
  });
}

const falseAlarms = (theory: number): Prediction => ({
  what: 'healthy leaders taken for dead',
  unit: 'share',
  theory,
  measure: ({ exclusion }) => exclusion.overlaps.length,
});

export const rovers: Scenario = {
  name: 'rovers',
  title: 'Mars rovers',
  statement:
    'With one antenna, each partner costs a round trip of its own. So ask one coordinator and not all others. A timeout below the round trip of 20 minutes takes every healthy leader for dead.',
  variants: [
    lock('Central coordinator', coordinator({ ttlMs: 100 * DELAY_MS }), ROUND_TRIP_MS, 3),
    lock('Ricart–Agrawala', ricartAgrawala, (MEMBERS - 1) * ROUND_TRIP_MS, 2 * (MEMBERS - 1)),
    {
      name: 'Timeout of 21 minutes',
      setup: suspicion(ROUND_TRIP_MS + MINUTE_MS, constant(DELAY_MS)),
      untilMs: 3 * ROUND_TRIP_MS,
      predictions: [falseAlarms(0)],
    },
    {
      name: 'Timeout of 19 minutes',
      setup: suspicion(ROUND_TRIP_MS - MINUTE_MS, constant(DELAY_MS)),
      untilMs: 3 * ROUND_TRIP_MS,
      predictions: [falseAlarms(1)],
    },
    {
      name: 'Timeout of 24 minutes, random delays',
      setup: suspicion(ROUND_TRIP_MS + 4 * MINUTE_MS, exponential(MINUTE_MS, DELAY_MS)),
      untilMs: 3 * ROUND_TRIP_MS,
      runs: 1_000,
      predictions: [falseAlarms(falseSuspicionProbability(4, 1))],
    },
  ],
};
