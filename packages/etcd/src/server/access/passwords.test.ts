import { readdirSync } from 'node:fs';
import { getPriority } from 'node:os';
import { Worker } from 'node:worker_threads';
import { expect, onTestFinished, test, vi } from 'vitest';
import { PasswordHasher } from './passwords.ts';

function open(): PasswordHasher {
  const hasher = new PasswordHasher(16);
  onTestFinished(() => hasher.close());
  return hasher;
}

test.runIf(process.platform === 'linux')(
  'other programs do not take precedence over logins',
  async () => {
    const before = readdirSync('/proc/self/task');
    await open().hash('secret');
    const started = readdirSync('/proc/self/task').filter((thread) => !before.includes(thread));
    expect(new Set(started.map((thread) => getPriority(Number(thread))))).toEqual(
      new Set([getPriority()]),
    );
  },
);

test('a right password is hashed once for many logins, and a wrong one each time', async () => {
  const hasher = open();
  const [hash, changed] = [await hasher.hash('secret'), await hasher.hash('new')];
  const hashes = vi.spyOn(Worker.prototype, 'postMessage');
  onTestFinished(() => hashes.mockRestore());
  for (let i = 0; i < 200; i++) expect(await hasher.matches('secret', hash)).toBe(true);
  expect(hashes).toHaveBeenCalledTimes(1);
  for (let i = 0; i < 2; i++) expect(await hasher.matches('secret', changed)).toBe(false);
  expect(hashes).toHaveBeenCalledTimes(3);
});
