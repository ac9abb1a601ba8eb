/**
 * The backend ID, which tells guards which backend issued a fencing token.
 *
 * Tokens from different backends can't be compared. A store created by mistake, for example in the
 * wrong directory, would issue higher tokens than the real store and fence off its holders. To
 * prevent that, each store has a random ID, every grant includes it, and guards reject grants from
 * any other backend. Copies and backups keep the same ID.
 */

import type { Random } from 'holdfast/backend';
import { text, toHex, utf8 } from 'holdfast/internal';
import type { Kv } from './contract.ts';
import { BACKEND_ID_KEY } from './model/own-keys.ts';
import type { RangeOperation } from './model/transaction.ts';

const READ: RangeOperation = { type: 'range', key: BACKEND_ID_KEY };

/** Creates the name if the store has none. */
export async function readOrCreateBackendId({
  kv,
  random,
}: {
  readonly kv: Kv;
  readonly random: Random;
}): Promise<string> {
  const known = await kv.backendId?.();
  if (known) return known;
  const { kvs } = await kv.range(READ);
  if (kvs[0]) return text(kvs[0].value);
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
