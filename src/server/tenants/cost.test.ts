import { describe, expect, test } from 'vitest';
import { utf8 } from '../../base/bytes.ts';
import type { KeyValue, TxnRequest } from '../../model/transaction.ts';
import { costOfRange, costOfResults, costOfTxn } from './cost.ts';

const put = (bytes: number): TxnRequest => ({
  success: [{ type: 'put', key: utf8('k'), value: new Uint8Array(bytes) }],
});

describe('a request', () => {
  test('costs more with more bytes', () => {
    expect(costOfTxn(put(65_536))).toBeGreaterThan(10 * costOfTxn(put(100)));
  });

  test('costs as much as its more expensive branch, including nested transactions', () => {
    const nested: TxnRequest = { failure: [{ type: 'txn', ...put(65_536) }] };
    expect(costOfTxn(nested)).toBeGreaterThan(costOfTxn(put(65_536)));
  });

  test('costs more with more keys and bytes in the result, and with more counted keys', () => {
    const kv = { key: utf8('k'), value: new Uint8Array(4_096) } as KeyValue;
    const some = costOfRange({ kvs: [kv], count: 1 });
    expect(costOfRange({ kvs: [kv, kv], count: 2 })).toBeCloseTo(2 * some);
    expect(costOfRange({ kvs: [], count: 100_000 })).toBeGreaterThan(10);
    const range = { type: 'range', kvs: [kv], count: 1, more: false } as const;
    const inside = { type: 'txn', succeeded: true, results: [range] } as const;
    expect(costOfResults([inside])).toBeCloseTo(some);
    const deletion = { type: 'delete', deleted: 1_000, prevKvs: [] } as const;
    expect(costOfResults([deletion])).toBeGreaterThan(10);
  });

  test('pays for the former values that it returns', () => {
    const kv = { key: utf8('k'), value: new Uint8Array(1_000_000) } as KeyValue;
    expect(costOfResults([{ type: 'put', prevKv: kv }])).toBeGreaterThan(1);
    expect(costOfResults([{ type: 'delete', deleted: 1, prevKvs: [kv] }])).toBeGreaterThan(1);
  });
});
