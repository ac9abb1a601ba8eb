/** Tests that high-water marks aren't used or lost before they're synced to disk. */

import { mkdtempSync, rmSync } from 'node:fs';
import { tmpdir } from 'node:os';
import { join } from 'node:path';
import { setTimeout as pause } from 'node:timers/promises';
import { expect, onTestFinished, test, vi } from 'vitest';
import { FileMarks } from './mark-store.ts';
import { MarkTable } from './mark-table.ts';

const sync = vi.hoisted(() => ({ before: async (): Promise<void> => {} }));
vi.mock('node:fs', async (original) => {
  const fs = await original<typeof import('node:fs')>();
  const fdatasync = (fd: number, done: (error: Error | null) => void): void =>
    void sync.before().then(() => fs.fdatasync(fd, done), done);
  return { ...fs, fdatasync };
});

test("a high-water mark that another process wrote isn't used until it's durable", async () => {
  const root = mkdtempSync(join(tmpdir(), 'holdfast-unsynced-'));
  const grant = { resource: 'r', token: 9, holder: 'h' };
  const dead = FileMarks.open(root);
  await dead.raise(grant, 'reusable', 1);
  await dead.close();
  const [begun, finish] = [Promise.withResolvers<void>(), Promise.withResolvers<void>()];
  sync.before = () => {
    begun.resolve();
    return finish.promise;
  };
  const marks = FileMarks.open(root);
  const events: string[] = [];
  const first = marks.raise(grant, 'reusable', 2);
  await begun.promise;
  const second = marks.raise(grant, 'reusable', 2).then(() => events.push('admitted'));
  await pause(50);
  events.push('synced');
  finish.resolve();
  await Promise.all([first, second]);
  expect(events).toEqual(['synced', 'admitted']);
  await marks.close();
  rmSync(root, { recursive: true });
});

test("a failed sync doesn't lose earlier high-water marks, even if the transaction ignores the error", async () => {
  const root = mkdtempSync(join(tmpdir(), 'holdfast-unsynced-'));
  onTestFinished(() => rmSync(root, { recursive: true }));
  const table = MarkTable.open(root);
  onTestFinished(() => table.close());
  await table.update(({ put }) => put('earlier', 9));
  const readEarlier = (): Promise<unknown> => table.read((values) => values.get('earlier'));
  let meanwhile: Promise<unknown> | undefined;
  const transaction = table.transact(async ({ get, put, store }) => {
    put('later', 10);
    vi.spyOn(sync, 'before').mockRejectedValueOnce(new Error('EIO'));
    await store().catch(() => {});
    expect(() => get('earlier')).toThrow("Couldn't store");
    meanwhile = readEarlier();
  });
  await expect(transaction).rejects.toMatchObject({ code: 'storage-failed' });
  expect([await meanwhile, await readEarlier()]).toEqual([9, 9]);
});
