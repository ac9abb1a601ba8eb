/**
 * Reads the claims of a line. The keys of other locks and any other data may have the same prefix. So a long range is
 * first read without values, and then only the values of claims are fetched.
 */
import type { Bytes } from '../../base/bytes.ts';
import { keyAfter, prefixRange } from '../../kv/model/range.ts';
import type {
  Header,
  KeyValue,
  OperationResult,
  RangeRequest,
  TxnRequest,
  TxnResult,
} from '../../kv/model/transaction.ts';
import { hasClaimForm, isClaim } from './claim.ts';

/** A range with more keys is read in pages. */
const WHOLE_KEYS_MAX = 64;
const OLDEST_FIRST = { sortTarget: 'create', sortOrder: 'ascend' } as const;
const PAGE_KEYS = 4_096;
/** etcd accepts 128 operations in a transaction. */
const VALUES_READ = 100;

type Txn = (request: TxnRequest) => Promise<TxnResult>;

export interface ClaimsRead {
  /** The header of the first request, so that a watch from its revision misses no change. */
  readonly header: Header;
  /** Oldest first. May include keys that are not claims; see `isClaim`. */
  readonly kvs: readonly KeyValue[];
}

/**
 * `txn` sends a request. If a claim is in the result, so is each older one that still exists: no key can appear later with an
 * older create revision.
 */
export async function readClaims(txn: Txn, prefix: Bytes): Promise<ClaimsRead> {
  const whole = await read(txn, { ...prefixRange(prefix), ...OLDEST_FIRST, limit: WHOLE_KEYS_MAX });
  if (!whole.more) return whole;
  const claims: KeyValue[] = [];
  for await (const page of candidatePages(txn, prefix)) claims.push(...page);
  const kvs: KeyValue[] = [];
  claims.sort((a, b) => a.createRevision - b.createRevision);
  for (let i = 0; i < claims.length; i += VALUES_READ) {
    const listed = claims.slice(i, i + VALUES_READ);
    const part = await read(txn, ...listed.map(({ key }) => ({ key })));
    // A key may belong to a newer claim by now, which has another place in the line.
    const revisions = new Set(listed.map(({ createRevision }) => createRevision));
    kvs.push(...part.kvs.filter((kv) => kv.lease !== 0n && revisions.has(kv.createRevision)));
  }
  return { header: whole.header, kvs };
}

/**
 * Reads one claim, and whether it waits for an older one. Keeps at most one page of keys and one other value in memory.
 */
export async function readOneClaim(
  txn: Txn,
  prefix: Bytes,
  key: Bytes,
): Promise<{
  readonly header: Header;
  readonly kv: KeyValue | undefined;
  readonly isWaiting: boolean;
}> {
  const oldest = { ...prefixRange(prefix), ...OLDEST_FIRST, keysOnly: true, limit: 1 };
  const { header, kvs } = await read(txn, { key }, oldest);
  const [kv, first] = kvs;
  if (!kv || !first || !isClaim(prefix, kv)) return { header, kv: undefined, isWaiting: false };
  if (first.createRevision === kv.createRevision) return { header, kv, isWaiting: false };
  for await (const page of candidatePages(txn, prefix)) {
    for (const other of page) {
      if (other.createRevision >= kv.createRevision) continue;
      const [found] = (await read(txn, { key: other.key })).kvs;
      const isOlder = found?.createRevision === other.createRevision && isClaim(prefix, found);
      if (isOlder) return { header, kv, isWaiting: true };
    }
  }
  // The claim may have left the line before the older ones did.
  const [again] = (await read(txn, { key })).kvs;
  const remains = again?.createRevision === kv.createRevision;
  return { header, kv: remains ? again : undefined, isWaiting: false };
}

async function read(txn: Txn, ...ranges: readonly RangeRequest[]) {
  const { header, results } = await txn({
    success: ranges.map((range) => ({ type: 'range', ...range })),
  });
  return { header, kvs: results.flatMap(kvsOf), more: results.some(hasMore) };
}

/** Yields the keys that may be claims, without their values. */
async function* candidatePages(txn: Txn, prefix: Bytes): AsyncGenerator<readonly KeyValue[]> {
  const range = prefixRange(prefix);
  for (let { key } = range, more = true; more; ) {
    const page = await read(txn, { ...range, key, keysOnly: true, limit: PAGE_KEYS });
    more = page.more;
    if (more) key = keyAfter(page.kvs.at(-1)!.key);
    yield await mayHaveLeases(
      txn,
      page.kvs.filter((kv) => hasClaimForm(prefix, kv)),
    );
  }
}

/**
 * Leaves out the keys that are known to have no lease. etcd 3.7 omits leases with `keysOnly`, so a comparison checks
 * whether any key has a lease.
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

function kvsOf(result: OperationResult): readonly KeyValue[] {
  return result.type === 'range' ? result.kvs : [];
}

function hasMore(result: OperationResult): boolean {
  return result.type === 'range' && result.more;
}
