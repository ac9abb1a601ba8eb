/**
 * Reads the claims of a line. The keys of other locks and any other data may have the same prefix. So of a long range only the
 * keys are read, and then the values of claims.
 */
import type { Bytes } from '../../base/bytes.ts';
import { keyAfter, prefixRange } from '../../model/range.ts';
import type {
  Header,
  KeyValue,
  OperationResult,
  RangeRequest,
  TxnRequest,
  TxnResult,
} from '../../model/transaction.ts';
import { hasClaimForm } from './claim.ts';

/** A range with more keys is read in pages. */
const WHOLE_KEYS_MAX = 64;
const OLDEST_FIRST = { sortTarget: 'create', sortOrder: 'ascend' } as const;
const PAGE_KEYS = 4_096;
/** etcd accepts 128 operations in a transaction. */
const VALUES_READ = 100;

export interface ClaimsRead {
  /** That of the first request, so that a watch from there misses no change. */
  readonly header: Header;
  /** Oldest first. Some may be no claims after all; see `isClaim`. */
  readonly kvs: readonly KeyValue[];
}

/**
 * `txn` sends a request. If a claim is in the result, so is each older one that still exists: no key can appear later with an
 * older create revision.
 */
export async function readClaims(
  txn: (request: TxnRequest) => Promise<TxnResult>,
  prefix: Bytes,
): Promise<ClaimsRead> {
  const read = async (...ranges: readonly RangeRequest[]) => {
    const { header, results } = await txn({
      success: ranges.map((range) => ({ type: 'range', ...range })),
    });
    return { header, kvs: results.flatMap(kvsOf), more: results.some(hasMore) };
  };
  const range = prefixRange(prefix);
  const whole = await read({ ...range, ...OLDEST_FIRST, limit: WHOLE_KEYS_MAX });
  if (!whole.more) return whole;
  const claims: KeyValue[] = [];
  for (let { key } = range, more = true; more; ) {
    const page = await read({ ...range, key, keysOnly: true, limit: PAGE_KEYS });
    const candidates = page.kvs.filter((kv) => hasClaimForm(prefix, kv));
    claims.push(...(await mayHaveLeases(txn, candidates)));
    more = page.more;
    if (more) key = keyAfter(page.kvs.at(-1)!.key);
  }
  const kvs: KeyValue[] = [];
  claims.sort((a, b) => a.createRevision - b.createRevision);
  for (let i = 0; i < claims.length; i += VALUES_READ) {
    const part = await read(...claims.slice(i, i + VALUES_READ).map(({ key }) => ({ key })));
    kvs.push(...part.kvs.filter(({ lease }) => lease !== 0n));
  }
  return { header: whole.header, kvs };
}

/** Leaves out the keys that are known to have no lease. etcd 3.7 shows none with `keysOnly`, so a comparison asks. */
async function mayHaveLeases(
  txn: (request: TxnRequest) => Promise<TxnResult>,
  kvs: readonly KeyValue[],
): Promise<readonly KeyValue[]> {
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
