/**
 * Streetlights with only enough power for one bright lamp at a time. They share a radio channel, so
 * every light hears every transmission.
 */
import { coordinator } from '../algorithms/coordinator.ts';
import { lamport } from '../algorithms/lamport.ts';
import { ricartAgrawala } from '../algorithms/ricart-agrawala.ts';
import { suzukiKasami } from '../algorithms/suzuki-kasami.ts';
import { type Algorithm, allMembers } from '../machine.ts';
import { constant } from '../world/laws.ts';
import { airTimeMs, sharedChannel } from '../world/radio.ts';
import { holdersAtOnce, stuckMembers } from './metrics.ts';
import type { Scenario, Variant } from './scenario.ts';

const LIGHTS = 32;
const channel = { kilobitsPerSecond: 250 };

interface EntryCost {
  readonly transmissions: number;
  readonly meanBytes?: number;
}

function light(
  name: string,
  algorithm: Algorithm,
  { transmissions, meanBytes = 16 }: EntryCost,
): Variant {
  return {
    name,
    setup: (seed) => ({
      algorithm,
      members: LIGHTS,
      medium: sharedChannel(channel),
      workload: {
        // Each light requests the lock once. Member 0 goes last, because it starts out with the
        // token.
        requests: 'in-turn',
        requesters: [...allMembers({ members: LIGHTS }).slice(1), 0],
        requestsEach: 1,
        thinkMs: constant(900),
        holdMs: constant(100),
      },
      seed,
    }),
    untilMs: LIGHTS * 1_100,
    metrics: [
      {
        what: 'Transmissions per lock',
        unit: 'count',
        theory: transmissions,
        measure: ({ traffic, entries }) => traffic.transmissions / entries,
      },
      {
        what: 'Airtime per lock',
        unit: 'ms',
        theory: transmissions * airTimeMs(channel, meanBytes),
        measure: ({ channelMs, entries }) => channelMs / entries,
      },
      holdersAtOnce('Lights at full power at once'),
      stuckMembers('Lights stuck waiting'),
    ],
  };
}

export const streetlights: Scenario = {
  name: 'streetlights',
  title: 'Streetlights on one radio channel',
  statement:
    "Every light hears every broadcast, so Suzuki–Kasami needs only two transmissions. But its token carries a counter for each light, so it uses more airtime than a coordinator's three short messages. Asking every light for permission costs the most.",
  variants: [
    light('Central coordinator', coordinator({ ttlMs: 10_000 }), {
      transmissions: (3 * (LIGHTS - 1)) / LIGHTS,
    }),
    light('Suzuki–Kasami', suzukiKasami, { transmissions: 2, meanBytes: (8 + 8 * LIGHTS) / 2 }),
    light('Ricart–Agrawala', ricartAgrawala, { transmissions: LIGHTS }),
    light('Lamport', lamport, { transmissions: LIGHTS + 1 }),
  ],
};
