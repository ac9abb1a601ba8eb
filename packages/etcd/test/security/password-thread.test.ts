/**
 * Tests that password hashing stays off the Node.js thread pool. The store syncs files on that
 * pool, so hashing there would let unauthenticated clients delay every write.
 */
import { execFileSync } from 'node:child_process';
import { closeSync, mkdtempSync, openSync, rmSync } from 'node:fs';
import { open, stat } from 'node:fs/promises';
import { tmpdir } from 'node:os';
import { join } from 'node:path';
import { expect, onTestFinished, test, vi } from 'vitest';
import { PasswordHasher } from '../../src/server/access/passwords.ts';

/** Until the test ends, each thread waits for the writer of a named pipe. */
function blockThreadPool(): void {
  const folder = mkdtempSync(join(tmpdir(), 'holdfast-pool-'));
  const pipe = join(folder, 'pipe');
  execFileSync('mkfifo', [pipe]);
  const threads = Number(process.env.UV_THREADPOOL_SIZE ?? 4);
  const readers = Array.from({ length: threads }, () => open(pipe));
  onTestFinished(async () => {
    const writer = openSync(pipe, 'r+');
    for (const reader of await Promise.all(readers)) await reader.close();
    closeSync(writer);
    rmSync(folder, { recursive: true });
  });
}

test('passwords are checked without the threads that file operations use', async () => {
  const passwords = new PasswordHasher();
  onTestFinished(() => passwords.close());
  const hash = await passwords.hash('correct horse');
  blockThreadPool();
  const onFileOperation = vi.fn();
  void stat('.').then(onFileOperation);
  expect(await passwords.matches('a guess', undefined)).toBe(false);
  expect(await passwords.matches('correct horse', hash)).toBe(true);
  expect(onFileOperation).not.toHaveBeenCalled();
});
