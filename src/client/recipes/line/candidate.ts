/**
 * The record of a candidate in an election. It has a key of its own, because the value of the claim belongs
 * to the user.
 */
import { type Bytes, binaryString, EMPTY } from '../../../base/bytes.ts';
import type { Header, KeyValue } from '../../../kv/model/transaction.ts';
import type { Authority } from '../authority/authority.ts';
import { linePrefix, reservedKey } from '../../../engine/etcd/keys.ts';
import { hasCreateRevision } from './line.ts';

export function candidateKey(
  { namespace }: Pick<Authority, 'namespace'>,
  election: string,
  claim: Bytes,
): Bytes {
  const { length } = linePrefix(namespace, election);
  return reservedKey(namespace, 'candidate', election, binaryString(claim.subarray(length)));
}

/**
 * Returns the claim with the candidate's record as its value. The value is empty for etcd clients, which write no
 * record. The header has the current offset. If the claim is gone, `record` is absent: the offset of the claim is then
 * unknown, and after a restore it is not the current offset.
 */
export async function readCandidate(
  authority: Authority,
  election: string,
  claim: KeyValue,
): Promise<{ readonly record?: KeyValue; readonly header: Header }> {
  const key = candidateKey(authority, election, claim.key);
  const { header, succeeded, results } = await authority.engine.txn({
    compare: [hasCreateRevision(claim.key, claim.createRevision)],
    success: [{ type: 'range', key }],
  });
  if (!succeeded) return { header };
  const [found] = results;
  const value = found?.type === 'range' ? found.kvs[0]?.value : undefined;
  return { record: { ...claim, value: value ?? EMPTY }, header };
}
