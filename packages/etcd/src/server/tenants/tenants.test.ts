import { setImmediate as nextTurn } from 'node:timers/promises';
import { afterEach, beforeEach, describe, expect, test } from 'vitest';
import { text, utf8 } from '../../../../holdfast/src/base/bytes.ts';
import { ManualClock } from '../../../../holdfast/src/base/clock.ts';
import { deferred } from '../../../../holdfast/src/base/deferred.ts';
import { HoldfastError } from '../../../../holdfast/src/model/errors.ts';
import { faultyKv } from '../../../test/kv/faults.ts';
import { KvWrapper } from '../../../test/kv/kv-wrapper.ts';
import { failWith, onMethod } from '../../../test/kv/verdicts.ts';
import type { Kv, TxnOptions } from '../../kv/contract.ts';
import type { EmbeddedKv } from '../../kv/embedded.ts';
import { openMemoryKv } from '../../kv/memory/kv.ts';
import type { PutOperation, TxnRequest } from '../../kv/model/transaction.ts';
import type { Watch } from '../../kv/model/watch/watch.ts';
import type { TenantLimits } from './quotas.ts';
import { Tenants } from './tenants.ts';

let kv: EmbeddedKv;
let clock: ManualClock;

beforeEach(async () => {
  clock = new ManualClock();
  kv = await openMemoryKv({ clock });
});

afterEach(() => kv.close());

const tenants = (limits: TenantLimits = {}): Tenants => new Tenants(kv, clock, limits);
const put = (on: Kv, key: string, value = '', lease?: bigint): ReturnType<Kv['txn']> =>
  on.txn({
    success: [{ type: 'put', key: utf8(key), value: utf8(value), ...(lease ? { lease } : {}) }],
  });
const everything = { key: utf8('\0'), end: utf8('\0') };
const IS_FALSE = { key: utf8('x'), target: 'version', result: '=', value: 99 } as const;
const keys = async (on: Kv): Promise<string[]> =>
  (await on.range(everything)).kvs.map(({ key }) => text(key));

