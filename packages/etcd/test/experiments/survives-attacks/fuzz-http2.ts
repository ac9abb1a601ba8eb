/**
 * Fuzzes the HTTP/2 state machine with header blocks, frames, whole connections, and connection
 * prefaces.
 *
 * Each target runs for 8 seconds, or 11 minutes in the long version. Use `--minutes N` to change
 * the duration and `--target NAME` to pick a target.
 *
 * Control: the fuzzer must find a planted bug in each target.
 */

import type { Context, Experiment, Report } from '../../../../../scripts/experiment.ts';
import { mebibytes, runChecked, selectTargets } from '../../../../../test/support/fuzz-checks.ts';
import { fuzz, TARGETS } from '../../http2/fuzz.ts';
import { type Mutant, plant } from '../../http2/mutants.ts';

const PLANTED: Readonly<Record<string, Mutant>> = {
  'header blocks': ['hpack/decode.ts', 'this.#table.version !== version', 'false'],
  frames: [
    'receiver.ts',
    'this.#connection.retire(stream);\n    this.#handler.onReset(stream, getUint32',
    'this.#handler.onReset(stream, getUint32',
  ],
  connections: [
    'receiver.ts',
    '!stream?.canReceive || !stream.receivedHeaders',
    'stream === undefined',
  ],
  beginnings: ['connection.ts', 'this.streams.clear();', ''],
};
const SLOWEST_MS_MAX = 2_000;

async function run(context: Context): Promise<Report> {
  const minutes = Number(context.options.minutes ?? (context.long ? 11 : 8 / 60));
  const results: Record<string, number | string> = { 'seconds for each target': minutes * 60 };
  const control: Record<string, number | string | boolean> = {};
  let ok = true;
  let meetsTargets = true;
  let broke = true;
  const wanted = selectTargets(TARGETS, context.options.target);
  for (const [i, target] of wanted.entries()) {
    const checked = await runChecked(
      target.name,
      () => fuzz(target, context.seed, { inputs: 200 }),
      () => fuzz(target, context.seed, { forMs: minutes * 60_000 }),
    );
    const { result } = checked;
    const { finding } = result;
    if (finding) context.log(`FOUND in ${target.name}, seed ${finding.seed}: ${finding.what}`);
    ok &&= !finding && !checked.leaksMemory;
    meetsTargets &&= result.slowestMs < SLOWEST_MS_MAX;
    results[`${target.name}: inputs`] = result.inputs;
    results[`${target.name}: slowest, ms`] = Math.round(result.slowestMs);
    results[`${target.name}: memory kept, MiB`] = mebibytes(checked.retainedBytes);
    results[`${target.name}: memory grown, MiB`] = mebibytes(checked.grownBytes);
    const machine = await plant(context.scratch, PLANTED[target.name]!, i);
    const planted = fuzz(
      target,
      context.seed,
      { inputs: 200_000, forMs: 120_000 },
      machine.make,
      machine.decoder,
    );
    broke &&= planted.finding !== undefined;
    control[`${target.name}: found after inputs`] = planted.finding ? planted.inputs : 'NOT FOUND';
    if (planted.finding) context.log(`planted in ${target.name}: ${planted.finding.what}`);
  }
  return { ok: ok && broke, meetsTargets, results, control: { broke, ...control } };
}

export const experiment: Experiment = {
  about: 'fuzzes HTTP/2 header blocks, frames, and connections (--minutes N per target)',
  run,
};
