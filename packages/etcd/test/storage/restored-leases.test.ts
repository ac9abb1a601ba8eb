/**
 * Tests a second restore on the same day. The epoch number doesn't change, so only the leases
 * reveal that data was lost.
 */
import { execSync } from 'node:child_process';
import { mkdtempSync, rmSync } from 'node:fs';
import { tmpdir } from 'node:os';
import { join } from 'node:path';
import { expect, onTestFinished, test } from 'vitest';
import { utf8 } from '../../../holdfast/src/base/bytes.ts';
import { ManualClock } from '../../../holdfast/src/base/clock.ts';
import { systemClock } from '../../../holdfast/src/base/node/system.ts';
import { restore } from '../../../holdfast/src/cli/store/formats.ts';
import {
  raiseProgressFile,
  readProgressFile,
} from '../../../holdfast/src/storage/file/progress-file.ts';
import type { Kv } from '../../src/kv/contract.ts';
import { copy } from '../../src/kv/copy.ts';
import { openFileKv } from '../../src/kv/file/kv.ts';
import { openMemoryKv } from '../../src/kv/memory/kv.ts';

async function backUp({ operator }: Kv): Promise<Uint8Array[]> {
  const chunks: Uint8Array[] = [];
  for await (const chunk of operator!.backup()) chunks.push(chunk.slice());
  return chunks;
}

test('a restored lease keeps its keys, but cannot be renewed', async () => {
  const path = mkdtempSync(join(tmpdir(), 'holdfast-restored-'));
  onTestFinished(() => rmSync(path, { recursive: true, force: true }));
  const before = await openFileKv(path);
  const { id } = await before.grantLease({ ttlMs: 600_000 });
  await before.txn({ success: [{ type: 'put', key: utf8('held'), lease: id }] });
  const backup = await backUp(before);
  await before.close();

  await restore(backup, path);
  await using after = await openFileKv(path);
  await expect(after.keepAlive(id)).rejects.toMatchObject({ code: 'lease-not-found' });
  expect((await after.range({ key: utf8('held') })).count).toBe(1);
  await using target = await openMemoryKv();
  await copy(after, target);
  expect((await target.leaseInfo(id)).remainingTtlMs).toBeGreaterThan(60_000);
});

test('after an interrupted restore, the epoch number does not pass that of the next restore on that day', async () => {
  const path = mkdtempSync(join(tmpdir(), 'holdfast-restored-'));
  onTestFinished(() => rmSync(path, { recursive: true, force: true }));
  await (await openFileKv(path)).close();
  raiseProgressFile(path, readProgressFile(path)!.term, { epochNumber: 5 });
  const kv = await openFileKv(path);
  expect((await kv.status()).header.epochNumber).toBe(5);
  await kv.close();
});

test('tokens keep increasing after a second restore, even if the clock ran ahead in between', async () => {
  const path = mkdtempSync(join(tmpdir(), 'holdfast-restored-'));
  onTestFinished(() => rmSync(path, { recursive: true, force: true }));
  const nextToken = async (): Promise<number> => {
    await using kv = await openFileKv(path);
    return (await kv.txn({ success: [{ type: 'put', key: utf8('x') }] })).header.revision;
  };
  await nextToken();
  const first = await openFileKv(path);
  const backup = await backUp(first);
  await first.close();
  await restore(backup, path);
  const clock = Object.assign(Object.create(systemClock), { wall: () => Date.now() + 3_600_000 });
  const ahead = await openFileKv(path, { clock });
  await ahead.txn({ success: [{ type: 'put', key: utf8('k'), value: utf8('v') }] });
  await ahead.close();
  const before = await nextToken();
  await restore(backup, path);
  expect(await nextToken()).toBeGreaterThan(before);
});

test('a restored lease has its whole TTL, because its holder may have renewed it since the backup', async () => {
  const path = mkdtempSync(join(tmpdir(), 'holdfast-restored-'));
  onTestFinished(() => rmSync(path, { recursive: true, force: true }));
  const clock = new ManualClock();
  const first = await openFileKv(path, { clock });
  const { id } = await first.grantLease({ ttlMs: 60_000 });
  await first.close();
  // This start stores the time from which the lease counts down.
  const second = await openFileKv(path, { clock });
  const backup = await backUp(second);
  await second.close();
  clock.advance(50_000);
  await restore(backup, path, { clock });
  await using restored = await openFileKv(path, { clock });
  expect((await restored.leaseInfo(id)).remainingTtlMs).toBe(60_000);
});

test('a store acknowledges nothing after a copy has taken the place of its directory', async () => {
  const root = mkdtempSync(join(tmpdir(), 'holdfast-restored-'));
  onTestFinished(() => rmSync(root, { recursive: true, force: true }));
  const kv = await openFileKv(join(root, 'a'));
  const put = () => kv.txn({ success: [{ type: 'put', key: utf8('k'), value: utf8('v') }] });
  await put();
  execSync('mv a b && cp -a b a', { cwd: root });
  await expect(put()).rejects.toMatchObject({ code: 'storage-failed' });
  await kv.close().catch(() => {});
});