describe('keys', () => {
  test('of one tenant are invisible to another one and to users without a tenant', async () => {
    const all = tenants();
    const [a, b, noTenant] = [all.view('a'), all.view('b'), all.view(undefined)];
    await put(a, 'x', 'of a');
    await put(b, 'x', 'of b');
    await put(noTenant, 'x', 'of no tenant');
    for (const [view, value] of [
      [a, 'of a'],
      [b, 'of b'],
      [noTenant, 'of no tenant'],
    ] as const) {
      expect(await keys(view)).toEqual(['x']);
      expect(text((await view.range({ key: utf8('x') })).kvs[0]!.value)).toBe(value);
    }
  });

  test('of one tenant cannot be reached by choosing a similar name for another one', async () => {
    const all = tenants();
    await put(all.view('a'), 'k/x', 'hidden');
    for (const name of ['a/k', 'a%2Fk', 'a/', '', 'a\0', 'A', '%61']) {
      expect([name, await keys(all.view(name))]).toEqual([name, []]);
    }
  });

  test('of the server cannot be reached by a user without a tenant, anywhere in a transaction', async () => {
    const all = tenants();
    const [a, noTenant] = [all.view('a'), all.view(undefined)];
    await put(a, 'x', 'of a');
    const key = utf8('\0t/a/k/x');
    const other = { key: utf8('mine') };
    const around = (inner: TxnRequest): TxnRequest[] => [
      inner,
      {
        success: [
          { type: 'range', ...other },
          { type: 'txn', ...inner },
        ],
      },
      { failure: [{ type: 'txn', failure: [{ type: 'txn', ...inner }] }] },
    ];
    const named: TxnRequest[] = [
      { compare: [{ key, target: 'version', result: '=', value: 1 }] },
      { success: [{ type: 'put', key, value: utf8('stolen') }] },
      { failure: [{ type: 'delete', key }] },
      { success: [{ type: 'range', key }] },
    ];
    for (const request of named.flatMap(around)) {
      await expect(noTenant.txn(request)).rejects.toMatchObject({ code: 'invalid-argument' });
    }
    const reaching: TxnRequest[] = [
      { success: [{ type: 'delete', ...everything }] },
      { success: [{ type: 'range', ...everything }] },
      { compare: [{ ...everything, target: 'version', result: '>', value: 0 }] },
    ];
    for (const request of reaching.flatMap(around)) {
      const { results } = await noTenant.txn(request);
      expect(JSON.stringify(results)).not.toMatch(/"(count|deleted)":[1-9]/);
    }
    expect(await keys(a)).toEqual(['x']);
    expect(text((await a.range({ key: utf8('x') })).kvs[0]!.value)).toBe('of a');
  });

  test('of other tenants are not in ranges, deletions and watches without an end', async () => {
    const all = tenants();
    const [a, b] = [all.view('a'), all.view('b')];
    await put(b, 'x');
    const watch = a.watch({ key: utf8('a'), end: utf8('\0') });
    await watch.created;
    await a.txn({ success: [{ type: 'delete', ...everything }] });
    await put(b, 'y');
    await put(a, 'mine');
    const step = await watch[Symbol.asyncIterator]().next();
    expect(step.done || step.value.events.map(({ kv }) => text(kv.key))).toEqual(['mine']);
    await watch.close();
    expect(await keys(b)).toEqual(['x', 'y']);
    await all.close();
  });

  test.each([undefined, 'a'])(
    'of a store that hold its name and epoch number survive all deletes (tenant %s)',
    async (tenant) => {
      const view = tenants().view(tenant);
      const [name, epochKey] = ['.holdfast/backend-id', '.holdfast/epoch'];
      const stored = tenant === undefined ? epochKey : `\0t/a/k/${epochKey}`;
      await put(kv, stored, '7');
      await put(view, name, 'former');
      await put(view, name, 'n');
      const remove = { type: 'delete', ...everything, prevKv: true } as const;
      const nested = { type: 'txn', success: [remove] } as const;
      for (const [request, wrap] of [
        [{ success: [remove] }, (result: unknown) => [result]],
        [{ success: [nested] }, (result: unknown) => [{ results: [result] }]],
        [{ compare: [IS_FALSE], failure: [remove] }, (result: unknown) => [result]],
      ] as const) {
        const others = ['-', '.holdfast/b', `${epochKey}/1`, 'x'];
        for (const key of others) await put(view, key);
        const prevKvs = others.map((key) => expect.objectContaining({ key: utf8(key) }));
        const { results } = await view.txn(request);
        expect(results).toMatchObject(wrap({ type: 'delete', deleted: 4, prevKvs }));
        expect(await keys(view)).toEqual([name, epochKey]);
      }
      for (const key of [name, epochKey].map(utf8)) {
        const { results } = await view.txn({ success: [{ type: 'delete', key }] });
        expect(results).toEqual([{ type: 'delete', deleted: 0, prevKvs: [] }]);
      }
      await expect(put(view, epochKey, '0')).rejects.toThrow(
        'To start a new epoch, run "holdfast store advance"',
      );
      const { id } = await view.grantLease({ ttlMs: 10_000 });
      await expect(put(view, name, 'n', id)).rejects.toThrow("can't have a lease");
      await expect(put(view, name, 'n'.repeat(65))).rejects.toThrow('at most 64 bytes');
      expect(await keys(view)).toEqual([name, epochKey]);
    },
  );
});

describe('leases', () => {
  test('of one tenant do not exist for another one', async () => {
    const all = tenants();
    const [a, b] = [all.view('a'), all.view('b')];
    const { id } = await a.grantLease({ ttlMs: 10_000 });
    await put(a, 'x', '', id);
    for (const attempt of [
      () => b.keepAlive(id),
      () => b.revokeLease(id),
      () => b.leaseInfo(id, { keys: true }),
      () => put(b, 'y', '', id),
    ]) {
      await expect(attempt()).rejects.toMatchObject({ code: 'lease-not-found' });
    }
    expect((await a.leaseInfo(id, { keys: true })).keys?.map(text)).toEqual(['x']);
  });

  test('a replayed request of another tenant has no effect', async () => {
    const all = tenants();
    const [a, b] = [all.view('a'), all.view('b')];
    const { id } = await a.grantLease({ ttlMs: 10_000 });
    await put(a, 'lock/1', 'a', id);
    const { kvs } = await a.range({ key: utf8('lock/1') });
    const release = {
      compare: [
        {
          key: utf8('lock/1'),
          target: 'create' as const,
          result: '=' as const,
          value: kvs[0]!.createRevision,
        },
      ],
      success: [{ type: 'delete' as const, key: utf8('lock/1') }],
    };
    expect((await b.txn(release)).succeeded).toBe(false);
    expect(await keys(a)).toEqual(['lock/1']);
    // The owning tenant can release the key, but the same request must not delete a later key of this name.
    expect((await a.txn(release)).succeeded).toBe(true);
    await put(a, 'lock/1', 'again', id);
    expect((await a.txn(release)).succeeded).toBe(false);
    expect(await keys(a)).toEqual(['lock/1']);
  });

  test('a lease that could not be recorded for its tenant ends', async () => {
    const connection = faultyKv(kv);
    const a = new Tenants(connection, clock).view('a');
    connection.inject(onMethod('txn', failWith('no-space'), 1));
    await expect(a.grantLease({ ttlMs: 60_000 })).rejects.toMatchObject({ code: 'no-space' });
    await nextTurn();
    expect(await kv.operator!.leases()).toEqual([]);
  });

  test('a tenant can neither compact the shared revisions nor begin an epoch', async () => {
    const a = tenants().view('a');
    await expect(a.compact(1)).rejects.toMatchObject({ code: 'permission-denied' });
    await expect(a.raiseEpoch(3)).rejects.toMatchObject({ code: 'permission-denied' });
    expect(a.operator).toBeUndefined();
  });
});

