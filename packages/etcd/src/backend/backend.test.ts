/**
 * Tests how many requests the backend sends to etcd, and injects faults between the two that the
 * conformance suite can't produce.
 */

import { describe, expect, onTestFinished, test } from 'vitest';
import { turn } from '#support/waiting.ts';
import {
  isTransient,
  type Mode,
  type Operation,
  type Result,
} from '../../../holdfast/src/backend/contract.ts';
import { utf8 } from '../../../holdfast/src/base/bytes.ts';
import { ManualClock } from '../../../holdfast/src/base/clock.ts';
import { LockClient } from '../../../holdfast/src/client/client.ts';
import { HoldfastError } from '../../../holdfast/src/model/errors.ts';
import { createFakeKv } from '../../test/kv/fake-kv.ts';
import { fillAtNextWrite } from '../../test/kv/full-store.ts';
import { readKeys } from '../../test/kv/helpers.ts';
import type { Kv } from '../kv/contract.ts';
import { prefixRange } from '../kv/range.ts';
import type { TxnRequest } from '../kv/transaction.ts';
import { flattenTxn, mayWrite } from '../kv/txn-contents.ts';
import { etcdBackend } from './backend.ts';

type Fault = 'lose the request' | 'lose the response' | undefined;

const lockRequest = (
  id: number,
  name: string,
  mode: Mode = 'exclusive',
  wait = true,
): Operation => ({
  type: 'request',
  id,
  names: [name],
  mode,
  wait,
});
const release = (id: number): Operation => ({ type: 'release', id });
const write = (key: string, value: string | null, version?: number): Operation => ({
  type: 'write',
  expect: version === undefined ? [] : [{ key, version }],
  holds: [],
  changes: [{ key, value }],
});

async function setUp() {
  const store = createFakeKv();
  const sent: TxnRequest[] = [];
  /** The faults to inject into the next transactions, in order. */
  const faults: Fault[] = [];
  const txn: Kv['txn'] = async (request, options) => {
    sent.push(request);
    const fault = faults.shift();
    if (!fault) return await store.txn(request, options);
    if (fault === 'lose the response') await store.txn(request, options).catch(() => {});
    throw new HoldfastError('unavailable', fault, { outcome: 'unknown' });
  };
  const backend = etcdBackend({ ...store, txn });
  onTestFinished(() => backend.close());
  const open = async () => {
    const by = { holder: 'one', host: 'here', pid: 1 };
    const { id: session } = await backend.open({ ttlMs: 60_000, life: 'ttl', by, namespace: '' });
    let number = 0;
    const retry = (operations: Operation[]): Promise<readonly Result[]> =>
      backend
        .apply({ session, number, operations })
        .catch((error) => (isTransient(error) ? retry(operations) : Promise.reject(error)));
    return async (...operations: Operation[]): Promise<string[]> => {
      number++;
      return (await retry(operations)).map((result) =>
        result.type === 'rejected' ? result.code : result.type,
      );
    };
  };
  const contents = () => readKeys(store, prefixRange(utf8('')));
  const expectLateCopiesToDoNothing = async (): Promise<void> => {
    const before = await contents();
    for (const request of sent) await store.txn(request).catch(() => {});
    expect(await contents()).toEqual(before);
  };
  return { store, backend, sent, faults, open, apply: await open(), expectLateCopiesToDoNothing };
}

describe.each(['lose the request', 'lose the response'] as const)('when we %s', (fault) => {
  test.each([0, 1, 2, 3, 4, 5, 6, 7])(
    'for transaction %i of a batch, the batch still has the same results',
    async (at) => {
      const { apply, faults, backend, expectLateCopiesToDoNothing } = await setUp();
      await apply(write('taken', 'x'), lockRequest(1, 'held'));
      faults[at] = fault;
      const results = await apply(
        write('new', 'a', 0),
        write('taken', 'b', 0),
        lockRequest(2, 'free'),
        lockRequest(3, 'held', 'exclusive', false),
        write('new', 'c', 0),
        write('new', null),
        release(1),
        lockRequest(4, 'held', { permits: 2 }, false),
        write('taken', null),
      );
      expect(faults).toEqual([]);
      expect(results).toEqual([
        'written',
        'conflict',
        'requested',
        'busy',
        'conflict',
        'written',
        'done',
        'requested',
        'written',
      ]);
      await apply(release(2), release(4), lockRequest(5, 'free'));
      expect((await backend.queues({ prefix: '', limit: 9 })).items).toMatchObject([
        { name: 'free', waiters: [] },
      ]);
      expect((await backend.records({ prefix: '', limit: 9 })).items).toEqual([]);
      await expectLateCopiesToDoNothing();
    },
  );
});

test("rejecting one operation doesn't affect the others in the same transaction", async () => {
  const { apply, faults, expectLateCopiesToDoNothing } = await setUp();
  faults.push('lose the request');
  expect(
    await apply(lockRequest(1, 'a'), write('k'.repeat(2_000_000), 'x'), write('b', 'x')),
  ).toEqual(['requested', 'request-too-large', 'written']);
  await expectLateCopiesToDoNothing();
});

