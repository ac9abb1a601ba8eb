/**
 * Tests that a request that packs millions of objects into a few megabytes is rejected before the
 * objects are allocated.
 */

import { afterEach, beforeEach, describe, expect, test } from 'vitest';
import { eventually } from '../../../../test/support/waiting.ts';
import { utf8 } from '../../../holdfast/src/base/bytes.ts';
import { ManualClock } from '../../../holdfast/src/base/clock.ts';
import type { Kv } from '../../src/kv/contract.ts';
import type { EmbeddedKv } from '../../src/kv/embedded.ts';
import { openMemoryKv } from '../../src/kv/memory/kv.ts';
import { serve } from '../../src/server/serve.ts';
import { KVService, LeaseService } from '../../src/wire/messages/methods.ts';
import { INVALID_ARGUMENT } from '../../src/wire/messages/status.ts';
import { GrpcClient } from '../../src/wire/net/client/grpc-client.ts';
import { refusedCall, refusedJson, ServerFixture } from './server-fixture.ts';

const TOO_MANY = {
  code: INVALID_ARGUMENT,
  message: 'etcdserver: too many operations in txn request',
};

describe('a transaction', () => {
  let fixture: ServerFixture;

  beforeEach(async () => {
    fixture = await ServerFixture.open();
  });

  afterEach(() => fixture[Symbol.asyncDispose]());

  test.each([
    ['empty operations', '{"success":[', '{}', ']}'],
    ['nested lists', '{"success":[{"request_txn":{"success":[', '{}', ']}}]}'],
    ['a list in an unknown field', '{"x":[', '0', ']}'],
    ['deep values in an unknown field', '{"x":[', `${'['.repeat(80)}${']'.repeat(80)}`, ']}'],
  ])('of a million values is refused as JSON: %s', async (_what, before, item, after) => {
    const items = new Array(Math.floor(2e6 / (item.length + 1))).fill(item).join();
    const response = await fixture.json('/v3/kv/txn', `${before}${items}${after}`);
    expect(await response.json()).toMatchObject(TOO_MANY);
  });

  test('of many empty operations is refused over gRPC', async () => {
    const success = new Array(500_000).fill({});
    expect(await refusedCall(fixture.client(), KVService.Txn, { success })).toEqual(TOO_MANY);
  });

  test('control: a transaction at the limit of operations is accepted over gRPC and JSON', async () => {
    const put = (at: string): object => ({
      requestPut: { key: utf8(at), value: utf8('v'), prevKv: true },
    });
    const range = { requestRange: { key: utf8('a'), rangeEnd: utf8('b'), limit: 1, sortOrder: 1 } };
    const compare = { key: utf8('a'), rangeEnd: utf8('b'), target: 1, result: 3, version: 7 };
    const flat = {
      compare: new Array(128).fill(compare),
      success: Array.from({ length: 128 }, (_, i) => put(`k${i}`)),
      failure: new Array(128).fill(range),
    };
    expect(await refusedCall(fixture.client(), KVService.Txn, flat)).toBeUndefined();
    expect(await refusedJson(fixture, '/v3/kv/txn', KVService.Txn, flat)).toBeUndefined();
    const nested = Array.from({ length: 60 }, (_, i) => ({
      requestTxn: { success: Array.from({ length: 60 }, (_, j) => put(`n${i}/${j}`)) },
    }));
    expect(await refusedCall(fixture.client(), KVService.Txn, { success: nested })).toBeUndefined();
  });
});

describe('a transaction of many ranges', () => {
  let memory: EmbeddedKv;
  let fixture: ServerFixture;
  /** Transactions that reached the store. */
  let begun: number;
  /** Those that waited for their turn. */
  let waited: number;

  beforeEach(async () => {
    memory = await openMemoryKv();
    const txn: Kv['txn'] = (request, call) => {
      if (call?.onlyIfCheap) begun++;
      else waited++;
      return memory.txn(request, call);
    };
    fixture = await (await ServerFixture.open({ kv: { ...memory, txn } })).withAccessControl();
    [begun, waited] = [0, 0];
  });

  afterEach(async () => {
    await fixture[Symbol.asyncDispose]();
    await memory.close();
  });

  const range = { requestRange: { key: utf8('a'), rangeEnd: utf8('b') } };
  const ranges = (count: number): object[] => new Array(count).fill(range);

  test('is refused before its ranges are looked at', async () => {
    const success = ranges(100);
    const message = (client: GrpcClient, request: object): Promise<string | undefined> =>
      refusedCall(client, KVService.Txn, request).then((denial) => denial?.message);
    expect(await message(fixture.client(), { success })).toContain('user name is empty');
    expect(await message(await fixture.as('eve'), { success })).toContain('permission denied');
    const ann = await fixture.as('ann');
    expect(await message(ann, { success: ranges(129) })).toContain('too many operations');
    expect(begun).toBe(0);
    expect(await message(ann, { success })).toBeUndefined();
    expect([begun, waited]).toEqual([1, 0]);
  });

  test('that are nested waits for its turn like a long one, even if all are empty', async () => {
    const nested = { requestTxn: { success: ranges(60) } };
    const write = { requestPut: { key: utf8('b') } };
    const request = { success: [write, ...new Array(60).fill(nested)] };
    expect(await refusedCall(await fixture.as('ann'), KVService.Txn, request)).toBeUndefined();
    expect([begun, waited]).toEqual([1, 1]);
  });
});

test('of thousands of small requests on one stream, few are handled in one turn of the event loop', async () => {
  const memory = await openMemoryKv();
  const { id } = await memory.grantLease({ ttlMs: 60_000 });
  const clock = new ManualClock();
  let handled = 0;
  let inThisTurn = 0;
  let most = 0;
  const count = (): void => {
    handled++;
    clock.skip(0.05);
    most = Math.max(most, ++inThisTurn);
  };
  const kv = {
    ...memory,
    keepAlive: (lease: bigint) => {
      count();
      return memory.keepAlive(lease);
    },
    synchronous: {
      ...memory.synchronous,
      keepAlive: (lease: bigint) => {
        count();
        return memory.synchronous.keepAlive(lease);
      },
    },
  };
  let isOver = false;
  const turn = (): void => {
    inThisTurn = 0;
    if (!isOver) setImmediate(turn);
  };
  turn();
  const server = await serve({ kv, clock, listen: { port: 0 } });
  const client = new GrpcClient({ port: server.port });
  try {
    const stream = client.stream(LeaseService.LeaseKeepAlive, {
      listener: { onMessage: () => {}, onEnd: () => {} },
    });
    for (let i = 0; i < 2_000; i++) stream.send({ ID: id });
    await eventually(() => handled === 2_000, 'the renewals over gRPC');
    const body = `{"ID":"${id}"}`.repeat(2_000);
    const url = `${server.url}/v3/lease/keepalive`;
    const answers = await (await fetch(url, { method: 'POST', body })).text();
    expect(answers.trim().split('\n')).toHaveLength(2_000);
    expect(most).toBeLessThanOrEqual(128);
  } finally {
    isOver = true;
    client.destroy();
    await server.close();
    await memory.close();
  }
});
