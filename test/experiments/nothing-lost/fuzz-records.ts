/**
 * Fuzzes the code that reads journals, checkpoints, batched changes, and backups.
 *
 * Each target runs for 4 s, or 11 minutes in a long run. Override this with `--minutes N`, and
 * select a target with `--target NAME`. Each target's control is a reader without validation, which
 * the fuzzer must catch.
 */

import { mebibytes, runChecked, selectTargets } from '#support/fuzz-checks.ts';
import {
  fuzzRecords,
  recordsTargets,
} from '../../../packages/holdfast/test/storage/fuzz-records.ts';
import type { Context, Experiment, Report } from '../../../scripts/experiment.ts';

const SLOWEST_MS_MAX = 2_000;

async function run(context: Context): Promise<Report> {
  const minutes = Number(context.options.minutes ?? (context.long ? 11 : 1 / 15));
  const all = await recordsTargets(context.scratch);
  const wanted = selectTargets(all, context.options.target);
  const results: Record<string, number> = { 'seconds for each target': minutes * 60 };
  const control: Record<string, number | string> = {};
  let ok = true;
  let meetsTargets = true;
  let broke = true;
  for (const target of wanted) {
    const { name } = target;
    const checked = await runChecked(
      name,
      () => fuzzRecords(target, context.seed, { inputs: 200 }),
      () => fuzzRecords(target, context.seed, { forMs: minutes * 60_000 }),
    );
    const { result } = checked;
    const { finding } = result;
    if (finding) context.log(`FOUND in ${name}, seed ${finding.seed}: ${finding.what}`);
    ok &&= !finding && !checked.leaksMemory;
    meetsTargets &&= result.slowestMs < SLOWEST_MS_MAX;
    results[`${name}: inputs`] = result.inputs;
    results[`${name}: read as it was`] = result.accepted;
    results[`${name}: slowest, ms`] = Math.round(result.slowestMs);
    results[`${name}: memory kept, MiB`] = mebibytes(checked.retainedBytes);
    results[`${name}: memory grown, MiB`] = mebibytes(checked.grownBytes);
    const planted = await fuzzRecords(target, context.seed, { inputs: 5_000 }, target.careless);
    broke &&= planted.finding !== undefined;
    control[`${name}: found after inputs`] = planted.finding ? planted.inputs : 'NOT FOUND';
  }
  return { ok: ok && broke, meetsTargets, results, control: { broke, ...control } };
}

export const experiment: Experiment = {
  about: 'fuzzes the code that reads journals, checkpoints, and backups (--minutes N per target)',
  run,
};
