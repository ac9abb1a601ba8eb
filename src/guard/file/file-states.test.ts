/** The cache of hashes must never hide a change, because witnesses certify its result. */
import { createHash } from 'node:crypto';
import { mkdtempSync, renameSync, rmSync, statSync, writeFileSync } from 'node:fs';
import { tmpdir } from 'node:os';
import { join } from 'node:path';
import { expect, onTestFinished, test } from 'vitest';
import { ManualClock } from '../../base/clock.ts';
import { FileStates } from './file-states.ts';

/** A directory with one file, whose last change was `ageMs` ago. */
function start(ageMs: number) {
  const root = mkdtempSync(join(tmpdir(), 'holdfast-file-states-'));
  onTestFinished(() => rmSync(root, { recursive: true }));
  const path = join(root, 'a');
  writeFileSync(path, 'one');
  const wallMs = Number(statSync(path, { bigint: true }).ctimeMs) + ageMs;
  const clock = new ManualClock({ wallMs });
  return { path, clock, states: new FileStates(root, clock) };
}

test('a file is hashed again until it has been unchanged for more than a second', async () => {
  const { clock, states } = start(1_000);
  const read = async () => (await states.read())[0];
  expect(await read()).not.toBe(await read());
  clock.advance(1);
  expect(await read()).toBe(await read());
});

test('a file that was replaced by one of the same size has a new hash', async () => {
  const { path, states } = start(3_600_000);
  await states.read();
  writeFileSync(`${path}.new`, 'two');
  renameSync(`${path}.new`, path);
  const sha256 = createHash('sha256').update('two').digest('hex');
  expect(await states.read()).toEqual([{ name: 'a', sizeBytes: 3, sha256 }]);
});

test('a file that was overwritten in place with as many bytes has a new hash', async () => {
  const { path, states } = start(3_600_000);
  await states.read();
  const { ctimeMs } = statSync(path);
  // Timestamps are coarse, so the first write may leave `ctime` as it is.
  while (statSync(path).ctimeMs === ctimeMs) writeFileSync(path, 'two');
  const sha256 = createHash('sha256').update('two').digest('hex');
  expect(await states.read()).toEqual([{ name: 'a', sizeBytes: 3, sha256 }]);
});
