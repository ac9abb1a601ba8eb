/** Tests the client's limits, cancellation, and shutdown on real etcd. */
import { connect, HoldfastError } from 'holdfast';
import { utf8 } from 'holdfast/internal';
import { afterAll, beforeAll, describe, expect, test } from 'vitest';
import { installed } from '#support/servers/daemon.ts';
import { type Etcd, etcdUrl, startEtcd } from '#support/servers/etcd.ts';
import { openKv, putKey, readKeys, readRevision } from '../../test/kv/helpers.ts';
import type { Kv } from '../kv/contract.ts';
import { tokenAt } from '../kv/token.ts';

const put = (name: string) => ({ type: 'put', key: utf8(name) }) as const;

function callEveryMethod(kv: Kv, signal: AbortSignal): Promise<unknown>[] {
  return [
    kv.txn({ success: [put('never')] }, { signal }),
    kv.txn({}, { signal }),
    kv
      .watch({ key: utf8('never') }, signal)
      [Symbol.asyncIterator]()
      .next(),
    kv.grantLease({ ttlMs: 60_000 }, { signal }),
    kv.keepAlive(1n, { signal }),
    kv.revokeLease(1n, { signal }),
    kv.leaseInfo(1n, { signal }),
    kv.raiseEpoch(1, { signal }),
  ];
}

async function expectAllToReject(calls: readonly Promise<unknown>[], code: string): Promise<void> {
  await Promise.all(
    calls.map((call) => expect(call).rejects.toMatchObject({ code, outcome: 'rejected' })),
  );
}

describe.skipIf(!installed('etcd'))('the client', () => {
  let etcd: Etcd;
  let kv: Kv;

  beforeAll(async () => {
    etcd = await startEtcd();
    kv = await openKv(etcdUrl(etcd));
  });

  afterAll(async () => {
    await kv?.close();
    await etcd?.stop();
  });

  test('rounds a TTL up to whole seconds, and to at least two', async () => {
    const leases = await Promise.all([1, 2_001, 60_000].map((ttlMs) => kv.grantLease({ ttlMs })));
    expect(leases.map(({ ttlMs }) => ttlMs)).toEqual([2_000, 3_000, 60_000]);
  });

  test('reports the time that a lease has left, and whether it exists', async () => {
    const { id } = await kv.grantLease({ ttlMs: 600_000 });
    const { ttlMs } = await kv.leaseInfo(id);
    expect(ttlMs).toBeGreaterThan(540_000);
    expect(ttlMs).toBeLessThanOrEqual(600_000);
    await kv.revokeLease(id);
    const attach = kv.txn({ success: [{ ...put('leased'), lease: id }] });
    await expectAllToReject(
      [kv.leaseInfo(id), kv.keepAlive(id), kv.revokeLease(id), attach],
      'lease-not-found',
    );
  });

  test('rejects a TTL that is too long for etcd', async () => {
    await expectAllToReject([kv.grantLease({ ttlMs: 1e15 })], 'invalid-argument');
  });

  test("rejects a request that exceeds etcd's limits, even if the options overstate them", async () => {
    await using optimist = await openKv(etcdUrl(etcd), { requestBytesMax: 2 ** 30 });
    const puts = Array.from({ length: 129 }, (_, i) => put(`many/${i}`));
    await expect(putKey(kv, 'large', 'x'.repeat(1_600_000))).rejects.toThrow(
      "etcd's limit is 1572864",
    );
    await expectAllToReject(
      [
        putKey(optimist, 'large', 'x'.repeat(1_600_000)),
        putKey(optimist, 'large', 'x'.repeat(5_000_000)),
        kv.txn({ success: puts }),
      ],
      'request-too-large',
    );
  });

  test("doesn't send anything if the signal has already aborted", async () => {
    const before = await readRevision(kv);
    await expectAllToReject(callEveryMethod(kv, AbortSignal.abort()), 'cancelled');
    const reason = new HoldfastError('deadline-exceeded', 'Out of time.');
    await expectAllToReject(callEveryMethod(kv, AbortSignal.abort(reason)), 'deadline-exceeded');
    expect(await readRevision(kv)).toBe(before);
  });

  test('reports an unknown outcome for a write that is aborted after it was sent', async () => {
    const aborting = new AbortController();
    const writing = kv.txn({ success: [put('aborted')] }, aborting);
    aborting.abort();
    await expect(writing).rejects.toMatchObject({ code: 'cancelled', outcome: 'unknown' });
  });

  test('fails open calls when it closes, and rejects later ones', async () => {
    const own = await openKv(etcdUrl(etcd));
    const writing = putKey(own, 'closing');
    await Promise.all([
      expect(writing).rejects.toMatchObject({ code: 'closed', outcome: 'unknown' }),
      own.close(),
      own.close(),
    ]);
    await expectAllToReject(callEveryMethod(own, new AbortController().signal), 'closed');
    expect(await readKeys(kv, 'never')).toEqual([]);
  });

  test('grants a burst of 10,000 locks with default settings', async () => {
    await using locks = await connect(etcdUrl(etcd));
    const calls = Array.from({ length: 10_000 }, (_, i) => locks.withLock(`burst/${i}`, () => i));
    expect(await Promise.all(calls)).toHaveLength(10_000);
  });

  test('never lowers the epoch number or the tokens, and rejects invalid values', async () => {
    expect((await kv.raiseEpoch(3)).epochNumber).toBe(3);
    const raised = await kv.raiseEpoch(1);
    expect(raised.epochNumber).toBe(3);
    const above = tokenAt(raised, raised.revision) + 2 ** 30;
    await kv.raiseEpoch(3, { above });
    await kv.raiseEpoch(6, { above: 1 });
    const invalid = [2 ** 15, -1, 1.5].map((epochNumber) => kv.raiseEpoch(epochNumber));
    await expectAllToReject([...invalid, kv.raiseEpoch(1, { above: 2 ** 48 })], 'invalid-argument');
    const { header } = await kv.txn({ success: [put('after')] });
    expect(header.epochNumber).toBe(6);
    expect(tokenAt(header, header.revision)).toBeGreaterThan(above);
  });
});
