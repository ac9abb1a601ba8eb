/** Finds what the etcd backend has stored for a grant. */

import type { Grant } from '../../holdfast/src/client/grant.ts';
import { readHolder } from '../src/backend/data/read-lock-requests.ts';
import type { Kv } from '../src/kv/contract.ts';
import type { KeyValue } from '../src/kv/model/transaction.ts';

export async function storedLockRequest(
  kv: Kv,
  { lockRequest }: Grant,
): Promise<Pick<KeyValue, 'key' | 'lease'> & { readonly token: number }> {
  const { key, lease } = (await readHolder((request) => kv.txn(request), lockRequest.holds[0]!))!
    .kv;
  return { key, lease, token: lockRequest.token };
}
