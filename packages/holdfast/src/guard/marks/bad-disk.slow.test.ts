/** Tests that failed disk writes and syncs never lose the high-water mark for an accepted token. */

import { spawnSync } from 'node:child_process';
import { mkdtempSync, readFileSync, rmSync } from 'node:fs';
import { tmpdir } from 'node:os';
import { join } from 'node:path';
import { afterEach, beforeEach, describe, expect, it } from 'vitest';
import { bundled } from '../../../../../scripts/bundled.ts';
import { locate } from '../../../../../scripts/packages.mjs';
import { FileMarks } from './mark-store.ts';

/** Advances a mark to each of the given tokens, and prints the results. */
const PROGRAM = `
const [, module, directory, ...tokens] = process.argv;
const { FileMarks } = await import(module);
const marks = FileMarks.open(directory);
for (const token of tokens) {
  const grant = { resource: 'r', token: Number(token), holder: 'h' };
  const answer = marks.raise(grant, 'reusable', 1);
  console.log(await answer.then(() => 'done', (error) => error.outcome + ' ' + error));
}
`;

let root: string;

beforeEach(() => {
  root = mkdtempSync(join(tmpdir(), 'holdfast-bad-disk-'));
});

afterEach(() => {
  rmSync(root, { recursive: true, force: true });
});

function raise(tokens: readonly number[], trace: readonly string[]): string[] {
  const ran = spawnSync(
    locate('strace')!,
    [
      ...['-f', '-qqq', '-o', join(root, 'trace'), '-P', join(root, 'marks'), ...trace],
      ...[process.execPath, '--input-type=module', '--eval', PROGRAM],
      ...[bundled('packages/holdfast/src/guard/marks/mark-store.ts'), root, ...tokens.map(String)],
    ],
    // strace counts system calls per thread, so we limit the thread pool to one thread.
    { encoding: 'utf8', timeout: 30_000, env: { ...process.env, UV_THREADPOOL_SIZE: '1' } },
  );
  return ran.stdout.trim().split('\n');
}

async function mark(): Promise<number> {
  const marks = FileMarks.open(root);
  const { token } = await marks.mark('r');
  await marks.close();
  return token;
}

const fail = (call: string, error: string, at: number): readonly string[] => [
  ...['-e', `trace=${call}`, '-e', `inject=${call}:error=${error}:when=${at}`],
];

describe.skipIf(locate('strace') === undefined)('a mark store on a disk that fails once', () => {
  it('reports the outcome of a failed sync as unknown, and continues to work', async () => {
    const said = raise([1, 2, 3, 4], fail('fdatasync', 'EIO', 2));
    expect(said).toEqual([
      'done',
      'done',
      expect.stringMatching(/^unknown .*check the disk/),
      'done',
    ]);
    expect(await mark()).toBe(4);
  });

  it('reports a full disk, stores nothing, and continues to work', async () => {
    const said = raise([1, 2, 3], fail('pwrite64', 'ENOSPC', 2));
    expect(said).toEqual(['done', 'done', expect.stringMatching(/^rejected .*disk is full/)]);
    expect(await mark()).toBe(2);
  });

  it("syncs another process's last line before relying on it, because that process's sync may have failed", async () => {
    expect(raise([1, 2], fail('fdatasync', 'EIO', 1))[1]).toMatch(/^unknown/);
    // The file already contains the high-water mark 2, even though its sync failed.
    expect(raise([2], ['-s', '200', '-e', 'trace=pwrite64,fdatasync'])).toEqual(['done']);
    const calls = readFileSync(join(root, 'trace'), 'utf8').split('\n');
    expect(calls[0]).toMatch(/pwrite64.*mark\/r.*token\\":2,/);
    expect(calls[1]).toMatch(/fdatasync/);
  });
});
