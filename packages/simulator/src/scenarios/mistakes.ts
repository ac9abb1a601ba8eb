/**
 * Presents the classic mistakes as a scenario, so that the web page and the CLI can show each one
 * next to its fix.
 */
import { MISTAKES, type Mistake } from '../broken.ts';
import { holdersAtOnce, leadersPerTerm, staleWrites, stuckMembers } from './metrics.ts';
import type { Metric, Scenario, Variant } from './scenario.ts';

const METRICS: Readonly<Record<Mistake['damage'], Metric>> = {
  'two holders': holdersAtOnce('Holders at once'),
  'stale write': staleWrites('Stale writes accepted'),
  'repeated token': leadersPerTerm('Leaders in one term'),
  'endless wait': stuckMembers('Deadlocked members'),
};

function toVariant(mistake: Mistake, isBroken: boolean): Variant {
  return {
    name: isBroken ? mistake.name : mistake.fixedName,
    ...(isBroken && { note: mistake.about, isMeantToFail: true }),
    setup: (seed) => ({ ...mistake.setup(isBroken), seed: mistake.seed + seed - 1 }),
    untilMs: mistake.untilMs,
    metrics: [METRICS[mistake.damage]],
  };
}

export const mistakes: Scenario = {
  name: 'mistakes',
  title: 'Classic mistakes',
  statement: 'Each mistake is paired with its fix, which runs with the same seed and faults.',
  variants: MISTAKES.flatMap((mistake) => [toVariant(mistake, true), toVariant(mistake, false)]),
};
