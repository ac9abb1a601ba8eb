/**
 * Runs the durability experiments in their shortest form, so that they and their controls keep
 * working. The reported results come from `npm run prove -- NAME --long`.
 */
import { describe, expect, it } from 'vitest';
import type { Context, Experiment } from '../../scripts/experiment.ts';
import { locate } from '../../scripts/packages.mjs';
import { experiment as bitFlips } from '../experiments/bit-flips.ts';
import { experiment as fullDisk } from '../experiments/full-disk.ts';
import { experiment as killAtSync } from '../experiments/kill-at-sync.ts';
import { experiment as powerCut } from '../experiments/power-cut.ts';
import { experiment as restoreHistory } from '../experiments/restore-history.ts';
import { experiment as syncError } from '../experiments/sync-error.ts';
import { experiment as visibleAfterSync } from '../experiments/visible-after-sync.ts';
import { runExperiment } from '../support/run-experiment.ts';

async function expectToHold(experiment: Experiment, options?: Context['options']): Promise<void> {
  const { report, log } = await runExperiment(experiment, options);
  expect(report, log.join('\n')).toMatchObject({ ok: true, control: { broke: true } });
}

describe('an acknowledged write', () => {
  it('after any restore gets a token above all tokens of the lost history', () =>
    expectToHold(restoreHistory, { rounds: '12' }));

  it('is read correctly or refused after a flipped bit', () =>
    expectToHold(bitFlips, { flips: '60' }));
});

// Needs strace, which makes system calls fail, delays them, or kills the process.
describe.skipIf(locate('strace') === undefined)('an acknowledged write, on a faulty disk', () => {
  it(
    'survives a kill at any sync or write',
    () => expectToHold(killAtSync, { transactions: '3' }),
    240_000,
  );

  it('is the last one after the disk has failed', () => expectToHold(syncError), 240_000);

  it('is not visible before it is durable', () => expectToHold(visibleAfterSync));
});

const mayMount =
  process.getuid?.() === 0 && locate('mkfs.ext4') !== undefined && locate('strace') !== undefined;

// Needs root, strace, and loop devices.
describe.skipIf(!mayMount)('an acknowledged write, on its own disk', () => {
  it('survives a power cut', () => expectToHold(powerCut, { cuts: '1' }), 120_000);

  it('survives a full disk', () => expectToHold(fullDisk, { kills: '2' }), 180_000);
});