describe('when etcd is full', () => {
  test('the write that fills it is reported as written, even though etcd responds with an error', async () => {
    const { store, apply } = await setUp();
    const makeRoom = fillAtNextWrite(store, 'last');
    expect(await apply(lockRequest(1, 'a'), write('last', 'x'))).toEqual(['requested', 'written']);
    expect(await apply(write('more', 'x'), release(1))).toEqual(['no-space', 'done']);
    makeRoom();
    expect(await apply(lockRequest(2, 'a', 'exclusive', false))).toEqual(['requested']);
  });

  test('a write that gets no response ends the session, because the write could still arrive', async () => {
    const { store, apply, faults } = await setUp();
    store.setFull(true);
    faults.push('lose the request');
    await expect(apply(write('a', 'x'))).rejects.toMatchObject({
      code: 'session-lost',
      outcome: 'unknown',
    });
  });

  test('deletes still work', async () => {
    const { store, apply, expectLateCopiesToDoNothing } = await setUp();
    await apply(lockRequest(1, 'a'), write('b', 'x'));
    store.setFull(true);
    expect(await apply(release(1), write('b', null))).toEqual(['done', 'written']);
    store.setFull(false);
    await apply(lockRequest(2, 'a'), write('b', 'y'));
    await expectLateCopiesToDoNothing();
  });

  test("a new session can delete records, but can't request locks", async () => {
    const { store, apply, open } = await setUp();
    await apply(write('a', 'x'));
    store.setFull(true);
    const withoutLease = await open();
    expect(await withoutLease(lockRequest(1, 'b'), write('a', null))).toEqual([
      'no-space',
      'written',
    ]);
    store.setFull(false);
    await expect(withoutLease(lockRequest(2, 'b'))).rejects.toMatchObject({
      code: 'session-lost',
      outcome: 'rejected',
    });
  });
});

test('acquiring and releasing 64 locks at once takes two transactions', async () => {
  const { apply, sent } = await setUp();
  const ids = Array.from({ length: 64 }, (_, id) => id);
  const cycle = async (first: number) => {
    sent.length = 0;
    await apply(...ids.map((id) => lockRequest(first + id, `lock-${id}`)));
    await apply(...ids.map((id) => release(first + id)));
    expect(sent).toHaveLength(2);
    return flattenTxn(sent[0]!).operations.map(({ key }) => key);
  };
  expect(await cycle(1)).toEqual(await cycle(101));
});

test.each([8, 200])(
  "a handoff among %i waiters takes two writes and doesn't read the queue",
  async (length) => {
    const { backend, sent } = await setUp();
    // Freeze the clock. Otherwise, the client would read the queue in order to log a long wait.
    await using locks = new LockClient(backend, { clock: new ManualClock() });
    let grant = await locks.acquire('a');
    const waiters = Array.from({ length }, () => locks.acquire('a'));
    await expect
      .poll(async () => (await locks.inspect('a')).waiters.length, { timeout: 10_000 })
      .toBe(length);
    await turn();
    sent.length = 0;
    for (const waiter of waiters) {
      await grant.release();
      grant = await waiter;
    }
    expect(sent.filter(mayWrite)).toHaveLength(2 * length);
    expect(
      sent.flatMap(({ success = [] }) => success).filter((one) => one.type === 'range' && one.end),
    ).toEqual([]);
  },
);

describe('with many waiters in one session', () => {
  const CROWD = 100;
  const ids = Array.from({ length: CROWD }, (_, at) => at + 1);

  test('new waiters join without reading the queue', async () => {
    const { apply, sent } = await setUp();
    await apply(...ids.map((id) => lockRequest(id, 'a')));
    sent.length = 0;
    await apply(...ids.map((id) => lockRequest(CROWD + id, 'a')));
    await turn();
    const operations = sent.flatMap((request) => flattenTxn(request).operations);
    expect(operations.filter((one) => one.type === 'range' && one.newestFirst)).toEqual([]);
  });

  test("no waiter overtakes another session's request that's queued among them", async () => {
    const { store, backend } = await setUp();
    await using own = new LockClient(backend, { clock: new ManualClock() });
    await using other = new LockClient(etcdBackend({ ...store, close: async () => {} }), {});
    const waiters = [];
    for (const client of [...ids.map(() => own), other, own, own]) {
      waiters.push(client.acquire('a'));
      // A session's operations run in order, so once this lock is acquired, the waiter above has
      // joined its queue.
      if (waiters.length >= CROWD) await client.withLock('b', () => {});
    }
    let holders = 0;
    for (const waiter of waiters) void waiter.then(() => holders++);
    for (const waiter of waiters) {
      const grant = await waiter;
      for (let turns = 0; turns < 10; turns++) await turn();
      expect(holders--).toBe(1);
      await grant.release();
    }
  });
});
