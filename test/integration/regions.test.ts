/** Runs one round of `prove regions`, without its measurements. */
import { expect, test } from 'vitest';
import type { Context, Report } from '../../scripts/experiment.ts';
import { missing } from '../../scripts/packages.mjs';
import { CACHE_NEEDS, ContentNetwork } from '../experiments/regions/content-network.ts';
import { runExperiment } from '../support/run-experiment.ts';

async function run(context: Context): Promise<Report> {
  const network = await ContentNetwork.start(context);
  await network.publish();
  network.read();
  await network.round(0);
  const { checked, unchecked } = network.returns;
  const failures = network.wrongNames + network.falseConfirmations + network.lostPurges;
  return {
    ok: checked === 0 && failures === 0 && unchecked > 0,
    results: { checked, failures },
    control: { unchecked },
  };
}

test('no cache of three regions goes back, and purges name the caches that did not confirm', async ({
  skip,
}) => {
  const packages = missing({ ...CACHE_NEEDS });
  skip(packages.length > 0, `needs ${packages.join(', ')}`);
  const { report, log } = await runExperiment({ about: 'a region is cut off', run });
  expect(report, log.join('\n')).toMatchObject({ ok: true });
}, 240_000);
