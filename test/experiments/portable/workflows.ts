/** Validates the CI workflows with actionlint. The control is the same file with one mistake. */
import { spawnSync } from 'node:child_process';
import { cpSync, readFileSync, writeFileSync } from 'node:fs';
import { join } from 'node:path';
import type { Experiment } from '../../../scripts/experiment.ts';
import { locate } from '../../../scripts/packages.mjs';

const MISTAKES: Readonly<Record<string, readonly [right: string, wrong: string]>> = {
  'publish.yml': ['needs: test', 'needs: tests'],
  'nightly.yml': ['17 2 * * *', '17 2 * *'],
  'test.yml': ['matrix.os', 'matrix.system'],
};

export const experiment: Experiment = {
  about: 'the CI workflows pass validation',
  needs: { actionlint: 'conda-forge:actionlint' },
  async run({ scratch, log }) {
    cpSync('.github', join(scratch, '.github'), { recursive: true });
    const results: Record<string, boolean> = {};
    const control: Record<string, boolean> = {};
    for (const [file, [right, wrong]] of Object.entries(MISTAKES)) {
      const path = join(scratch, '.github/workflows', file);
      const text = readFileSync(path, 'utf8');
      const problems = lint(path);
      if (problems) log(problems);
      results[`${file} is accepted`] = problems === '';
      writeFileSync(path, text.replace(right, wrong));
      control[`${file} with "${wrong}" is rejected`] = lint(path) !== '';
      writeFileSync(path, text);
    }
    const broke = Object.values(control).every(Boolean);
    const ok = broke && Object.values(results).every(Boolean);
    return { ok, results, control: { ...control, broke } };
  },
};

/** Returns the problems that actionlint found, or an empty string. */
function lint(path: string): string {
  const { status, stdout, stderr } = spawnSync(locate('actionlint')!, [path], { timeout: 60_000 });
  return `${stdout}${stderr}${status === 0 ? '' : 'failed'}`;
}
