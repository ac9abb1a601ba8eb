/**
 * Compares a store with the reference model on random histories. A failing history is shrunk by
 * fast-check and reported with its seed.
 */

import fc from 'fast-check';
import { show } from '../../../../test/suites/expect.ts';
import { errorMessage } from '../../../holdfast/src/model/errors.ts';
import type { OpenKvFixture } from './conformance/suite.ts';
import { runHistory } from './history-run.ts';
import {
  type CompareStep,
  type DeleteStep,
  KEY_COUNT,
  type OperationStep,
  type PutStep,
  type RangeStep,
  type ReadStep,
  type Step,
  type TxnStep,
  VALUE_COUNT,
  type WatchStep,
} from './history-steps.ts';

export interface ModelComparisonOptions {
  readonly open: OpenKvFixture;
  readonly histories: number;
  /** The number of steps in each history. */
  readonly length: number;
  readonly seed: number;
  /** Search for a shorter history when one fails. @default true */
  readonly shrink?: boolean;
}

export interface ModelComparison {
  readonly agreed: boolean;
  readonly histories: number;
  readonly steps: number;
  readonly seed: number;
  /** The shortest failing history that was found, and how the store differed from the model. */
  readonly counterexample?: { readonly steps: readonly Step[]; readonly difference: string };
}

export async function compareWithModel(options: ModelComparisonOptions): Promise<ModelComparison> {
  const { open, length, seed, shrink = true } = options;
  let histories = 0;
  let steps = 0;
  let failed = false;
  const property = fc.asyncProperty(new HistoryArbitrary(length), async (history) => {
    // Runs during shrinking are not counted.
    if (!failed) {
      histories++;
      steps += history.length;
    }
    const fixture = await open({});
    try {
      await runHistory(fixture, history);
    } catch (error) {
      failed = true;
      throw error;
    } finally {
      await fixture.dispose();
    }
  });
  const numRuns = options.histories;
  const result = await fc.check(property, { seed, numRuns, endOnFailure: !shrink });
  if (!result.failed) return { agreed: true, histories, steps, seed };
  const error = result.errorInstance;
  const difference = errorMessage(error);
  const counterexample = { steps: result.counterexample?.[0] ?? [], difference };
  return { agreed: false, histories, steps, seed, counterexample };
}

/** Formats the result for a log, with the seed and the counterexample. */
export function describeComparison(comparison: ModelComparison): string {
  const { histories, steps, seed, counterexample } = comparison;
  if (!counterexample)
    return `${histories} histories (${steps} steps in total) agree (seed ${seed})`;
  const lines = counterexample.steps.map((step, i) => `  ${i}. ${show(step)}`);
  return [`seed ${seed}: ${counterexample.difference}`, ...lines].join('\n');
}

/** Generates histories of a fixed length, which can be shrunk to shorter ones. */
class HistoryArbitrary extends fc.Arbitrary<Step[]> {
  readonly #fullLength: fc.Arbitrary<Step[]>;
  readonly #anyLength: fc.Arbitrary<Step[]>;

  constructor(length: number) {
    super();
    const step = anyStep();
    this.#fullLength = fc.array(step, { minLength: length, maxLength: length, size: 'max' });
    this.#anyLength = fc.array(step, { minLength: 0, maxLength: length, size: 'max' });
  }

  override generate(random: fc.Random, bias: number | undefined): fc.Value<Step[]> {
    return this.#fullLength.generate(random, bias);
  }

  override canShrinkWithoutContext(_value: unknown): _value is Step[] {
    return false;
  }

  override shrink(value: Step[], context: unknown): fc.Stream<fc.Value<Step[]>> {
    return this.#anyLength.shrink(value, context);
  }
}

const flag = (percent: number): fc.Arbitrary<boolean> =>
  fc.integer({ min: 1, max: 100 }).map((roll) => roll > 100 - percent);

function maybe<T>(arbitrary: fc.Arbitrary<T>, percent: number): fc.Arbitrary<T | undefined> {
  return fc.tuple(flag(percent), arbitrary).map(([there, value]) => (there ? value : undefined));
}

const key = fc.integer({ min: 0, max: KEY_COUNT - 1 });
/** A number of revisions back: mostly recent, sometimes compacted, sometimes in the future. */
const revisionsBack = fc.integer({ min: -2, max: 12 });
/** Like `revisionsBack`, and sometimes exactly the compact revision. */
const backOrCompacted = fc.oneof(
  { weight: 4, arbitrary: revisionsBack },
  { weight: 1, arbitrary: fc.constant('compacted' as const) },
);
/** -1 is a lease that was never granted, 0 is no lease, and n is the nth granted lease. */
const lease = fc.integer({ min: -1, max: 5 });

/** Special values of `to` in a range. */
const SINGLE_KEY = -1;
const TO_PREFIX_END = KEY_COUNT;

const range: fc.Arbitrary<RangeStep> = fc.record({
  from: key,
  to: fc.oneof(
    { weight: 4, arbitrary: fc.constant(SINGLE_KEY) },
    { weight: 3, arbitrary: fc.constant(TO_PREFIX_END) },
    { weight: 3, arbitrary: key },
  ),
});

