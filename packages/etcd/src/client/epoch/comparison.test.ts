/** Tests epoch-checked transactions on the fake etcd. */

import { describe, expect, onTestFinished, test } from 'vitest';
import { utf8 } from '../../../../holdfast/src/base/bytes.ts';
import { createFakeKv } from '../../../test/kv/fake-kv.ts';
import { readKeys } from '../../../test/kv/helpers.ts';
import { EPOCH_KEY } from '../../kv/own-keys.ts';
import type { Compare, Operation, TxnRequest } from '../../kv/transaction.ts';
import { compareEpoch } from './comparison.ts';

const OPERATIONS_MAX = 8;
const key = utf8('k');
const versionIs = (value: number): Compare => ({ key, target: 'version', result: '=', value });

describe.each([
  { name: 'short', comparisons: 1 },
  { name: 'close to the limit', comparisons: OPERATIONS_MAX - 1 },
])('a transaction with an epoch check that is $name', ({ comparisons }) => {
  const read: Operation = { type: 'range', key };
  const request = (version: number): TxnRequest => ({
    compare: Array.from({ length: comparisons }, () => versionIs(version)),
    success: [{ type: 'put', key }],
    failure: [read, read],
  });

  /** Runs a transaction with an epoch check. Returns its response and how many keys it wrote. */
  async function run(txn: TxnRequest, knownNumber: string) {
    const kv = createFakeKv({ operationsMax: OPERATIONS_MAX });
    onTestFinished(() => kv.close());
    await kv.txn({ success: [{ type: 'put', key: EPOCH_KEY, value: utf8('2') }] });
    const epochNumber: Compare = {
      key: EPOCH_KEY,
      target: 'value',
      result: '=',
      value: utf8(knownNumber),
    };
    const guarded = compareEpoch(txn, epochNumber, OPERATIONS_MAX);
    const response = guarded.unwrap(await kv.txn(guarded.request));
    return { response, written: (await readKeys(kv, { key })).length };
  }

  test("returns the original transaction's results if the epoch number hasn't changed", async () => {
    expect(await run(request(0), '2')).toMatchObject({
      response: { header: { revision: 3 }, succeeded: true, results: [{ type: 'put' }] },
      written: 1,
    });
    expect(await run(request(1), '2')).toMatchObject({
      response: { succeeded: false, results: [{ type: 'range' }, { type: 'range' }] },
      written: 0,
    });
  });

  test('runs neither branch after the epoch number was raised, and returns the new number', async () => {
    for (const version of [0, 1]) {
      const writing: TxnRequest = { ...request(version), failure: [{ type: 'put', key }] };
      const raised = { response: { raisedEpoch: { value: utf8('2') } }, written: 0 };
      expect(await run(writing, '1')).toMatchObject(raised);
    }
  });
});
