/** Runs a setup to completion, and returns its measurements and any violations. */
import { ExclusionCheck } from './checks/exclusion.ts';
import { ProgressCheck } from './checks/progress.ts';
import type { Observer, TraceEvent } from './world/events.ts';
import type { Setup } from './world/setup.ts';
import { type Traffic, World } from './world/world.ts';

export interface Limits extends Pick<Observer, 'inspect'> {
  readonly untilMs?: number;
  /** Stops the run after this many acquisitions. */
  readonly entries?: number;
  /** Records every event for a diagram. */
  readonly isTraced?: boolean;
}

export interface Outcome {
  readonly endMs: number;
  readonly events: number;
  readonly entries: number;
  readonly traffic: Traffic;
  readonly channelMs: number;
  readonly exclusion: ExclusionCheck;
  readonly progress: ProgressCheck;
  /** The members that still believe they're the holder or leader when the run ends. */
  readonly holders: readonly number[];
  /** Every event in the run. It's empty unless you set `isTraced`. */
  readonly trace: readonly TraceEvent[];
}

export function simulate(setup: Setup, limits: Limits): Outcome {
  const untilMs = limits.untilMs ?? Number.POSITIVE_INFINITY;
  const entriesMax = limits.entries ?? Number.POSITIVE_INFINITY;
  const exclusion = new ExclusionCheck();
  const progress = new ProgressCheck();
  const trace: TraceEvent[] = [];
  const record = (event: TraceEvent): void => void trace.push(event);
  const world = new World(setup, {
    group(event) {
      exclusion.observe(event);
      progress.observe(event);
      if (limits.isTraced) record(event);
    },
    ...(limits.isTraced && { detail: record }),
    ...(limits.inspect && { inspect: limits.inspect }),
  });
  while (world.entries < entriesMax && world.nextMs <= untilMs && world.step());
  const endMs = Math.max(world.nowMs, Number.isFinite(untilMs) ? untilMs : 0);
  const { holders } = exclusion;
  exclusion.finish(endMs);
  const { events, entries, traffic, channelMs } = world;
  return { endMs, events, entries, traffic, channelMs, exclusion, progress, holders, trace };
}
