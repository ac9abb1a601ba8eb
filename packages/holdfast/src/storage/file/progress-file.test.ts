/** Tests creating the progress file during a takeover. */

import { mkdtempSync, readdirSync, rmSync } from 'node:fs';
import { tmpdir } from 'node:os';
import { join } from 'node:path';
import { expect, test, vi } from 'vitest';
import * as directories from '../../base/node/directories.ts';
import { raiseProgressFile, readProgressFile } from './progress-file.ts';

vi.mock('../../base/node/directories.ts', async (original) => {
  const actual = await original<typeof directories>();
  return { ...actual, setPermissions: vi.fn(actual.setPermissions) };
});

test("an owner that's paused while creating the progress file doesn't erase its successor's", () => {
  const directory = mkdtempSync(join(tmpdir(), 'holdfast-progress-'));
  try {
    // The first owner has created its draft file, but hasn't written to it yet.
    vi.mocked(directories.setPermissions).mockImplementationOnce(() => {
      raiseProgressFile(directory, 2, { term: 2, sequence: 7 });
    });
    raiseProgressFile(directory, 1, { term: 1, sequence: 9 });
    expect(readProgressFile(directory)).toEqual({
      term: 2,
      sequence: 9,
      lastToken: 0,
    });
    expect(readdirSync(directory)).toEqual(['epoch']);
  } finally {
    rmSync(directory, { recursive: true, force: true });
  }
});
