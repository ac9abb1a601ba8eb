import { afterEach, beforeEach, expect, test } from 'vitest';
import { utf8 } from '../../base/bytes.ts';
import { ManualClock } from '../../base/clock.ts';
import type { EmbeddedEngine } from '../../engine/embedded.ts';
import { openMemoryEngine } from '../../engine/memory/engine.ts';
import type { RangeRequest, TxnRequest } from '../../model/transaction.ts';
import { turn } from '../../testing/waiting.ts';
import { decode, encode } from '../../wire/messages/codec.ts';
import { ElectionService, KVService } from '../../wire/messages/methods.ts';
import { StoredAuthTokens } from '../access/stored-tokens.ts';
import * as users from '../access/users.ts';
import { Backend } from '../backend.ts';
import type { Call } from '../call.ts';
import { kvService } from './kv.ts';
import { lockAndElectionServices } from './lock-election.ts';

const QUEUE_KEY = { group: '', member: {} };

let engine: EmbeddedEngine;
let backend: Backend;
/** Revisions of the reads that have begun. They never end. */
let begun: number[];

beforeEach(async () => {
  const clock = new ManualClock();
  engine = await openMemoryEngine({ clock });
  begun = [];
  const slow = {
    ...engine,
    synchronous: { ...engine.synchronous, range: () => undefined },
    range: (request: RangeRequest) => {
      begun.push(request.revision ?? 0);
      return new Promise<never>(() => {});
    },
  };
  const tokens = new StoredAuthTokens(engine, clock);
  const options = { name: 'test', clientUrls: () => [], tokens };
  backend = await Backend.open({ engine, clock, ...options });
  backend.tenants.view = () => slow;
});

afterEach(async () => {
  await backend.close();
  await engine.close();
});

test('a long read of the present does not wait for one of an earlier revision', async () => {
  const { path, request } = KVService.Range;
  const range = kvService(backend).find(({ method }) => method.path === path)!;
  const { signal } = new AbortController();
  const call = {
    identity: {},
    queueKey: QUEUE_KEY,
    signal,
    countAnswerBytes: () => {},
  } as unknown as Call;
  for (const revision of [7, 8, 0]) {
    const wanted = encode(request, { key: utf8('a'), rangeEnd: utf8('b'), revision });
    void range.run(decode(request, wanted) as never, call);
  }
  await turn();
  expect(begun).toEqual([7, 0]);
});

test('reads of the Election service wait in the same queue as others', async () => {
  const { path } = ElectionService.Leader;
  const leader = lockAndElectionServices(backend).find(({ method }) => method.path === path)!;
  const { signal } = new AbortController();
  const call = {
    identity: {},
    queueKey: QUEUE_KEY,
    signal,
    countAnswerBytes: () => {},
  } as unknown as Call;
  for (let i = 0; i < 3; i++) void leader.run({ name: utf8('a') } as never, call);
  await turn();
  expect(begun).toEqual([0]);
});

test('each turn of the event loop begins one transaction with many operations', async () => {
  let turns = 0;
  const begunIn: number[] = [];
  backend.tenants.view = () => ({
    ...engine,
    txn: (request: TxnRequest) => {
      begunIn.push(turns);
      return engine.txn(request);
    },
  });
  const { path } = KVService.Txn;
  const txn = kvService(backend).find(({ method }) => method.path === path)!;
  const { signal } = new AbortController();
  const call = {
    identity: {},
    queueKey: QUEUE_KEY,
    signal,
    countBytesUntilEnd: () => true,
  } as unknown as Call;
  const send = (operations: number): unknown => {
    const requestRange = { key: utf8('a') };
    const inner = { success: Array.from({ length: operations / 10 }, () => ({ requestRange })) };
    const success = Array.from({ length: 10 }, () => ({ requestTxn: inner }));
    const wanted = encode(KVService.Txn.request, { success });
    return txn.run(decode(KVService.Txn.request, wanted) as never, call);
  };
  let isOver = false;
  const count = (): void => {
    turns++;
    if (!isOver) setImmediate(count);
  };
  setImmediate(count);
  await Promise.all([1_000, 1_000, 1_000, 100, 100].map(send));
  isOver = true;
  expect(begunIn.slice(0, 2)).toEqual([0, 0]);
  expect(new Set(begunIn).size).toBe(4);
});

test('a transaction with many operations does not wait if its caller has no login', async () => {
  await backend.access.change((state) =>
    users.enable(users.grantRole(users.addUser(state, { name: 'root' }), 'root', 'root')),
  );
  const { path } = KVService.Txn;
  const txn = kvService(backend).find(({ method }) => method.path === path)!;
  const call = {
    identity: {},
    queueKey: QUEUE_KEY,
    countBytesUntilEnd: () => true,
  } as unknown as Call;
  const success = Array.from({ length: 1_000 }, () => ({ requestRange: { key: utf8('a') } }));
  const wanted = encode(KVService.Txn.request, { success });
  const send = (): unknown => txn.run(decode(KVService.Txn.request, wanted) as never, call);
  expect(send).toThrow('user name is empty');
});
