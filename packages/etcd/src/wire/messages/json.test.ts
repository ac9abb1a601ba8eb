import { describe, expect, test } from 'vitest';
import { text, utf8 } from '../../../../holdfast/src/base/bytes.ts';
import { HoldfastError } from '../../../../holdfast/src/model/errors.ts';
import { Event } from './gen/kv.ts';
import {
  AuthUserGetRequest,
  HashResponse,
  LeaseGrantResponse,
  LeaseRevokeRequest,
  PutRequest,
  RangeRequest,
  RangeResponse,
  TxnRequest,
  TxnResponse,
} from './gen/rpc.ts';
import { errorJson, fromJson, streamErrorJson, toJson } from './json.ts';
import { JsonObjectSplitter, parseJson } from './json-text.ts';

function refused(work: () => unknown): boolean {
  try {
    work();
  } catch (error) {
    return HoldfastError.is(error, 'invalid-argument');
  }
  return false;
}

describe('JSON of the gateway', () => {
  test('omits zero values, and writes 64-bit numbers as strings, 32-bit ones as numbers', () => {
    const header = { clusterId: 2n ** 64n - 1n, memberId: 0n, revision: 5 };
    expect(toJson(RangeResponse, { header, more: false, kvs: [] })).toBe(
      '{"header":{"cluster_id":"18446744073709551615","revision":"5"}}',
    );
    expect(toJson(HashResponse, { hash: 7 })).toBe('{"hash":7}');
    expect(toJson(Event, { type: 0 })).toBe('{}');
    expect(toJson(Event, { type: 1, kv: { key: utf8('a') } })).toBe(
      '{"type":"DELETE","kv":{"key":"YQ=="}}',
    );
    expect(toJson(TxnResponse, { succeeded: true })).toBe('{"succeeded":true}');
  });

  test('writes the field names of etcd', () => {
    expect(toJson(LeaseGrantResponse, { ID: 7_587_862_094_923_467_537n, TTL: 9 })).toBe(
      '{"ID":"7587862094923467537","TTL":"9"}',
    );
  });

  test('accepts both spellings of a field, and ignores unknown fields', () => {
    const input = '{"range_end":"Yg==","minModRevision":3,"x":[{"y":null}],"__proto__":{"a":1}}';
    const range = fromJson(RangeRequest, input);
    expect([text(range.rangeEnd), range.minModRevision]).toEqual(['b', 3]);
    expect(Object.getPrototypeOf(range)).toBe(Object.prototype);
  });

  test('reads a lease id as a number without rounding it', () => {
    const { ID } = fromJson(LeaseRevokeRequest, '{"ID":7587862094923467537}');
    expect(ID).toBe(7_587_862_094_923_467_537n);
    expect(fromJson(LeaseRevokeRequest, '{"ID":"12"}').ID).toBe(12n);
    expect(fromJson(LeaseRevokeRequest, '{"ID":1e3}').ID).toBe(1_000n);
  });

  test('reads enums by name and by number, bytes in both alphabets, null as absent', () => {
    expect(fromJson(RangeRequest, '{"sort_order":"DESCEND"}').sortOrder).toBe(2);
    expect(fromJson(RangeRequest, '{"sort_order":2,"key":null}').sortOrder).toBe(2);
    for (const key of ['_-8', '/+8=', '_-8=']) {
      expect(fromJson(PutRequest, `{"key":"${key}"}`).key).toEqual(Uint8Array.of(255, 239));
    }
    expect(fromJson(PutRequest, '').key).toHaveLength(0);
  });

  test('reads a transaction as clients of the gateway write it', () => {
    const txn = fromJson(
      TxnRequest,
      '{"compare":[{"target":"CREATE","key":"YQ==","create_revision":"0"}],' +
        '"success":[{"requestPut":{"key":"YQ==","value":"Yg==","lease":"5"}}],' +
        '"failure":[{"request_txn":{}}]}',
    );
    expect(txn.compare[0]).toMatchObject({ target: 1, createRevision: 0, version: undefined });
    expect(txn.success[0]!.requestPut!.lease).toBe(5n);
    expect(txn.failure[0]!.requestTxn).toBeDefined();
  });

  test.each([
    ['{"key":1}'],
    ['{"key":"?"}'],
    ['{"key":"a"}'],
    ['{"limit":"x"}'],
    ['{"limit":1.5}'],
    ['{"limit":true}'],
    ['{"limit":["1"]}'],
    ['{"limit":"-9223372036854775809"}'],
    ['{"sort_order":2147483648}'],
    ['{"serializable":fals}'],
    ['{"limit":"9223372036854775808"}'],
    ['{"limit":1e400}'],
    ['{"sort_order":"UP"}'],
    ['{"sort_order":"toString"}'],
    ['{"serializable":"true"}'],
    ['[]'],
    ['{"limit":1'],
    ['{"limit":1}x'],
    ['{limit:1}'],
    ['{"limit":01}'],
    ['nul'],
    [`${'{"a":'.repeat(200)}1${'}'.repeat(200)}`],
    ['{"key":"\u0001"}'],
    ['{"key":"\\u12"}'],
  ])('refuses %s', (input) => {
    expect(refused(() => fromJson(RangeRequest, input))).toBe(true);
  });

  test('reads true and false', () => {
    const range = fromJson(RangeRequest, '{"keys_only":false,"count_only":true}');
    expect([range.keysOnly, range.countOnly]).toEqual([false, true]);
  });

  test('reads the smallest and largest 64-bit numbers, and clamps revisions to safe integers', () => {
    for (const ID of [-(2n ** 63n), 2n ** 63n - 1n]) {
      expect(fromJson(LeaseRevokeRequest, `{"ID":${ID}}`).ID).toBe(ID);
      const { revision } = fromJson(RangeRequest, `{"revision":${ID}}`);
      expect(revision).toBe(Math.sign(Number(ID)) * Number.MAX_SAFE_INTEGER);
    }
  });

  test('names the field that has a wrong type', () => {
    expect(() => fromJson(TxnRequest, '{"success":{}}')).toThrow('.success: expected a list');
    expect(() => fromJson(AuthUserGetRequest, '{"name":1}')).toThrow('.name: expected a string');
  });

  test('reads escapes like JSON.parse, but replaces lone surrogates', () => {
    for (const text of ['\\n', '\\\\', '\\"', 'a\\/b', '\\u00e9\\ud83d\\ude00', 'é\\\\\\"x']) {
      expect(parseJson(` ["${text}" ,\n "b"] `)).toEqual([JSON.parse(`"${text}"`), 'b']);
    }
    for (const text of ['"a\\"', '"\\', '"\\x"', '"\\n\n"'])
      expect(refused(() => parseJson(text))).toBe(true);
    expect(fromJson(AuthUserGetRequest, '{"name":"a\\ud800"}').name).toBe('a\ufffd');
  });

  test('limits the number of values, nested ones included', () => {
    expect(parseJson('{"a":[1,{"b":2}]}', 5)).toBeInstanceOf(Map);
    expect(() => parseJson('{"a":[1,{"b":2}]}', 4)).toThrow('more than 4 fields');
  });

  test('refuses long names, which would make its maps slow', () => {
    expect(() => parseJson(`{"${'a'.repeat(1_025)}":1}`)).toThrow('a name is too long');
  });

  test('refuses two members of a oneof', () => {
    const input = '{"success":[{"request_put":{},"requestRange":{}}]}';
    expect(refused(() => fromJson(TxnRequest, input))).toBe(true);
  });

  test('writes errors in a form for old and new clients', () => {
    expect(errorJson({ code: 5, message: 'm' })).toBe('{"error":"m","code":5,"message":"m"}');
    const stream = JSON.parse(streamErrorJson({ code: 14, message: 'm' }, 'Service Unavailable'));
    expect(stream.error).toMatchObject({ grpc_code: 14, http_code: 503, message: 'm' });
  });

  test('splits a body into its objects, and refuses one that is too long', () => {
    const objects = new JsonObjectSplitter(40);
    expect([...objects.feed(utf8('{"a":"}"} {"b'))]).toEqual(['{"a":"}"}']);
    expect([...objects.feed(utf8('":"\\"{"}\n'))]).toEqual(['{"b":"\\"{"}']);
    objects.end();
    expect(() => [...objects.feed(utf8(`{"a":"${'x'.repeat(40)}"}`))]).toThrow(
      'more than 40 bytes',
    );
    expect(refused(() => [...new JsonObjectSplitter(40).feed(utf8('1'))])).toBe(true);
  });

  test('accepts an object of exactly the longest length', () => {
    expect([...new JsonObjectSplitter(7).feed(utf8('{"a":1}'))]).toEqual(['{"a":1}']);
    expect(() => [...new JsonObjectSplitter(6).feed(utf8('{"a":1}'))]).toThrow('more than 6');
  });

  test('refuses a body that is not UTF-8, or that ends within an object', () => {
    const latin1 = Buffer.from('{"name":"\u00e9"}', 'latin1');
    expect(refused(() => [...new JsonObjectSplitter(40).feed(latin1)])).toBe(true);
    const objects = new JsonObjectSplitter(40);
    expect([...objects.feed(utf8('{"a":{}'))]).toEqual([]);
    expect(refused(() => objects.end())).toBe(true);
  });
});
