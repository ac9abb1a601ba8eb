/**
 * Reads lock requests. Other locks and unrelated data can share the same prefix, so for a large
 * range we read the keys first and then fetch values only for the lock requests.
 */

import type { Hold } from 'holdfast/backend';
import { type Bytes, text, utf8 } from 'holdfast/internal';
import { type KeyRange, keyAfter } from '../../kv/range.ts';
import type { Header, KeyValue, RangeRequest, Revision } from '../../kv/transaction.ts';
import { candidateKey, parseLockRequestKey, queueRange } from './keys.ts';
import { type StoredLockRequest, toLockRequest } from './lock-request.ts';
import { describeCandidates, findHolders, findLockRequests } from './queues.ts';
import { ignore, inChunks, isOutdated, read, type Txn } from './store.ts';

/** We read a range in one request if it has up to this many keys, and in pages otherwise. */
const WHOLE_KEYS_MAX = 64;
const PAGE_KEYS = 4_096;

export interface Snapshot {
  readonly header: Header;
  /** The lock requests, oldest first. */
  readonly lockRequests: readonly StoredLockRequest[];
  /** Whether the range was too large for one read, counting keys that aren't lock requests. */
  readonly isLong: boolean;
}

type IsWanted = (name: string) => boolean;

export function readQueue(txn: Txn, name: string): Promise<Snapshot> {
  return readLockRequests(txn, queueRange(name), (other) => other === name);
}

export async function readLockRequests(
  txn: Txn,
  range: KeyRange,
  isWanted: IsWanted,
): Promise<Snapshot> {
  for (;;) {
    const { header, kvs, more } = await read(txn, { ...range, limit: WHOLE_KEYS_MAX });
    const { revision } = header;
    try {
      const all = more ? await readLongRange(txn, { ...range, revision }, isWanted) : kvs;
      const lockRequests = findLockRequests(all).filter(({ name }) => isWanted(name));
      const keys = lockRequests
        .filter(({ isCandidate }) => isCandidate)
        .map(({ key }) => utf8(candidateKey(key)));
      // If the user can only read the queue, return candidates without their descriptions, which is
      // what other etcd clients see.
      const descriptions = await readKeys(txn, keys, revision).catch(ignore('permission-denied'));
      return {
        header,
        lockRequests: describeCandidates(lockRequests, descriptions ?? []),
        isLong: more,
      };
    } catch (error) {
      if (!isOutdated(error)) throw error;
    }
  }
}

/** Finds the lock request behind a hold, even if it's from an older epoch. */
export async function readHolder(txn: Txn, hold: Hold): Promise<StoredLockRequest | undefined> {
  const { header, lockRequests } = await readQueue(txn, hold.name);
  return findHolders(lockRequests).find((lockRequest) => {
    const { token, generation } = toLockRequest(lockRequest, header);
    return token === hold.token && generation === hold.generation;
  });
}

async function readLongRange(
  txn: Txn,
  range: KeyRange & { readonly revision: Revision },
  isWanted: IsWanted,
): Promise<KeyValue[]> {
  const kvs: KeyValue[] = [];
  for await (const page of listPossibleLockRequests(txn, range, isWanted)) {
    const found = await readKeys(
      txn,
      page.map(({ key }) => key),
      range.revision,
    );
    kvs.push(...found.filter(({ lease }) => lease !== 0n));
  }
  return kvs;
}

async function readKeys(txn: Txn, keys: readonly Bytes[], revision: Revision): Promise<KeyValue[]> {
  const kvs: KeyValue[] = [];
  for (const chunk of inChunks(keys))
    kvs.push(...(await read(txn, ...chunk.map((key) => ({ key, revision })))).kvs);
  return kvs;
}

/** Yields pages of keys that might be lock requests, without reading their values. */
async function* listPossibleLockRequests(
  txn: Txn,
  range: RangeRequest,
  isWanted: IsWanted,
): AsyncGenerator<readonly KeyValue[]> {
  for (let { key } = range, more = true; more;) {
    const page = await read(txn, { ...range, key, keysOnly: true, limit: PAGE_KEYS });
    more = page.more;
    if (more) key = keyAfter(page.kvs.at(-1)!.key);
    const named = page.kvs.filter((kv) => {
      const parsed = parseLockRequestKey(text(kv.key));
      return parsed && isWanted(parsed.name);
    });
    yield await mayHaveLeases(txn, named);
  }
}

/**
 * Filters out keys that definitely have no lease. etcd 3.7 doesn't report leases in a `keysOnly`
 * read, so if none appear, we use a comparison to check whether any of the keys has one.
 */
async function mayHaveLeases(txn: Txn, kvs: readonly KeyValue[]): Promise<readonly KeyValue[]> {
  const leased = kvs.filter(({ lease }) => lease !== 0n);
  if (leased.length > 0 || kvs.length === 0) return leased;
  const range = { key: kvs[0]!.key, end: keyAfter(kvs.at(-1)!.key) };
  const { succeeded } = await txn({
    compare: [{ ...range, target: 'lease', result: '=', value: 0n }],
  });
  return succeeded ? [] : kvs;
}
