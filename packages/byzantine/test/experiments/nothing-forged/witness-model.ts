/**
 * Uses Spin to exhaustively check a small, bounded model of how witnesses certify locks.
 * Certificates with different grant keys must never share a token, and may only overlap in time if
 * the one with the lower token was released. A holder must never consider its lease valid while a
 * later grant is certified, even if every clock jumps forward.
 *
 * Control: Spin must find a violation for each of four weakened rules.
 */
import type { Context, Experiment, Report } from '../../../../../scripts/experiment.ts';
import {
  countStates,
  findViolation,
  isComplete,
  type Macros,
  readMemoryMiB,
  runSpin,
  toAssignments,
} from '../../../../../test/experiments/support/spin.ts';

const MODEL = new URL('witness-model/admission.pml', import.meta.url);
const TIMING = { SKEW: 1, WINDOW: 2, LEASE_MAX: 2, JUMPS: 0 };
const SHORT = { GRANTS: 2, TOKEN_MAX: 3, EXPIRY_MAX: 4, ...TIMING };
const LONG = { GRANTS: 3, TOKEN_MAX: 3, EXPIRY_MAX: 3, ...TIMING };
/** Tracking monotonic time multiplies the state space, so clock jumps get a separate search. */
const JUMPING = { ...SHORT, TOKEN_MAX: 2, SKEW: 0, JUMPS: 1 };
const JUMPING_LONG = { ...JUMPING, SKEW: 1, LEASE_MAX: 1 };

const CONTROLS = [
  { name: 'a threshold of 2f', rule: { THRESHOLD: 2 }, expected: /sharesToken|overlaps/ },
  { name: 'no wait for expiry', rule: { WAITS_FOR_EXPIRY: 0 }, expected: /overlaps/ },
  { name: 'a floor that can fall', rule: { STORES_FLOOR: 0 }, expected: /sharesToken/ },
  {
    name: 'trust in clocks that jump',
    rule: { ...JUMPING, WAITS_IN_STEADY_TIME: 0 },
    expected: /holdersOverlap/,
  },
];

/**
 * The search without clock jumps must reach each of these situations. Otherwise, it could pass just
 * because the model never does anything interesting.
 */
const SITUATIONS = [
  'a renewed certificate',
  'a successor after a release',
  'a successor after an expiry',
  'a release before its request',
  'catching up with a certificate',
  'a vote after forgetting',
];

function search(context: Context, macros: Macros): Promise<string> {
  return runSpin(context, { model: MODEL, macros, timeoutMs: context.long ? 1_800_000 : 180_000 });
}

async function run(context: Context): Promise<Report> {
  const outputs: string[] = [];
  for (const bounds of context.long ? [LONG, JUMPING_LONG] : [SHORT, JUMPING]) {
    context.log(`four witnesses, one of them Byzantine; ${toAssignments(bounds).join(', ')}`);
    outputs.push(await search(context, bounds));
  }
  const missed = SITUATIONS.filter((name) => !outputs[0]!.includes(`reached: ${name}`));
  const hasHeld =
    outputs.every((one) => isComplete(one) && one.includes('errors: 0')) && missed.length === 0;
  const output = outputs.join('\n');
  if (!hasHeld) context.log(output);
  const control: Record<string, string> = {};
  let broke = true;
  for (const { name, rule, expected } of CONTROLS) {
    const violation = findViolation(await search(context, { ...SHORT, ...rule }));
    control[name] = violation;
    broke &&= expected.test(violation);
  }
  return {
    ok: hasHeld && broke,
    results: {
      states: outputs.map(countStates).reduce((sum, one) => sum + one),
      'memory, MiB': Math.max(...outputs.map(readMemoryMiB)),
      'search complete': outputs.every(isComplete),
      violation: findViolation(output),
      'situations not reached': missed.join(', ') || 'none',
    },
    control: { broke, ...control },
  };
}

export const experiment: Experiment = {
  about:
    'Spin finds no conflicting certificates in a model of four witnesses, one of them Byzantine',
  needs: { spin: 'spin', gcc: 'gcc' },
  run,
};
