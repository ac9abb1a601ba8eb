import { expect, test } from 'vitest';
import { utf8 } from '../../../../holdfast/src/base/bytes.ts';
import { decode, encode } from './codec.ts';
import { Compare, PutRequest, RangeResponse, TxnRequest, WatchCreateRequest } from './gen/rpc.ts';

test('decodes an encoded put, with zero values for missing fields', () => {
  const put = decode(PutRequest, encode(PutRequest, { key: utf8('a'), lease: 2n ** 62n + 3n }));
  expect(put).toEqual({
    key: utf8('a'),
    value: new Uint8Array(0),
    lease: 2n ** 62n + 3n,
    prevKv: false,
    ignoreValue: false,
    ignoreLease: false,
  });
});

test('a member of a oneof with a zero value differs from an absent one', () => {
  const sent = decode(Compare, encode(Compare, { version: 0 }));
  expect(sent.version).toBe(0);
  expect(sent.lease).toBeUndefined();
  expect(decode(Compare, encode(Compare, {})).version).toBeUndefined();
});

test('decodes nested messages and lists in order', () => {
  const message = {
    compare: [{ key: utf8('k'), rangeEnd: utf8('l'), lease: -1n }],
    success: [
      { requestTxn: { failure: [{ requestPut: { key: new Uint8Array(300).fill(7) } }] } },
      {},
    ],
  };
  const back = decode(TxnRequest, encode(TxnRequest, message));
  expect(back.compare[0]!.lease).toBe(-1n);
  expect(back.success).toHaveLength(2);
  expect(back.success[0]!.requestTxn!.failure[0]!.requestPut!.key).toHaveLength(300);
});

test('encodes a message that is larger than the slab', () => {
  const kvs = Array.from({ length: 3_000 }, (_, i) => ({ key: utf8(`key/${i}`), modRevision: i }));
  const back = decode(RangeResponse, encode(RangeResponse, { kvs, count: 2 ** 40 }));
  expect(back.kvs.map((kv) => kv.modRevision)).toEqual(kvs.map((kv) => kv.modRevision));
  expect(back.count).toBe(2 ** 40);
});

test('the limit on fields counts nested messages and the elements of packed lists', () => {
  const txn = encode(TxnRequest, { success: [{ requestPut: { key: utf8('a') } }, {}] });
  expect(decode(TxnRequest, txn, 4).success).toHaveLength(2);
  expect(() => decode(TxnRequest, txn, 3)).toThrow('more than 3 fields');
  const watch = encode(WatchCreateRequest, { filters: [1, 1, 1] });
  expect(decode(WatchCreateRequest, watch, 4).filters).toHaveLength(3);
  expect(() => decode(WatchCreateRequest, watch, 3)).toThrow('more than 3 fields');
});
