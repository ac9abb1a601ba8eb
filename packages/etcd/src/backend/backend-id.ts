/**
 * The backend ID, which tells guards which backend issued a fencing token.
 *
 * Tokens from different backends can't be compared. A cluster that a client connects to by
 * mistake could issue higher tokens than the real one and fence off its holders. To prevent that,
 * each cluster has a random ID, every grant includes it, and guards reject grants from any other
 * backend. Copies and backups keep the same ID.
 */

import type { Random } from 'holdfast/backend';
import { text, toHex, utf8 } from 'holdfast/internal';
import type { Kv } from '../kv/contract.ts';
import { BACKEND_ID_KEY } from '../kv/own-keys.ts';
import type { RangeOperation } from '../kv/transaction.ts';
import { read } from './data/store.ts';

const READ: RangeOperation = { type: 'range', key: BACKEND_ID_KEY };

/** Creates the ID if the cluster doesn't have one yet. */
export async function readOrCreateBackendId({
  kv,
  random,
}: {
  readonly kv: Kv;
  readonly random: Random;
}): Promise<string> {
  const [existing] = (await read((request) => kv.txn(request), READ)).kvs;
  if (existing) return text(existing.value);
  const name = toHex(random.bytes(8));
  const { succeeded, results } = await kv.txn({
    compare: [{ key: BACKEND_ID_KEY, target: 'create', result: '=', value: 0 }],
    success: [{ type: 'put', key: BACKEND_ID_KEY, value: utf8(name) }],
    failure: [READ],
  });
  const [first] = results;
  const stored = !succeeded && first?.type === 'range' ? first.kvs[0] : undefined;
  return stored ? text(stored.value) : name;
}

export async function writeBackendId(kv: Kv, name: string): Promise<void> {
  await kv.txn({ success: [{ type: 'put', key: BACKEND_ID_KEY, value: utf8(name) }] });
}
