/** A store that has reached its quota can be emptied by the ordinary calls and commands. */

import { execFile } from 'node:child_process';
import { promisify } from 'node:util';
import { describe, expect, onTestFinished, test, vi } from 'vitest';
import { SOURCE_FLAGS } from '../../../scripts/source.mjs';
import {
  listLockSchedules,
  makeOverdue,
  runOnce,
  YEARLY,
} from '../../../test/support/schedules.ts';
import { freshDirectory, installed } from '../../../test/support/servers/daemon.ts';
import { startEtcd } from '../../../test/support/servers/etcd.ts';
import { deferred } from '../../holdfast/src/base/deferred.ts';
import { type Client, connect } from '../../holdfast/src/client/client.ts';
import { removeLockSchedule } from '../../holdfast/src/operator/schedules.ts';
import { findStores } from '../../holdfast/src/operator/stores.ts';

const FULL = { code: 'no-space' };

async function open(url: string): Promise<Client> {
  const engine = url.startsWith('etcd:') ? { onWarning: () => {} } : { quotaBytes: 256 * 1024 };
  const hf = await connect(url, { engine, ttl: '5m', log: () => {} });
  onTestFinished(() => hf.close());
  return hf;
}

/** Stores one of each thing that a call can delete, and then a large value until the store is full. */
async function fill(url = freshDirectory('full')): Promise<{ url: string; hf: Client }> {
  const hf = await open(url);
  await runOnce(hf, 's');
  await hf.unique('name').claim('ada');
  await hf.barrier('b').hold();
  await hf.lock('stuck').cooldown('1h');
  await hf.ownedLocks.acquire('taken', { owner: 'ada', ttl: '1h' });
  const write = () =>
    hf.transact((at) => at.put('large', 'x'.repeat(400_000))).catch((error) => error);
  await expect.poll(write, { timeout: 20_000 }).toMatchObject(FULL);
  await expect(hf.lock('x').acquire()).rejects.toMatchObject(FULL);
  return { url, hf };
}

describe('a full store is emptied', () => {
  test.each(['its client', 'a new guest', 'a new owner'])('by %s', async (who) => {
    const { url, hf: first } = await fill();
    if (who === 'a new owner') await first.close();
    const hf = who === 'its client' ? first : await open(url);
    await removeLockSchedule(findStores(hf), 's');
    expect(await listLockSchedules(hf)).toEqual([]);
    expect(await hf.unique('name').release('bob')).toBe(false);
    expect(await hf.unique('name').release('ada')).toBe(true);
    await hf.barrier('b').release();
    await hf.barrier('b').wait();
    expect(await hf.lock('stuck').forceRelease({ reason: 'a test' })).toBe(true);
    expect(await hf.ownedLocks.release('taken', { owner: 'ada' })).toBe(true);
    await expect(hf.lock('x').acquire()).rejects.toMatchObject(FULL);
    await hf.transact((at) => at.delete('large'));
    await hf.locks(['stuck', 'taken']).acquire({ wait: '10s' });
  });

  test.skipIf(!installed('etcd'))('on etcd, by its client and by a new one', async () => {
    const etcd = await startEtcd({ args: ['--quota-backend-bytes', '2000000'] });
    onTestFinished(() => etcd.stop());
    const { url, hf: first } = await fill(etcd.url.replace('http', 'etcd'));
    expect(await first.unique('name').release('ada')).toBe(true);
    const hf = await open(url);
    await removeLockSchedule(findStores(hf), 's');
    expect(await listLockSchedules(hf)).toEqual([]);
    expect(await hf.lock('stuck').forceRelease({ reason: 'a test' })).toBe(true);
    expect(await hf.ownedLocks.release('taken', { owner: 'ada' })).toBe(true);
    expect((await hf.lock('taken').inspect()).holder).toBeUndefined();
  });

  test('by commands', async () => {
    const { url, hf } = await fill();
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
    expect(await listLockSchedules(hf)).toEqual([]);
    await hf.locks(['stuck', 'taken']).acquire({ wait: '10s' });
  }, 120_000);
});

test('on a full store, a schedule can be stopped during a run and before one', async () => {
  const hf = await open(freshDirectory('full'));
  const [hasBegun, mayEnd] = [deferred<void>(), deferred<void>()];
  const blocker = await hf.lock('due').acquire();
  for (const name of ['running', 'due']) await makeOverdue(hf, name);
  const running = hf.schedule('running', YEARLY, () =>
    Promise.resolve(hasBegun.resolve()).then(() => mayEnd.promise),
  );
  const due = hf.schedule('due', YEARLY, () => {});
  await hasBegun.promise;
  const write = () =>
    hf.transact((at) => at.put('large', 'x'.repeat(400_000))).catch((error) => error);
  await expect.poll(write, { timeout: 20_000 }).toMatchObject(FULL);
  await blocker.release();
  mayEnd.resolve();
  await Promise.all([running.stop(), due.stop()]);
  expect(await due.lastRun()).toBeUndefined();
  expect((await hf.lock('running').inspect()).holder).toBeUndefined();
});

test('a late copy of a delete on a full store leaves a newer claim', async () => {
  const { hf } = await fill();
  const apply = vi.spyOn(hf.engine, 'apply');
  await using late = await connect(hf.engine);
  await late.unique('name').release('ada');
  const sent = apply.mock.calls.map(([batch]) => batch);
  expect(sent).not.toEqual([]);
  await hf.transact((at) => at.delete('large'));
  await hf.unique('name').claim('ada');
  for (const batch of sent) await hf.engine.apply(batch);
  expect(await hf.unique('name').owner()).toMatchObject({ by: 'ada' });
});
