/**
 * Rovers that are so far apart that a message takes ten minutes. Each has an antenna that reaches
 * one partner at a time.
 */
import { bully } from '../algorithms/bully.ts';
import { coordinator } from '../algorithms/coordinator.ts';
import { ricartAgrawala } from '../algorithms/ricart-agrawala.ts';
import type { Algorithm } from '../machine.ts';
import { falseSuspicionProbability } from '../theory/forms.ts';
import { constant, exponential, type Law } from '../world/laws.ts';
import { links } from '../world/network.ts';
import { directedAntennas } from '../world/radio.ts';
import { holdersAtOnce, meanWaitMs, stuckMembers } from './metrics.ts';
import type { Metric, Scenario, Variant } from './scenario.ts';

const MINUTE_MS = 60_000;
const DELAY_MS = 10 * MINUTE_MS;
const ROUND_TRIP_MS = 2 * DELAY_MS;
const MEMBERS = 5;
const IDLE_MS = 3 * DELAY_MS;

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
        thinkMs: constant(IDLE_MS),
        holdMs: constant(MINUTE_MS),
      },
      seed,
    }),
    untilMs: MEMBERS * (IDLE_MS + waitMs),
    metrics: [
      { what: 'Mean wait for the lock', unit: 'ms', theory: waitMs, measure: meanWaitMs },
      {
        what: 'Messages per lock',
        unit: 'count',
        theory: messages,
        measure: ({ traffic, entries }) => traffic.messages / entries,
      },
      holdersAtOnce('Holders at once'),
      stuckMembers('Rovers stuck waiting'),
    ],
  };
}

/**
 * Sets up a run where a rover checks on a healthy leader, and takes over if the response doesn't
 * arrive before the timeout.
 */
function suspicion(timeoutMs: number, delayMs: Law): Variant['setup'] {
  return (seed) => ({
    algorithm: bully({ responseTimeoutMs: timeoutMs }),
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

const jittery = suspicion(ROUND_TRIP_MS + 4 * MINUTE_MS, exponential(MINUTE_MS, DELAY_MS));

const falseAlarms = (theory: number): Metric => ({
  what: 'Healthy leaders declared dead',
  unit: 'share',
  theory,
  required: { atMost: 0 },
  measure: ({ exclusion }) => Math.min(1, exclusion.overlaps.length),
});

export const rovers: Scenario = {
  name: 'rovers',
  title: 'Mars rovers',
  statement:
    'A message takes 10 minutes, and an antenna reaches one partner at a time, so asking one coordinator beats asking everyone. A failure detector with a timeout below the 20-minute round trip declares every healthy leader dead.',
  variants: [
    lock('Central coordinator', coordinator({ ttlMs: 100 * DELAY_MS }), ROUND_TRIP_MS, 3),
    lock('Ricart–Agrawala', ricartAgrawala, (MEMBERS - 1) * ROUND_TRIP_MS, 2 * (MEMBERS - 1)),
    {
      name: 'Bully, 21-minute timeout',
      setup: suspicion(ROUND_TRIP_MS + MINUTE_MS, constant(DELAY_MS)),
      untilMs: 3 * ROUND_TRIP_MS,
      metrics: [falseAlarms(0)],
    },
    {
      name: 'Bully, 19-minute timeout',
      isMeantToFail: true,
      setup: suspicion(ROUND_TRIP_MS - MINUTE_MS, constant(DELAY_MS)),
      untilMs: 3 * ROUND_TRIP_MS,
      metrics: [falseAlarms(1)],
    },
    {
      name: 'Bully, 24-minute timeout, random delays',
      isMeantToFail: true,
      // Shift the seeds so that the first run, which the web page opens, is one of the few with a
      // false alarm.
      setup: (seed) => jittery(seed - 1),
      untilMs: 3 * ROUND_TRIP_MS,
      runs: 1_000,
      metrics: [falseAlarms(falseSuspicionProbability(4, 1))],
    },
  ],
};
