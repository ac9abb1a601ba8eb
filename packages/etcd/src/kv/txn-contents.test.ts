/** Tests the helpers that inspect transactions. */

import { expect, test } from 'vitest';
import { utf8 } from '../../../holdfast/src/base/bytes.ts';
import type { Operation, TxnRequest } from './transaction.ts';
import { countBytes, countLongestPath, flattenTxn, mayWrite } from './txn-contents.ts';

const read: Operation = { type: 'range', key: utf8('read'), end: utf8('rest') };
const remove: Operation = { type: 'delete', key: utf8('del') };
const put: Operation = { type: 'put', key: utf8('put'), value: utf8('1') };
const compare = [{ key: utf8('cmp'), target: 'value', result: '=', value: utf8('12') }] as const;

test('flattenTxn includes both branches and all nested transactions', () => {
  const inner: Operation = { type: 'txn', compare, success: [remove], failure: [put, read] };
  const request: TxnRequest = { compare, success: [read, inner], failure: [remove] };
  expect(flattenTxn(request)).toEqual({
    compare: [...compare, ...compare],
    operations: [read, remove, put, read, remove],
  });
  expect(countLongestPath(request)).toBe(4);
  expect(countBytes(request)).toBe(2 * 5 + 2 * 8 + 2 * 3 + 4);
  expect([request, { failure: [remove] }, { failure: [read] }].map(mayWrite)).toEqual([
    true,
    true,
    false,
  ]);
});
