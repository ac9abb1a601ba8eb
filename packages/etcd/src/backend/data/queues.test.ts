/** Tests which keys count as lock requests, and which of those requests hold the lock. */

import { expect, test } from 'vitest';
import { utf8 } from '../../../../holdfast/src/base/bytes.ts';
import type { KeyValue } from '../../kv/transaction.ts';
import { type Description, encodeDescription, parseLockRequest } from './lock-request.ts';
import { describeCandidates, findLockRequests, toQueues } from './queues.ts';

type Entry = readonly [key: string, value: string | Description, lease?: bigint];

function toKv([key, value, lease = 0x7an]: Entry, at = 0): KeyValue {
  const bytes = typeof value === 'string' ? utf8(value) : encodeDescription(value);
  return {
    key: utf8(key),
    value: bytes,
    lease,
    createRevision: at + 1,
    modRevision: at + 1,
    version: 1,
  };
}

function queuesOf(...entries: Entry[]) {
  const kvs = entries.map(toKv).reverse();
  return toQueues(describeCandidates(findLockRequests(kvs), kvs), {
    revision: 99,
    epochNumber: 2,
    tokenOffset: 1_000,
  });
}

test("etcdctl's locks and elections are read as exclusive lock requests", () => {
  expect(queuesOf(['jobs/7a', ''], ['boss/7a', 'me'])).toEqual([
    {
      name: 'boss',
      holders: [{ mode: 'exclusive', value: 'me', token: 1_002, generation: 0, session: '7a-2' }],
      waiters: [],
    },
    {
      name: 'jobs',
      holders: [{ mode: 'exclusive', token: 1_001, generation: 0, session: '7a-2' }],
      waiters: [],
    },
  ]);
});

test('a lock request from an earlier epoch keeps its original token and session ID', () => {
  const [queue] = queuesOf(['a/7a-0', { mode: 'exclusive', epochNumber: 1, tokenOffset: 500 }]);
  expect(queue!.holders).toMatchObject([{ token: 501, session: '7a-1' }]);
});

test("a candidate's value is never parsed as its description", () => {
  const value = '{"holdfast":"shared"}';
  const queues = queuesOf(
    ['a/7a-c0', value],
    ['a.holdfast/candidate/7a-c0', { mode: 'exclusive', holder: 'one', host: 'here', pid: 1 }],
  );
  expect(queues).toMatchObject([
    { name: 'a', holders: [{ mode: 'exclusive', holder: 'one', value }] },
  ]);
});

test("a lock nested under another lock's name has a separate queue", () => {
  expect(queuesOf(['a/7a', ''], ['a/b/7a', ''])).toMatchObject([
    { name: 'a', waiters: [] },
    { name: 'a/b', waiters: [] },
  ]);
});

test("a shared request waits behind another etcd client's request", () => {
  const [queue] = queuesOf(
    ['a/7a-0', { mode: 'shared' }],
    ['a/7a-1', { mode: 'shared' }],
    ['a/7a', ''],
    ['a/7a-2', { mode: 'shared' }],
  );
  expect([queue!.holders.length, queue!.waiters.length]).toEqual([2, 2]);
});

test("a key that merely looks like a lock request isn't treated as one", () => {
  expect(isLockRequest(toKv(['a/7a-0', { mode: 'exclusive', generation: 1 }, 0x7bn]))).toBe(true);
  expect(isLockRequest(toKv(['a/7a-0', '{}', 0x7bn]))).toBe(false);
  expect(isLockRequest(toKv(['a/7a', '', 0n]))).toBe(false);
  expect(isLockRequest(toKv(['.holdfast/session/7/sequence/7', '', 7n]))).toBe(false);
});

function isLockRequest(kv: Parameters<typeof parseLockRequest>[0]): boolean {
  return parseLockRequest(kv) !== undefined;
}
