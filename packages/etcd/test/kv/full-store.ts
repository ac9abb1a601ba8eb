/** Simulates how etcd behaves when it runs out of space. */

import { text } from '../../../holdfast/src/base/bytes.ts';
import { HoldfastError } from '../../../holdfast/src/model/errors.ts';
import type { Kv } from '../../src/kv/contract.ts';
import { flattenTxn } from '../../src/kv/txn-contents.ts';

/**
 * Makes the store fill up on the next write to a key that contains `part`. That write is applied,
 * but if it includes a put, it still fails with `no-space`, and so do all later puts. Returns a
 * function that frees the space again.
 */
export function fillAtNextWrite(kv: Kv, part: string): () => void {
  const txn = kv.txn.bind(kv);
  let isFull = false;
  kv.txn = async (request, options) => {
    const { operations } = flattenTxn(request);
    const mayPut = operations.some(({ type }) => type === 'put');
    if (!isFull || !mayPut) {
      const result = await txn(request, options);
      isFull ||= operations.some(({ type, key }) => type !== 'range' && text(key).includes(part));
      if (!isFull || !mayPut) return result;
    }
    throw new HoldfastError('no-space', 'the store is full', { outcome: 'unknown' });
  };
  return () => {
    kv.txn = txn;
  };
}