const read: fc.Arbitrary<ReadStep> = fc
  .record({
    range,
    back: maybe(backOrCompacted, 40),
    limit: fc.integer({ min: 0, max: 4 }),
    sortTarget: maybe(fc.constantFrom('key', 'version', 'create', 'mod', 'value'), 50),
    sortOrder: maybe(fc.constantFrom('ascend', 'descend'), 50),
    keysOnly: flag(15),
    countOnly: flag(10),
    minMod: maybe(revisionsBack, 15),
    maxMod: maybe(revisionsBack, 15),
    minCreate: maybe(revisionsBack, 15),
    maxCreate: maybe(revisionsBack, 15),
  })
  .map(({ range: where, ...rest }) => ({ type: 'range', ...where, ...rest }));

const put: fc.Arbitrary<PutStep> = fc.record({
  type: fc.constant('put'),
  key,
  value: fc.integer({ min: 0, max: VALUE_COUNT - 1 }),
  lease: fc.oneof({ weight: 2, arbitrary: fc.constant(0) }, { weight: 2, arbitrary: lease }),
  prevKv: flag(40),
  ignoreValue: flag(8),
  ignoreLease: flag(8),
});

/** Concurrent puts may be applied in any order, so they omit the options that need an existing key. */
const plainPut: fc.Arbitrary<PutStep> = put.map((step) => ({
  ...step,
  ignoreValue: false,
  ignoreLease: false,
}));

const remove: fc.Arbitrary<DeleteStep> = fc
  .record({ range, prevKv: flag(40) })
  .map(({ range: where, prevKv }) => ({ type: 'delete', ...where, prevKv }));

/** Checks whether a key exists, like most real transactions. */
const existence: fc.Arbitrary<CompareStep> = fc.record({
  from: key,
  to: fc.constant(SINGLE_KEY),
  target: fc.constantFrom('version', 'create'),
  result: fc.constantFrom('=', '!='),
  value: fc.constant(0),
});

const anyCompare: fc.Arbitrary<CompareStep> = fc
  .record({
    range,
    target: fc.constantFrom('version', 'create', 'mod', 'lease', 'value'),
    result: fc.constantFrom('=', '!=', '<', '>'),
    value: fc.integer({ min: 0, max: 4 }),
  })
  .map(({ range: where, ...rest }) => ({ ...where, ...rest }));

const compare: fc.Arbitrary<CompareStep> = fc.oneof(existence, anyCompare);

function txn(depth: number): fc.Arbitrary<TxnStep> {
  const operation: fc.Arbitrary<OperationStep> = fc.oneof(
    { weight: 5, arbitrary: put },
    { weight: 2, arbitrary: remove },
    { weight: 3, arbitrary: read },
    ...(depth > 0 ? [{ weight: 2, arbitrary: fc.constant(0).chain(() => txn(depth - 1)) }] : []),
  );
  return fc.record({
    type: fc.constant('txn'),
    compare: fc.array(compare, { maxLength: 2 }),
    success: fc.array(operation, { maxLength: 4 }),
    failure: fc.array(operation, { maxLength: 3 }),
  });
}

/** A single put or delete, the most common change. */
const single: fc.Arbitrary<TxnStep> = fc
  .oneof({ weight: 3, arbitrary: put }, { weight: 1, arbitrary: remove })
  .map((operation) => ({ type: 'txn', compare: [], success: [operation], failure: [] }));

const watch: fc.Arbitrary<WatchStep> = fc
  .record({
    range,
    back: maybe(backOrCompacted, 60),
    prevKv: flag(50),
    noPut: flag(10),
    noDelete: flag(10),
  })
  .map(({ range: where, ...rest }) => ({ type: 'watch', ...where, ...rest }));

function anyStep(): fc.Arbitrary<Step> {
  const index = fc.integer({ min: 0, max: 7 });
  const of = <T extends string>(type: T) => fc.constant(type);
  const all: readonly [weight: number, step: fc.Arbitrary<Step>][] = [
    [30, single],
    [16, txn(2)],
    [14, read],
    [3, fc.record({ type: of('burst'), puts: fc.array(plainPut, { maxLength: 6 }) })],
    [
      6,
      fc.record({
        type: of('grant'),
        ttlMs: fc.constantFrom(2_000, 5_000, 30_000),
        reuseLastId: flag(20),
      }),
    ],
    [3, fc.record({ type: of('keepAlive'), lease })],
    [2, fc.record({ type: of('revoke'), lease })],
    [2, fc.record({ type: of('leaseInfo'), lease })],
    [5, fc.record({ type: of('advance'), ms: fc.constantFrom(1_000, 2_000, 4_000, 20_000) })],
    [5, watch],
    [2, fc.record({ type: of('progress'), watch: index })],
    [2, fc.record({ type: of('unwatch'), watch: index })],
    [4, fc.record({ type: of('check-watches') })],
    [
      4,
      fc.record({ type: of('compact'), back: fc.integer({ min: -1, max: 8 }), physical: flag(50) }),
    ],
    [1, fc.record({ type: of('reopen') })],
  ];
  return fc.oneof(...all.map(([weight, arbitrary]) => ({ weight, arbitrary })));
}
