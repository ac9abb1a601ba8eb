/** Runs a proof or an example inside a test, and cleans up afterward. */
import { mkdtempSync, rmSync } from 'node:fs';
import { tmpdir } from 'node:os';
import { join } from 'node:path';
import type { Context, Experiment, Report } from '../../scripts/experiment.ts';

export async function runExperiment(
  experiment: Experiment,
  options: Context['options'] = {},
): Promise<{ readonly report: Report; readonly log: readonly string[] }> {
  const scratch = mkdtempSync(join(tmpdir(), 'holdfast-experiment-'));
  /** Steps to run after the test. */
  const undo: (() => unknown)[] = [];
  const log: string[] = [];
  try {
    const report = await experiment.run({
      long: false,
      options,
      scratch,
      seed: 20_261_120,
      log: (line) => log.push(line),
      cleanup: (step) => undo.push(step),
    });
    return { report, log };
  } finally {
    for (const step of undo.reverse()) await step();
    rmSync(scratch, { recursive: true, force: true, maxRetries: 10 });
  }
}