describe('limits', () => {
  const exhausted = { code: 'resource-exhausted', outcome: 'rejected' };
  const full = { code: 'no-space', outcome: 'rejected' };

  test('refuse the first key beyond the limit, for each tenant separately', async () => {
    const all = tenants({ keys: 2 });
    const [a, b] = [all.view('a'), all.view('b')];
    await put(a, '1');
    await put(a, '2');
    await expect(put(a, '3')).rejects.toMatchObject(full);
    await put(b, '1');
    await a.txn({ success: [{ type: 'delete', key: utf8('1') }] });
    await put(a, '3');
    await all.close();
  });

  test('refuse the first byte beyond the limit', async () => {
    const all = tenants({ bytes: 10 });
    const a = all.view('a');
    await expect(put(a, 'k', '0123456789')).rejects.toMatchObject(full);
    await put(a, 'k', '012345678');
    await expect(put(a, 'l')).rejects.toMatchObject(full);
    await all.close();
  });

  test('count leases and watches until they end', async () => {
    const all = tenants({ leases: 1, watches: 1 });
    const a = all.view('a');
    const { id } = await a.grantLease({ ttlMs: 10_000 });
    await expect(a.grantLease({ ttlMs: 10_000 })).rejects.toMatchObject(full);
    await a.revokeLease(id);
    await a.grantLease({ ttlMs: 10_000 });
    const watch = a.watch({ key: utf8('x') });
    expect(() => a.watch({ key: utf8('x') })).toThrow('1 watches');
    await watch.close();
    await a.watch({ key: utf8('x') }).close();
    await all.close();
  });

  test('cannot be exceeded by concurrent writes and grants', async () => {
    const all = tenants({ leases: 10, keys: 10 });
    const a = all.view('a');
    const granted = await Promise.allSettled(
      Array.from({ length: 100 }, () => a.grantLease({ ttlMs: 10_000 })),
    );
    const put100 = Array.from({ length: 100 }, (_, i) => put(a, `k${i}`));
    const written = await Promise.allSettled(put100);
    for (const results of [granted, written]) {
      expect(results.filter(({ status }) => status === 'fulfilled')).toHaveLength(10);
    }
    await all.close();
  });

  test('allow a key to be overwritten at the limit', async () => {
    const all = tenants({ keys: 1, bytes: 10 });
    const a = all.view('a');
    await put(a, 'k', '012345678');
    await Promise.all([put(a, 'k', '876543210'), put(a, 'k', '012345678')]);
    await put(a, 'k', '0');
    await expect(put(a, 'l', '0')).rejects.toMatchObject(full);
    await all.close();
  });

  test('count a put that keeps its value as nothing, so that it does not pay for another one', async () => {
    const all = tenants({ bytes: 10 });
    const a = all.view('a');
    await put(a, 'k', '01234567');
    const keep: PutOperation = { type: 'put', key: utf8('k'), ignoreValue: true };
    const other: PutOperation = { type: 'put', key: utf8('l'), value: utf8('01234567') };
    await expect(a.txn({ success: [keep, other] })).rejects.toMatchObject(full);
    await a.txn({ success: [keep] });
    await all.close();
  });

  test('let only one write use the room of a value that it replaces', async () => {
    const all = tenants({ bytes: 20 });
    const a = all.view('a');
    await put(a, 'k', '0123456789012345678');
    const move = (key: string): ReturnType<Kv['txn']> =>
      a.txn({
        success: [
          { type: 'put', key: utf8('k') },
          { type: 'put', key: utf8(key), value: utf8('012345678901234567') },
        ],
      });
    const moves = await Promise.allSettled(['l', 'm', 'n'].map(move));
    expect(moves.map(({ status }) => status)).toEqual(['fulfilled', 'rejected', 'rejected']);
    await all.close();
  });

  test('keep the room of a value that is deleted while a write replaces it', async () => {
    const gate = deferred<void>();
    class Slow extends KvWrapper {
      override async txn(request: TxnRequest, options: TxnOptions = {}): ReturnType<Kv['txn']> {
        const [first] = request.success ?? [];
        if (first?.type === 'put' && text(first.value ?? utf8('')) === 'late') await gate.promise;
        return super.txn(request, options);
      }
    }
    const all = new Tenants(new Slow(kv), clock, { bytes: 6 });
    const a = all.view('a');
    await put(a, 'k', 'soon');
    const late = put(a, 'k', 'late');
    await nextTurn();
    await a.txn({ success: [{ type: 'delete', key: utf8('k') }] });
    const other = put(a, 'l', 'soon');
    await nextTurn();
    gate.resolve();
    await late;
    await expect(other).rejects.toMatchObject(full);
    await all.close();
  });

  test('do not count a watch that was refused or has failed', async () => {
    const all = tenants({ watches: 1 });
    const a = all.view('a');
    for (let i = 0; i < 5; i++) await put(a, `k${i}`);
    await kv.compact(4);
    const ended = async (watch: Watch): Promise<void> => {
      for await (const _ of watch);
    };
    for (let i = 0; i < 3; i++) {
      await expect(ended(a.watch({ key: utf8('k'), startRevision: 1 }))).rejects.toMatchObject({
        code: 'compacted',
      });
    }
    const refusing: Kv = {
      ...kv,
      watch: () => {
        throw new HoldfastError('invalid-argument', 'no');
      },
    };
    const b = new Tenants(refusing, clock, { watches: 1 }).view('b');
    for (let i = 0; i < 3; i++) expect(() => b.watch({ key: utf8('k') })).toThrow('no');
    await all.close();
  });

  test('count again after a failed count', async () => {
    let failures = 1;
    const failing: Kv = {
      ...kv,
      range: (request, call) =>
        failures-- > 0
          ? Promise.reject(new HoldfastError('unavailable', 'not now'))
          : kv.range(request, call),
    };
    const all = new Tenants(failing, clock, { keys: 1 });
    const a = all.view('a');
    await expect(put(a, '1')).rejects.toMatchObject({ code: 'unavailable' });
    await put(a, '1');
    await expect(put(a, '2')).rejects.toMatchObject(full);
    await all.close();
  });

  test('count again after the watch of a count has failed', async () => {
    const connection = faultyKv(kv);
    const all = new Tenants(connection, clock, { keys: 1 });
    const a = all.view('a');
    await put(a, '1');
    connection.cutWatches();
    await nextTurn();
    await a.txn({ success: [{ type: 'delete', key: utf8('1') }] });
    await put(a, '2');
    await all.close();
  });

  test('refuse requests beyond the rate, but not renewals', async () => {
    const a = tenants({ requestsPerSecond: 3 }).view('a');
    const { id } = await a.grantLease({ ttlMs: 60_000 });
    clock.advance(10_000);
    for (let at = 0; at < 3; at++) await a.range({ key: utf8('x') });
    await expect(a.range({ key: utf8('x') })).rejects.toMatchObject(exhausted);
    await expect(put(a, 'x')).rejects.toMatchObject(exhausted);
    await a.keepAlive(id);
    clock.advance(10_000);
    for (let at = 0; at < 3; at++) await put(a, 'x');
    await expect(put(a, 'x')).rejects.toMatchObject(exhausted);
  });

  test('count a grant of a lease as two requests, and its revocation as none', async () => {
    const a = tenants({ requestsPerSecond: 1 }).view('a');
    for (let at = 0; at < 3; at++) {
      const { id } = await a.grantLease({ ttlMs: 60_000 });
      await a.revokeLease(id);
      clock.advance(1_000);
      await expect(a.grantLease({ ttlMs: 60_000 })).rejects.toMatchObject(exhausted);
      clock.advance(1_000);
    }
  });
});

test.each<[string, (view: Kv, id: bigint) => Promise<unknown>]>([
  ['revocation', (view, id) => view.revokeLease(id)],
  ['put', (view, id) => put(view, 'k', '', id)],
])(
  'a waiting %s is refused if another tenant has chosen the id of its lease meanwhile',
  async (_, write) => {
    const slow = new KvWrapper(kv);
    const all = new Tenants(slow, clock);
    const lease = { id: 4_242n, ttlMs: 60_000 };
    await all.view('a').grantLease(lease);
    // The lease changes hands just after the check that precedes the queue.
    slow.range = async (request) => {
      const found = await kv.range(request);
      await kv.revokeLease(lease.id);
      await all.view('b').grantLease(lease);
      return found;
    };

    await expect(write(all.view('a'), lease.id)).rejects.toMatchObject({ code: 'lease-not-found' });

    expect((await kv.leaseInfo(lease.id, { keys: true })).keys).toHaveLength(1);
  },
);
