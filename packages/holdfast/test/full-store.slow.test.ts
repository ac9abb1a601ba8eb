/** Tests that regular API calls and CLI commands can empty a store that has reached its quota. */

import { execFile } from 'node:child_process';
import { promisify } from 'node:util';
import { describe, expect, onTestFinished, test, vi } from 'vitest';
import { listLockSchedules, makeOverdue, runOnce, YEARLY } from '#support/schedules.ts';
import { freshDirectory, installed } from '#support/servers/daemon.ts';
import { startEtcd } from '#support/servers/etcd.ts';
import { SOURCE_FLAGS } from '../../../scripts/source.mjs';
import { connect, type LockClient } from '../src/client/client.ts';
import { removeLockSchedule } from '../src/operator/schedules.ts';
import { findStores } from '../src/operator/stores.ts';

const FULL = { code: 'no-space' };

async function open(url: string): Promise<LockClient> {
  const backend = url.startsWith('etcd:') ? { onWarning: () => {} } : { quotaBytes: 256 * 1024 };
  const locks = await connect(url, { backend, ttl: '5m', log: () => {} });
  onTestFinished(() => locks.close());
  return locks;
}

/**
 * Stores one of each kind of thing that a call can delete, and then fills the store with a large
 * value.
 */
async function fill(url = freshDirectory('full')): Promise<{ url: string; locks: LockClient }> {
  const locks = await open(url);
  await runOnce(locks, 's');
  await locks.unique('name').claim('ada');
  await locks.barrier('b').hold();
  await locks.cooldown('stuck', '1h');
  await locks.ownedLocks.acquire('taken', { owner: 'ada', ttl: '1h' });
  const write = () =>
    locks.transact((at) => at.put('large', 'x'.repeat(400_000))).catch((error) => error);
  await expect.poll(write, { timeout: 20_000 }).toMatchObject(FULL);
  await expect(locks.acquire('x')).rejects.toMatchObject(FULL);
  return { url, locks };
}

describe('a full store can be emptied', () => {
  test.each(['its client', 'a new guest', 'a new owner'])('by %s', async (who) => {
    const { url, locks: first } = await fill();
    if (who === 'a new owner') await first.close();
    const locks = who === 'its client' ? first : await open(url);
    await removeLockSchedule(findStores(locks), 's');
    expect(await listLockSchedules(locks)).toEqual([]);
    expect(await locks.unique('name').release('bob')).toBe(false);
    expect(await locks.unique('name').release('ada')).toBe(true);
    await locks.barrier('b').release();
    await locks.barrier('b').wait();
    expect(await locks.forceRelease('stuck', { reason: 'a test' })).toBe(true);
    expect(await locks.ownedLocks.release('taken', { owner: 'ada' })).toBe(true);
    await expect(locks.acquire('x')).rejects.toMatchObject(FULL);
    await locks.transact((at) => at.delete('large'));
    await locks.acquire(['stuck', 'taken'], { waitTimeout: '10s' });
  });

  test.skipIf(!installed('etcd'))('on etcd, by its client and by a new one', async () => {
    const etcd = await startEtcd({ args: ['--quota-backend-bytes', '2000000'] });
    onTestFinished(() => etcd.stop());
    const { url, locks: first } = await fill(etcd.url.replace('http', 'etcd'));
    expect(await first.unique('name').release('ada')).toBe(true);
    const locks = await open(url);
    await removeLockSchedule(findStores(locks), 's');
    expect(await listLockSchedules(locks)).toEqual([]);
    expect(await locks.forceRelease('stuck', { reason: 'a test' })).toBe(true);
    expect(await locks.ownedLocks.release('taken', { owner: 'ada' })).toBe(true);
    expect((await locks.inspect('taken')).holder).toBeUndefined();
  });

  test('by CLI commands', async () => {
    const { url, locks } = await fill();
    for (const args of [
      ['cron', 'rm', 's'],
      ['lock', 'break', 'stuck', '--reason', 'a test'],
      ['lock', 'release', 'taken', '--owner', 'ada'],
      ['kv', 'del', 'large'],
    ]) {
      await promisify(execFile)(process.execPath, [
        ...SOURCE_FLAGS,
        'packages/holdfast/src/cli/main.ts',
        ...args,
        '--url',
        url,
      ]);
    }
    expect(await listLockSchedules(locks)).toEqual([]);
    await locks.acquire(['stuck', 'taken'], { waitTimeout: '10s' });
  }, 120_000);
});

test("on a full store, a schedule can be stopped whether it's running or about to run", async () => {
  const locks = await open(freshDirectory('full'));
  const [hasStarted, mayEnd] = [Promise.withResolvers<void>(), Promise.withResolvers<void>()];
  const blocker = await locks.acquire('due');
  for (const name of ['running', 'due']) await makeOverdue(locks, name);
  const running = locks.schedule('running', YEARLY, () =>
    Promise.resolve(hasStarted.resolve()).then(() => mayEnd.promise),
  );
  const due = locks.schedule('due', YEARLY, () => {});
  await hasStarted.promise;
  const write = () =>
    locks.transact((at) => at.put('large', 'x'.repeat(400_000))).catch((error) => error);
  await expect.poll(write, { timeout: 20_000 }).toMatchObject(FULL);
  await blocker.release();
  mayEnd.resolve();
  await Promise.all([running.stop(), due.stop()]);
  expect(await due.lastRun()).toBeUndefined();
  expect((await locks.inspect('running')).holder).toBeUndefined();
});

test('a duplicated delete on a full store does not remove a newer lock request', async () => {
  const { locks } = await fill();
  const apply = vi.spyOn(locks.backend, 'apply');
  await using late = await connect(locks.backend);
  await late.unique('name').release('ada');
  const sent = apply.mock.calls.map(([batch]) => batch);
  expect(sent).not.toEqual([]);
  await locks.transact((at) => at.delete('large'));
  await locks.unique('name').claim('ada');
  for (const batch of sent) await locks.backend.apply(batch);
  expect(await locks.unique('name').owner()).toMatchObject({ by: 'ada' });
});
