/**
 * Tests delayed takeovers, where a process pauses between reading the owner and creating its link.
 */
import fs, { mkdtempSync, readdirSync, rmSync, symlinkSync, writeFileSync } from 'node:fs';
import { syncBuiltinESMExports } from 'node:module';
import { tmpdir } from 'node:os';
import { join } from 'node:path';
import { afterEach, beforeEach, expect, onTestFinished, test } from 'vitest';
import { listenIn } from '../../base/node/local-socket.ts';
import { systemClock } from '../../base/node/system.ts';
import { segmentFile } from './files.ts';
import { forgetEndedOwners, nextTerm, Ownership, ownerOf } from './owner.ts';

const real = { readdirSync: fs.readdirSync, renameSync: fs.renameSync };
let directory: string;

beforeEach(() => {
  directory = mkdtempSync(join(tmpdir(), 'holdfast-owner-'));
});

afterEach(() => {
  replaceInFs(real);
  rmSync(directory, { recursive: true, force: true });
});

function replaceInFs(functions: object): void {
  Object.assign(fs, functions);
  syncBuiltinESMExports();
}

function take(term: number, socket = `${term}.sock`): Ownership {
  return Ownership.take(directory, term, { socket, clock: systemClock });
}

test('an owner notices when a successor replaces it', () => {
  const first = take(nextTerm(directory));
  first.ensureOwned();
  const second = take(nextTerm(directory));
  expect(() => first.ensureOwned()).toThrow('Another process has taken over');
  second.ensureOwned();
  expect(ownerOf(directory)).toMatchObject({ term: 2, socket: '2.sock', pid: process.pid });
});

test("a delayed takeover doesn't replace an owner that took over in the meantime", () => {
  const late = nextTerm(directory);
  const owner = take(nextTerm(directory));
  // Whatever the owner writes in the meantime must not give the delayed process a higher term.
  writeFileSync(join(directory, segmentFile({ term: owner.term, number: 1 })), '');
  expect(() => take(late, 'late.sock')).toThrow('just took over the store');
  const next = take(nextTerm(directory));
  expect(() => take(late, 'late.sock')).toThrow('just took over the store');
  next.ensureOwned();
  expect(ownerOf(directory)?.socket).toBe('2.sock');
});

test("a delayed takeover fails even if its directory listing missed the newer owner's symlink", () => {
  const late = nextTerm(directory);
  writeFileSync(join(directory, segmentFile({ term: late, number: 1 })), '');
  const owner = take(nextTerm(directory));
  replaceInFs({
    readdirSync: (path: string) =>
      real.readdirSync(path).filter((name) => name !== `owner-${owner.term}`),
  });
  expect(() => take(late)).toThrow('just took over the store');
  owner.ensureOwned();
});

test("a new owner removes the oldest ownership symlinks first, in case it's paused partway through", () => {
  for (const name of ['owner-1', 'owner-2', 'owner-10']) symlinkSync('x', join(directory, name));
  replaceInFs({
    renameSync: (from: string, to: string) => {
      real.renameSync(from, to);
      throw new Error('stopped');
    },
  });
  expect(() => take(nextTerm(directory))).toThrow('stopped');
  const names = readdirSync(directory).sort();
  expect(names).toEqual([expect.stringMatching(/^former-1-/), 'owner-10', 'owner-11', 'owner-2']);
});

test("a paused owner isn't mistaken for dead when a killed process has left a symlink with the same name", async () => {
  const stopped = await listenIn(directory, 'stopped.sock');
  onTestFinished(() => stopped.stop());
  take(1, 'stopped.sock');
  take(2);
  symlinkSync('late.sock', join(directory, 'owner-1'));
  // Connecting to a regular file fails the same way as connecting to a dead process's socket.
  for (const name of ['late.sock', '2.sock']) writeFileSync(join(directory, name), '');
  take(3);
  expect(await forgetEndedOwners(directory)).toBe(false);
  expect(await forgetEndedOwners(directory, 2)).toBe(true);
});

test('a copied store without ownership symlinks starts at a higher term number than any of its files have', () => {
  writeFileSync(join(directory, segmentFile({ term: 7, number: 3 })), '');
  expect(nextTerm(directory)).toBe(8);
});
