/** Tests what happens when memory or the disk fills up, and after a disk failure. */
import { afterEach, describe, expect, test } from 'vitest';
import { utf8 } from '../../../../holdfast/src/base/bytes.ts';
import { ManualClock } from '../../../../holdfast/src/base/clock.ts';
import { HoldfastError } from '../../../../holdfast/src/model/errors.ts';
import type { Snapshot, Table } from '../../../../holdfast/src/storage/table.ts';
import { type EmbeddedOptions, embeddedOptions } from '../embedded-options.ts';
import { MemoryStore } from '../memory/store.ts';
import type { LeaseId } from '../model/transaction.ts';
import { logBytes } from './layout.ts';
import { LocalKv } from './local-kv.ts';

const MIB = 2 ** 20;
const LINE = { key: utf8('k/'), end: utf8('k0') };

/** A disk that can be full or broken. */
class DiskStore extends MemoryStore {
  isDiskReserveLow = false;
  isDiskFull = false;
  isBroken = false;

  override commit<T>(work: (table: Table) => T): Promise<T> {
    return super.commit((committed) => {
      // A failed write is not committed.
      const table = this.isBroken ? (committed.snapshot() as Snapshot & Table) : committed;
      const result = work(table);
      if (this.isBroken) throw new HoldfastError('storage-failed', 'the disk is gone');
      return result;
    });
  }
}

let store: DiskStore;
let kv: LocalKv;

async function open(options: EmbeddedOptions = {}): Promise<void> {
  store = new DiskStore();
  const complete = embeddedOptions({ clock: new ManualClock(), ...options }, 1_000);
  kv = await LocalKv.open({ ...complete, store, term: 1n });
}

afterEach(() => kv.close());

async function put(key: string, bytes: number, lease: LeaseId = 0n): Promise<void> {
  const value = new Uint8Array(bytes);
  await kv.txn({ success: [{ type: 'put', key: utf8(key), value, lease }] });
}

describe('past revisions', () => {
  test('of one large busy key never fills the quota', async () => {
    await open({ quotaBytes: 8 * MIB, retainBytes: 0 });
    for (let i = 0; i < 500; i++) await put('busy', 100_000);
    expect((await kv.status()).alarms).toEqual([]);
    expect(logBytes(store.committed)).toBeLessThan(9 * MIB);
  });

  test('makes room for data, and only data that need the whole quota set off the alarm', async () => {
    await open({ quotaBytes: 8 * MIB, retainBytes: 0 });
    let puts = 0;
    await expect(
      (async () => {
        for (; puts < 1_000; puts++) await put(`k/${puts}`, 100_000);
      })(),
    ).rejects.toMatchObject({ code: 'no-space' });
    expect(puts).toBeGreaterThanOrEqual(Math.floor((8 * MIB) / 107_000));
    expect((await kv.status()).alarms).toEqual(['no-space']);
  });

  test('is kept up to retainBytes; a watch that needs more is told where to start', async () => {
    await open({ retainBytes: 4 * MIB });
    await put('busy', 1);
    const watch = kv.watch({ key: utf8('busy'), startRevision: 2 });
    for (let i = 0; i < 300; i++) {
      await put('busy', 50_000);
      expect(logBytes(store.committed)).toBeLessThan(5 * MIB);
    }
    const { compactRevision, header } = await kv.status();
    expect(header.revision - compactRevision).toBeGreaterThan(20);
    const failure = await watch[Symbol.asyncIterator]().next().catch(HoldfastError.from);
    expect(failure).toMatchObject({ code: 'compacted' });
    const startRevision = (failure as HoldfastError).details.compactRevision as number;
    const resumed = kv.watch({ key: utf8('busy'), startRevision });
    const { value } = await resumed[Symbol.asyncIterator]().next();
    expect(value.events[0].kv.modRevision).toBe(startRevision);
  });
});

test('a server can still write its own records when clients have filled the quota', async () => {
  await open({ quotaBytes: 8 * MIB, retainBytes: 0 });
  const fill = async (prefix: string): Promise<void> => {
    for (let i = 0; i < 100; i++) await put(`${prefix}${i}`, MIB);
  };
  const full = { code: 'no-space' };
  await expect(fill('k/')).rejects.toMatchObject(full);
  await put('\0auth', 1_000);
  expect((await kv.status()).alarms).toEqual(['no-space']);
  await expect(put('k/more', 1)).rejects.toMatchObject(full);
  await expect(put('\0t/acme/k/more', 1)).rejects.toMatchObject(full);
  const mixed = ['\0auth', 'k/more'].map((key) => ({ type: 'put' as const, key: utf8(key) }));
  await expect(kv.txn({ success: mixed })).rejects.toMatchObject(full);
  await expect(fill('\0own/')).rejects.toMatchObject(full);
  expect((await kv.status()).sizeBytes).toBeLessThan(32 * MIB);
});

test('leases fill the quota with the memory that they take', async () => {
  await open({ quotaBytes: MIB });
  let granted = 0;
  const grantAll = async (): Promise<void> => {
    for (; granted < 10_000; granted++) await kv.grantLease({ ttlMs: 60_000 });
  };
  await expect(grantAll()).rejects.toMatchObject({ code: 'no-space' });
  expect(granted).toBeLessThan(MIB / 320);
  expect((await kv.status()).sizeInUseBytes).toBeGreaterThan(MIB);
});

