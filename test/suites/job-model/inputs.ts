/**
 * Generators for the actions' inputs. In each list, the first choice is the simplest, so shrinking
 * moves toward it.
 */
import * as fc from 'fast-check';
import type { EffectPlan, Script, Settings, Step } from './history.ts';

export const MINUTE_MS = 60_000;
export const HOUR_MS: number = 60 * MINUTE_MS;
export const MONTH_MS: number = 30 * 24 * HOUR_MS;

export interface JobInput {
  /** `own` is an ID that no other job uses, while `x` and `y` are shared. */
  readonly id: 'own' | 'generated' | 'x' | 'y';
  /**
   * The payload of a `sync` job, or undefined for a `task` job. Jobs with equal payloads can be
   * coalesced.
   */
  readonly sync: 'p' | 'q' | undefined;
  readonly orderingKey: string | undefined;
  readonly uniqueKey: string | undefined;
  readonly when: { readonly delay: number } | { readonly runAt: number } | undefined;
  readonly script: Script;
}

/** Makes a field optional in a way that shrinks to leaving it out. */
function sometimes<T>(percent: number, arbitrary: fc.Arbitrary<T>): fc.Arbitrary<T | undefined> {
  return fc.oneof(
    { withCrossShrink: true },
    { weight: 100 - percent, arbitrary: fc.constant(undefined) },
    { weight: percent, arbitrary },
  );
}

export function chance(percent: number): fc.Arbitrary<boolean> {
  return sometimes(percent, fc.constant(true)).map(Boolean);
}

export function settings(mix: Mix): fc.Arbitrary<Settings> {
  return fc.record({
    retention: fc.constantFrom(MONTH_MS, 0, 0, 1_000, HOUR_MS),
    retries: fc.constantFrom(0, 1, undefined),
    backoff: fc.constantFrom(200, 0, 1_000),
    concurrency: fc.constantFrom(5, 1, 2),
    timeout: sometimes(10, fc.constant(2_000)),
    atMostOnce: chance(mix.atMostOnce),
    coalesce: chance(85),
    hasOnFailure: chance(mix.onFailure),
    backgroundWorkers: sometimes(mix.workerFalse, fc.constantFrom(0, 0, 1)).map(
      (count) => count ?? 2,
    ),
  });
}

export const effectPlan: fc.Arbitrary<EffectPlan> = fc
  .record({
    style: fc.constantFrom('plain', 'plain', 'idempotent', 'recover'),
    hasStore: fc.boolean(),
    reply: fc.constantFrom('responds', 'responds', 'declines', 'fails', 'responds late', 'is down'),
  })
  // A provider outage only differs from one failed request if the effect is retried, so make the
  // effect idempotent.
  .map((plan) => (plan.reply === 'is down' ? { ...plan, style: 'idempotent' } : plan));

/** The probability, in percent, that a job, a deployment, or an action has each feature. */
export interface Mix {
  readonly slowNetwork: number;
  readonly orderingKey: number;
  readonly uniqueKey: number;
  readonly sharedId: number;
  readonly sync: number;
  readonly effect: number;
  readonly giveUp: number;
  readonly sleep: number;
  readonly startsOver: number;
  readonly atMostOnce: number;
  readonly onFailure: number;
  readonly workerFalse: number;
}

export function job(mix: Mix): fc.Arbitrary<JobInput> {
  const step = fc.oneof(
    {
      weight: 60,
      arbitrary: fc.constantFrom<Step>('checkpoint', 'checkpoint', 'checkpoint', 'throw'),
    },
    { weight: 15, arbitrary: fc.constantFrom<Step>('throw', 'snooze', 'sleep') },
    { weight: mix.giveUp, arbitrary: fc.constant<Step>('give up') },
    { weight: mix.sleep, arbitrary: fc.constant<Step>('sleep') },
    { weight: mix.effect, arbitrary: effectPlan },
  );
  const ms = fc.constantFrom(500, 5_000, 24 * HOUR_MS);
  return fc.record({
    id: fc.oneof(
      { withCrossShrink: true },
      { weight: 100 - mix.sharedId, arbitrary: fc.constantFrom('own', 'generated') },
      { weight: mix.sharedId, arbitrary: fc.constantFrom('x', 'y') },
    ),
    sync: sometimes(mix.sync, fc.constantFrom('p', 'p', 'p', 'q')),
    orderingKey: sometimes(mix.orderingKey, fc.constantFrom('a', 'a', 'b')),
    uniqueKey: sometimes(mix.uniqueKey, fc.constantFrom('u', 'u', 'v')),
    when: sometimes(12, fc.oneof(fc.record({ delay: ms }), fc.record({ runAt: ms }))),
    script: fc.record({
      steps: fc.array(step, { maxLength: 4 }),
      end: fc.constantFrom(...Array(5).fill('complete'), 'return', 'always throw'),
      startsOver: chance(mix.startsOver),
      onFailure: fc.constantFrom(
        ...Array(5).fill('returns'),
        'throws once',
        'throws once',
        'throws once',
        'keeps throwing',
      ),
    }),
  });
}
