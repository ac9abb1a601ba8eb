/**
 * Fuzzes the signed tokens that a guard verifies, and the keys that it fetches from a server.
 *
 * A short run takes 10 s, and a long run takes 11 minutes. Override this with `--minutes N`. The
 * controls are guards with one bug each, which the same fuzzer must find.
 */

import {
  fuzzSignedTokens,
  PLANTED,
} from '../../../packages/etcd/test/security/fuzz-signed-tokens.ts';
import type { Context, Experiment, Report } from '../../../scripts/experiment.ts';
import { mebibytes, runChecked } from '../../support/fuzz-checks.ts';

async function run(context: Context): Promise<Report> {
  const minutes = Number(context.options.minutes ?? (context.long ? 11 : 1 / 6));
  const checked = await runChecked(
    'signed tokens',
    () => fuzzSignedTokens(context.seed, { inputs: 1_000 }),
    () => fuzzSignedTokens(context.seed, { forMs: minutes * 60_000 }),
  );
  const { inputs, finding } = checked.result;
  if (finding) context.log(`FOUND, seed ${finding.seed}: ${finding.what}`);
  const control: Record<string, number | string | boolean> = {};
  for (const [name, planted] of Object.entries(PLANTED)) {
    const found = fuzzSignedTokens(context.seed, { inputs: 20_000 }, planted);
    control[`${name}: found after inputs`] = found.finding ? found.inputs : 'NOT FOUND';
  }
  const broke = !Object.values(control).includes('NOT FOUND');
  return {
    ok: !finding && broke && !checked.leaksMemory,
    results: {
      seconds: minutes * 60,
      'signed tokens presented': inputs,
      disagreements: finding ? 1 : 0,
      'memory kept, MiB': mebibytes(checked.retainedBytes),
      'memory grown, MiB': mebibytes(checked.grownBytes),
    },
    control: { broke, ...control },
  };
}

export const experiment: Experiment = {
  about: 'guards reject signed tokens that a fuzzer has altered, spliced, or forged (--minutes N)',
  run,
};