describe('on a full disk', () => {
  test('each put first removes the oldest revisions', async () => {
    await open();
    const key = utf8('k');
    for (let i = 0; i < 10; i++) await put('k', 0);
    expect((await kv.range({ key, revision: 2 })).count).toBe(1);
    store.isDiskReserveLow = true;
    await put('k', 0);
    await expect(kv.range({ key, revision: 2 })).rejects.toMatchObject({ code: 'compacted' });
    expect((await kv.range({ key })).count).toBe(1);
  });

  test.each(['delete', 'revocation'])('a %s removes the oldest revisions, too', async (kind) => {
    await open();
    const { id } = await kv.grantLease({ ttlMs: 60_000 });
    for (let i = 0; i < 10; i++) await put('k/1', 0, id);
    store.isDiskReserveLow = true;
    if (kind === 'delete') await kv.txn({ success: [{ type: 'delete', ...LINE }] });
    else await kv.revokeLease(id);
    const old = kv.range({ ...LINE, revision: 2 });
    await expect(old).rejects.toMatchObject({ code: 'compacted' });
  });

  test('a compaction up to the newest revision is not refused', async () => {
    await open();
    for (let i = 0; i < 10; i++) await put('k', 0);
    store.isDiskReserveLow = true;
    await kv.compact((await kv.status()).header.revision);
  });

  test('the values of a large delete do not stay in the log', async () => {
    await open();
    for (let i = 0; i < 5; i++) await put(`k/${i}`, MIB);
    store.isDiskReserveLow = true;
    store.isDiskFull = true;
    await kv.txn({ success: [{ type: 'delete', ...LINE }] });
    await expect(put('more', 1)).rejects.toMatchObject({ code: 'no-space' });
    expect(logBytes(store.committed)).toBe(0);
    const { header } = await kv.status();
    await expect(put('more', 1)).rejects.toMatchObject({ code: 'no-space' });
    expect((await kv.status()).header).toEqual(header);
  });

  test('rejects puts and grants, but still allows everything that frees space', async () => {
    await open();
    const { id } = await kv.grantLease({ ttlMs: 60_000 });
    await put('l', 10_000, id);
    await put('k/1', 10_000);
    store.isDiskFull = true;
    await expect(put('more', 1)).rejects.toMatchObject({ code: 'no-space' });
    await expect(kv.grantLease({ ttlMs: 1_000 })).rejects.toMatchObject({ code: 'no-space' });
    await kv.keepAlive(id);
    await kv.txn({ success: [{ type: 'delete', ...LINE }] });
    await kv.revokeLease(id);
    expect((await kv.range({ key: utf8('a'), end: utf8('z') })).count).toBe(0);
  });

  test('the alarm ends with the first put that finds room, unless an operator armed it', async () => {
    await open();
    store.isDiskFull = true;
    await expect(put('a', 1)).rejects.toMatchObject({ code: 'no-space' });
    expect((await kv.status()).alarms).toEqual(['no-space']);
    store.isDiskFull = false;
    await put('a', 1);
    expect((await kv.status()).alarms).toEqual([]);
    await kv.setAlarm('no-space', true);
    await expect(put('a', 1)).rejects.toMatchObject({ code: 'no-space' });
    await kv.setAlarm('no-space', false);
    await put('a', 1);
  });
});

test('a backup that is not read ends before the changes since its beginning fill the memory', async () => {
  await open({ quotaBytes: 4 * MIB });
  await put('busy', 100_000);
  const backup = kv.backup()[Symbol.asyncIterator]();
  await backup.next();
  for (let i = 0; i < 300; i++) await put('busy', 100_000);
  expect(store.size().inUseBytes).toBeLessThan(12 * MIB);
  await expect(backup.next()).rejects.toMatchObject({ code: 'resource-exhausted' });
});

test('after a failed commit the durable data stay readable, and nothing else goes on', async () => {
  await open();
  await put('a', 1);
  const { id } = await kv.grantLease({ ttlMs: 60_000 });
  const failed = { code: 'storage-failed' };
  const watch = kv.watch({ key: utf8('a') });
  const watchFails = expect(watch[Symbol.asyncIterator]().next()).rejects.toMatchObject(failed);
  store.isBroken = true;
  await expect(put('b', 1)).rejects.toMatchObject({ code: 'storage-failed', outcome: 'unknown' });
  await watchFails;
  await expect(put('b', 1)).rejects.toMatchObject({ ...failed, outcome: 'rejected' });
  await expect(kv.keepAlive(id)).rejects.toMatchObject(failed);
  expect(() => kv.keepAliveSync(id)).toThrow();
  await expect(kv.watch({ key: utf8('a') }).created).rejects.toMatchObject(failed);
  // Health checks of the server use this.
  await expect(kv.status()).rejects.toMatchObject(failed);
  const all = { key: utf8('a'), end: utf8('z') };
  expect((await kv.range(all)).count).toBe(1);
  expect(kv.rangeSync(all)?.count).toBe(1);
  expect((await kv.range({ ...all, revision: 1 })).count).toBe(0);
  expect((await kv.txn({ success: [{ type: 'range', ...all }] })).results).toMatchObject([
    { count: 1 },
  ]);
  expect((await kv.hash()).revision).toBe(2);
});
