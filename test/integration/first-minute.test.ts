/** Runs the first story, as a new user would. */

import { execFile } from 'node:child_process';
import { promisify } from 'node:util';
import { expect, test } from 'vitest';

const run = promisify(execFile);

test('npm run example -- first-minute: a stale write is refused, and loses a deposit without the guard', async () => {
  const args = ['scripts/run.mjs', 'example', 'first-minute', '--json'];
  const { stdout } = await run(process.execPath, args, { timeout: 60_000 });
  const report = JSON.parse(stdout.trim().split('\n').at(-1)!) as object;
  expect(report).toMatchObject({
    ok: true,
    results: { 'balance at the end': 180, 'deposits lost': 0, 'stale writes refused': 1 },
    control: { 'balance at the end': 130, 'deposits lost': 1, 'stale writes refused': 0 },
  });
  expect(stdout).toMatch(/stale: token \d+ < mark \d+/);
});
