/** Runs the first example of README.md and the first story, as a new user would. */

import { execFile } from 'node:child_process';
import { mkdtempSync, readFileSync, rmSync } from 'node:fs';
import { tmpdir } from 'node:os';
import { join } from 'node:path';
import { promisify } from 'node:util';
import { expect, test } from 'vitest';
import { SOURCE_FLAGS } from '../../scripts/source.mjs';

const run = promisify(execFile);

test('the first example of README.md writes two orders at the same time', async () => {
  const scratch = mkdtempSync(join(tmpdir(), 'holdfast-readme-'));
  try {
    const [, example = ''] = /```ts\n(.*?)```/s.exec(readFileSync('README.md', 'utf8')) ?? [];
    const program = example.replaceAll("'./", `'${scratch}/`);
    expect(program).toContain(`${scratch}/orders`);
    const flags = [...SOURCE_FLAGS, '--input-type=module'];
    await run(process.execPath, [...flags, '--eval', program], { timeout: 60_000 });
    for (const id of ['42', '43']) {
      const order = JSON.parse(readFileSync(join(scratch, 'orders', `${id}.json`), 'utf8'));
      expect(order).toEqual({ id, state: 'paid' });
    }
  } finally {
    rmSync(scratch, { recursive: true, force: true });
  }
});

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
