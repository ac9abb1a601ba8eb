/**
 * Fuzzes credential validation for JWTs and for fencing tokens in request headers.
 *
 * Each target runs for 4 seconds, or 11 minutes in the long version. Use `--minutes N` to change
 * the duration and `--target NAME` to pick a target.
 *
 * Control: the fuzzer must find bugs planted in the validators.
 */

import type { Context, Experiment, Report } from '../../../../../scripts/experiment.ts';
import { mebibytes, runChecked, selectTargets } from '../../../../../test/support/fuzz-checks.ts';
import { fuzzTokens, PLANTED, TOKENS_TARGETS } from '../../security/fuzz-tokens.ts';

const SLOWEST_MS_MAX = 2_000;

async function run(context: Context): Promise<Report> {
  const minutes = Number(context.options.minutes ?? (context.long ? 11 : 1 / 15));
  const wanted = selectTargets(TOKENS_TARGETS, context.options.target);
  const results: Record<string, number> = { 'seconds for each target': minutes * 60 };
  const control: Record<string, number | string> = {};
  let ok = true;
  let meetsTargets = true;
  for (const target of wanted) {
    const { name } = target;
    const checked = await runChecked(
      name,
      () => fuzzTokens(target, context.seed, { inputs: 1_000 }),
      () => fuzzTokens(target, context.seed, { forMs: minutes * 60_000 }),
    );
    const { finding, inputs, slowestMs } = checked.result;
    if (finding) context.log(`FOUND in ${name}, seed ${finding.seed}: ${finding.what}`);
    ok &&= !finding && !checked.leaksMemory;
    meetsTargets &&= slowestMs < SLOWEST_MS_MAX;
    results[`${name}: inputs`] = inputs;
    results[`${name}: slowest, ms`] = Math.round(slowestMs);
    results[`${name}: memory kept, MiB`] = mebibytes(checked.retainedBytes);
    results[`${name}: memory grown, MiB`] = mebibytes(checked.grownBytes);
  }
  for (const [fault, [name, planted]] of Object.entries(PLANTED)) {
    const target = wanted.find((one) => one.name === name);
    if (!target) continue;
    const found = await fuzzTokens(target, context.seed, { inputs: 20_000 }, planted);
    control[`${fault}: found after inputs`] = found.finding ? found.inputs : 'NOT FOUND';
  }
  const broke = !Object.values(control).includes('NOT FOUND');
  return { ok: ok && broke, meetsTargets, results, control: { broke, ...control } };
}

export const experiment: Experiment = {
  about:
    'fuzzes token validation with tampered, forged, and expired tokens (--minutes N per target)',
  run,
};
