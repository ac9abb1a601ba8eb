/**
 * Simulations that are too slow for the page's main thread. Each task gets its own worker, and may
 * send several results.
 */

import { CATALOG, canRunWith, findAlgorithm } from '../../../simulator/src/catalog.ts';
import {
  type Damage,
  runWithFaults,
  TROUBLES,
  type Trouble,
} from '../../../simulator/src/fault-table.ts';
import { measureCost } from '../../../simulator/src/measure.ts';
import {
  reportVariant,
  SCENARIOS,
  type VariantReport,
} from '../../../simulator/src/scenarios/index.ts';
import { loadOf, SIZES } from './costs.ts';
import { type Recording, record } from './recording.ts';
import type { RunState } from './run-state.ts';

/** The input type and the result type of each task. */
export interface Tasks {
  readonly run: readonly [RunState, Recording];
  readonly reports: readonly [scenario: string, VariantReport];
  readonly costs: readonly [algorithm: string, { readonly members: number; messages: number }];
  /**
   * Measures how the algorithms handle faults. Each result covers one algorithm and one kind of
   * fault.
   */
  readonly safety: readonly [undefined, SafetyResult];
}

export interface SafetyResult extends Damage {
  readonly algorithm: string;
  readonly trouble: Trouble;
}

type Perform<Name extends keyof Tasks> = (input: Tasks[Name][0]) => Generator<Tasks[Name][1]>;

const TASKS: { readonly [Name in keyof Tasks]: Perform<Name> } = {
  *run(state) {
    yield record(state);
  },
  *reports(name) {
    const scenario = SCENARIOS.find((known) => known.name === name);
    for (const variant of scenario?.variants ?? []) yield reportVariant(variant);
  },
  *costs(algorithm) {
    const entry = findAlgorithm(algorithm);
    for (const members of SIZES.filter((size) => canRunWith(entry, size))) {
      const group = { members, delayMs: 8, writeMs: 0 };
      yield { members, messages: measureCost(entry, loadOf(entry), group).messages };
    }
  },
  *safety() {
    for (const entry of CATALOG.filter(({ purpose }) => purpose === 'lock')) {
      for (const trouble of TROUBLES) {
        yield { algorithm: entry.name, trouble, ...runWithFaults(entry, trouble) };
      }
    }
  },
};

addEventListener('message', ({ data }: MessageEvent<{ name: keyof Tasks; input: unknown }>) => {
  const perform = TASKS[data.name] as (input: unknown) => Generator<unknown>;
  for (const result of perform(data.input)) postMessage(result);
  close();
});
