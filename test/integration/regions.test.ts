/** Runs the example with three regions, which is also the shortest form of `prove regions`. */
import { expect, test } from 'vitest';
import { story } from '../../examples/cut-off-region.ts';
import { missing } from '../../scripts/packages.mjs';
import { runExperiment } from '../support/run-experiment.ts';

test('no cache of three regions goes back, and purges name the caches that did not confirm', async ({
  skip,
}) => {
  const packages = missing({ ...story.needs });
  skip(packages.length > 0, `needs ${packages.join(', ')}`);
  const { report, log } = await runExperiment(story);
  expect(report, log.join('\n')).toMatchObject({ ok: true });
}, 240_000);
