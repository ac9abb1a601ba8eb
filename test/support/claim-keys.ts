/** Finds what the etcd engine has stored for a grant. */

import { readHolder } from '../../packages/etcd/src/engine/data/read-claims.ts';
import type { Kv } from '../../packages/etcd/src/kv/contract.ts';
import type { KeyValue } from '../../packages/etcd/src/kv/model/transaction.ts';
import type { Grant } from '../../packages/holdfast/src/client/grant.ts';

export async function storedClaim(
  kv: Kv,
  { claim }: Grant,
): Promise<Pick<KeyValue, 'key' | 'lease'> & { readonly token: number }> {
  const { key, lease } = (await readHolder((request) => kv.txn(request), claim.holds[0]!))!.kv;
  return { key, lease, token: claim.token };
}
