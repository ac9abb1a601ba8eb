/**
 * Fuzzes the parsers that read untrusted input on top of HTTP/2: gRPC framing, every message type,
 * JSON, and header fields.
 *
 * Each target runs for 6 seconds, or 11 minutes in the long version. Use `--minutes N` to change
 * the duration and `--target NAME` to pick a target.
 *
 * Control: the fuzzer must find a planted bug in each target.
 */

import type { Context, Experiment, Report } from '../../../../../scripts/experiment.ts';
import { mebibytes, runChecked, selectTargets } from '../../../../../test/support/fuzz-checks.ts';
import { fuzz, TARGETS } from '../../messages/fuzz.ts';
import { type Mutant, plant } from '../../messages/mutants.ts';

const PLANTED: Readonly<Record<string, Mutant>> = {
  framing: ['grpc/message-reader.ts', 'available < PREFIX_BYTES + length', 'available < length'],
  messages: ['messages/reader.ts', 'if (high >= HIGH_MAX) return MAX;', ''],
  json: ['messages/json.ts', '!Object.hasOwn(names, value)', '!(value in names)'],
  headers: ['grpc/status.ts', 'if (ESCAPE.test(digits))', 'if (digits.length === 2)'],
};
const SLOWEST_MS_MAX = 2_000;

async function run(context: Context): Promise<Report> {
  const minutes = Number(context.options.minutes ?? (context.long ? 11 : 0.1));
  const results: Record<string, number | string> = { 'seconds for each target': minutes * 60 };
  const control: Record<string, number | string | boolean> = {};
  let ok = true;
  let meetsTargets = true;
  let broke = true;
  const wanted = selectTargets(TARGETS, context.options.target);
  for (const [i, target] of wanted.entries()) {
    const checked = await runChecked(
      target.name,
      () => fuzz(target, context.seed, { inputs: 2_000 }),
      () => fuzz(target, context.seed, { forMs: minutes * 60_000 }),
    );
    const { finding, inputs, slowestMs } = checked.result;
    if (finding) context.log(`FOUND in ${target.name}, seed ${finding.seed}: ${finding.what}`);
    ok &&= !finding && !checked.leaksMemory;
    meetsTargets &&= slowestMs < SLOWEST_MS_MAX;
    results[`${target.name}: inputs`] = inputs;
    results[`${target.name}: slowest, ms`] = Math.round(slowestMs);
    results[`${target.name}: memory kept, MiB`] = mebibytes(checked.retainedBytes);
    results[`${target.name}: memory grown, MiB`] = mebibytes(checked.grownBytes);
    const broken = await plant(context.scratch, PLANTED[target.name]!, i);
    const planted = fuzz(target, context.seed, { forMs: 6_000 }, broken);
    broke &&= planted.finding !== undefined;
    control[`${target.name}: found after inputs`] = planted.finding ? planted.inputs : 'NOT FOUND';
    if (planted.finding)
      context.log(`planted in ${target.name}: ${planted.finding.what.slice(0, 200)}`);
  }
  return { ok: ok && broke, meetsTargets, results, control: { broke, ...control } };
}

export const experiment: Experiment = {
  about:
    'fuzzes gRPC framing, every message type, JSON, and header fields (--minutes N per target)',
  run,
};
