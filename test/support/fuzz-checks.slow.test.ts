/** Checks that the fuzzing harness detects hangs and memory leaks. */

import { spawnSync } from 'node:child_process';
import { mkdtempSync, rmSync, writeFileSync } from 'node:fs';
import { tmpdir } from 'node:os';
import { join } from 'node:path';
import { expect, test } from 'vitest';
import { bundled } from '../../scripts/bundled.ts';
import { heartbeat, runChecked } from './fuzz-checks.ts';

test('detects a small memory leak on every input', async () => {
  const kept: Uint8Array[] = [];
  const inputs = (keep: boolean): void => {
    for (let seed = 0; seed < 70_000; seed++) {
      heartbeat(seed);
      const bytes = new Uint8Array(300);
      if (keep) kept.push(bytes);
    }
  };
  const leaking = await runChecked(
    'leaking',
    () => inputs(false),
    () => inputs(true),
  );
  expect(kept).toHaveLength(70_000);
  expect(leaking.leaksMemory).toBe(true);
  const sound = await runChecked(
    'sound',
    () => inputs(false),
    () => inputs(false),
  );
  expect(sound.leaksMemory).toBe(false);
});

test.each([
  'for (;;);',
  'for (;;) await undefined;',
  'await new Promise(() => setInterval(() => {}, 9));',
])('prints the seed and kills the process if an input hangs in: %s', (hang) => {
  const source = `
      import { heartbeat, runChecked } from '${bundled('test/support/fuzz-checks.ts')}';
      await runChecked('planted', () => {}, async () => {
        heartbeat(41);
        heartbeat(42);
        ${hang}
      }, 400);
      console.log('came to its end');`;
  const directory = mkdtempSync(join(tmpdir(), 'holdfast-judge-'));
  const file = join(directory, 'hanging.mjs');
  writeFileSync(file, source);
  const run = spawnSync(process.execPath, [file], { timeout: 30_000 });
  rmSync(directory, { recursive: true });
  expect(run.signal).toBe('SIGKILL');
  expect(run.stderr.toString()).toContain('HANGS in planted, seed 42');
  expect(run.stdout.toString()).toBe('');
});
