/** Tests the append-only file that stores a guard's high-water marks. */

import {
  appendFileSync,
  existsSync,
  mkdirSync,
  mkdtempSync,
  readdirSync,
  readFileSync,
  readlinkSync,
  rmSync,
  statSync,
  truncateSync,
  writeFileSync,
} from 'node:fs';
import { tmpdir } from 'node:os';
import { join } from 'node:path';
import { expect, test } from 'vitest';
import { systemClock } from '../../base/node/system.ts';
import { MarkFile } from './mark-file.ts';
import { MarkTable } from './mark-table.ts';

test("a rewritten file is closed and removed if it can't replace the old one", async () => {
  const root = mkdtempSync(join(tmpdir(), 'holdfast-mark-file-'));
  // A file can't replace a directory, so the rename fails.
  mkdirSync(join(root, 'marks'));
  const file = new MarkFile(root);
  await expect(file.commit([['mark', 1]])).rejects.toMatchObject({ syscall: 'rename' });
  expect(readdirSync(root)).toEqual(['marks']);
  expect(openFiles().filter((path) => path.startsWith(root))).toEqual([]);
  rmSync(root, { recursive: true });
});

test('`isCurrent` is true again after `refresh` skips an incomplete line', async () => {
  const root = mkdtempSync(join(tmpdir(), 'holdfast-mark-file-'));
  const file = new MarkFile(root);
  expect(file.isCurrent).toBe(true);
  await file.commit([['a', 1]]);
  appendFileSync(join(root, 'marks'), '120 abcd');
  expect(file.isCurrent).toBe(false);
  await file.refresh();
  expect([file.isCurrent, file.get('a')]).toEqual([true, 1]);
  file.close();
  rmSync(root, { recursive: true });
});

test('a mark file is compacted as outdated lines pile up', async () => {
  const root = mkdtempSync(join(tmpdir(), 'holdfast-mark-file-'));
  const [file, reader] = [new MarkFile(root), new MarkFile(root)];
  const text = 'x'.repeat(10_000);
  // Even a few lines can make a large file, for example with long names.
  for (let i = 0; i < 50; i++) {
    await file.commit([
      ['a', `${text}${i}`],
      ['removed', text],
    ]);
    await file.commit([['b', text]]);
    await file.commit([['removed']]);
    expect(file.sizeBytes).toBeGreaterThan(20_000);
    expect(file.sizeBytes).toBeLessThan(20_200);
    expect(statSync(join(root, 'marks')).size).toBeLessThan(150_000);
  }
  await reader.refresh();
  expect(reader.sizeBytes).toBe(file.sizeBytes);
  for (const each of [file, reader]) each.close();
  rmSync(root, { recursive: true });
});

test('`refresh` picks up the commits that were made after `readAhead`', async () => {
  const root = mkdtempSync(join(tmpdir(), 'holdfast-mark-file-'));
  const [file, reader] = [new MarkFile(root), new MarkFile(root)];
  const large = 'x'.repeat(100_000);
  for (let i = 0; i < 5; i++) {
    await file.commit([['a', `${large}${i}`]]);
    await reader.readAhead();
    // In some rounds, this commit rewrites the file.
    await file.commit([['b', `${large}${i}`]]);
    await reader.refresh();
    expect(reader.entries()).toEqual(file.entries());
    expect(reader.sizeBytes).toBe(file.sizeBytes);
  }
  for (const each of [file, reader]) each.close();
  await expect.poll(() => openFiles().filter((path) => path.startsWith(root))).toEqual([]);
  rmSync(root, { recursive: true });
});

test.runIf(existsSync('/proc/self/fd'))(
  "a mark table starts reading its file while it's waiting for another process's lock",
  async () => {
    const root = mkdtempSync(join(tmpdir(), 'holdfast-mark-file-'));
    const holder = MarkTable.open(root, systemClock);
    const timesOpen = (): number =>
      openFiles().filter((path) => path === join(root, 'marks')).length;
    await holder.transact((table) => table.put('a', 1));
    const waiter = MarkTable.open(root, systemClock);
    const { waiting } = await holder.transact(async () => {
      const before = timesOpen();
      const waiting = waiter.transact((table) => table.get('a'));
      await expect.poll(timesOpen, { timeout: 10_000 }).toBeGreaterThan(before);
      return { waiting };
    });
    expect(await waiting).toBe(1);
    for (const table of [holder, waiter]) await table.close();
    rmSync(root, { recursive: true });
  },
);

test.each([
  ['deleted', 'refresh'],
  ['deleted', 'commit'],
  ['truncated', 'refresh'],
  ['truncated', 'commit'],
])(
  "a mark file that's %s before a %s stays corrupt, even after an older copy is restored",
  async (damage, step) => {
    const root = mkdtempSync(join(tmpdir(), 'holdfast-mark-file-'));
    const [file, path] = [new MarkFile(root), join(root, 'marks')];
    await file.commit([['mark', 1]]);
    const older = readFileSync(path);
    await file.commit([['mark', 2]]);
    if (damage === 'deleted') rmSync(path);
    else truncateSync(path, statSync(path).size - 1);
    const corrupt = { code: 'corrupt', message: expect.stringContaining(damage) };
    const next = step === 'commit' ? file.commit([['mark', 3]]) : file.refresh();
    await expect(next).rejects.toMatchObject(corrupt);
    expect(file.isCurrent).toBe(false);
    // This file is valid, but it's missing the high-water mark 2.
    writeFileSync(path, older);
    await expect(file.refresh()).rejects.toMatchObject(corrupt);
    expect(openFiles().filter((open) => open.startsWith(root))).toEqual([]);
    rmSync(root, { recursive: true });
  },
);

test('a rewrite that takes several chunks keeps each value exactly once', async () => {
  const root = mkdtempSync(join(tmpdir(), 'holdfast-mark-file-'));
  const [file, reader, path] = [new MarkFile(root), new MarkFile(root), join(root, 'marks')];
  const large = 'x'.repeat(140_000);
  const kept = ['a', 'b', 'c'].map((key) => [key, large] as const);
  await file.commit([...kept, ['removed', large.repeat(4)]]);
  await file.commit([['removed']]);
  await file.commit([['d', 1]]);
  expect(statSync(path).size).toBeLessThan(3 * large.length + 1_000);
  await reader.refresh();
  expect(kept.map(([key]) => reader.get(key) === large)).toEqual([true, true, true]);
  expect(reader.get('d')).toBe(1);
  for (const each of [file, reader]) each.close();
  rmSync(root, { recursive: true });
});

test('a table whose directory cannot be created reports that nothing was stored', () => {
  const root = mkdtempSync(join(tmpdir(), 'holdfast-mark-file-'));
  writeFileSync(join(root, 'file'), '');
  expect(() => MarkTable.open(join(root, 'file', 'marks'))).toThrow(
    expect.objectContaining({ code: 'storage-failed', outcome: 'rejected' }),
  );
  rmSync(root, { recursive: true });
});

function openFiles(): string[] {
  const folder = '/proc/self/fd';
  if (!existsSync(folder)) return [];
  return readdirSync(folder).flatMap((fd) => {
    try {
      return readlinkSync(join(folder, fd));
    } catch {
      return []; // The descriptor was closed after we listed it.
    }
  });
}
