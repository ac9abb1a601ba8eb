/** Runs `prove late` in its short form. */
import { expect, test } from 'vitest';
import { experiment } from '../../../test/experiments/late.ts';
import { runExperiment } from '../../../test/support/run-experiment.ts';

test('requests that arrive twice or late do no harm', { timeout: 240_000 }, async () => {
  const { report, log } = await runExperiment(experiment);
  expect(report, log.join('\n')).toMatchObject({ ok: true, control: { broke: true } });
});
