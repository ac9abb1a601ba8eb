/** Tests what a running process does after its store's directory is deleted. */

import { mkdtempSync, rmSync } from 'node:fs';
import { tmpdir } from 'node:os';
import { join } from 'node:path';
import { expect, onTestFinished, test } from 'vitest';
import { put } from '#support/directory.ts';
import { sleep } from '../../base/clock.ts';
import { systemClock } from '../../base/node/system.ts';
import { nextTerm } from '../../storage/file/owner.ts';
import { DirectoryBackend } from './backend.ts';

test("a process doesn't create or switch to a new store after its directory is deleted", async () => {
  const root = mkdtempSync(join(tmpdir(), 'holdfast-deleted-'));
  onTestFinished(() => rmSync(root, { recursive: true, force: true }));
  const path = join(root, 'locks');
  const backend = await DirectoryBackend.open(path);
  onTestFinished(() => backend.close());
  await put(backend, 'x');
  rmSync(path, { recursive: true });
  const writing = () => put(backend, 'x').catch((error) => error.code);
  await expect.poll(writing, { timeout: 20_000 }).toBe('not-found');
  await (await DirectoryBackend.open(path)).close();
  const idleTerm = nextTerm(path);
  await sleep(systemClock, 600);
  expect(nextTerm(path), 'an idle process never takes over the store').toBe(idleTerm);
  const other = await DirectoryBackend.open(path);
  onTestFinished(() => other.close());
  await put(other, 'x');
  await expect(put(backend, 'x')).rejects.toThrow('a different store');
  await other.close();
  const term = nextTerm(path);
  await expect(put(backend, 'x')).rejects.toThrow('a different store');
  expect(nextTerm(path)).toBe(term);
});
