/**
 * Copies all data from one store to another. Every lock's queue keeps its order, and fencing tokens
 * issued after the copy are higher than all earlier ones.
 *
 * We first raise the target's epoch number and tokens above the source's. Then we write the keys in
 * creation order, which is also queue order. Leases keep their IDs and restart with their full TTL,
 * but versions and revisions aren't preserved. A grant from the source isn't valid on the target,
 * although its lock request keeps its place in the queue.
 *
 * `copy` fails if the source changes while it's running. A failed copy leaves partial data in the
 * target, so empty the target before retrying.
 */

import { HoldfastError } from 'holdfast';
import { invalidArgument } from 'holdfast/backend';
import { type Bytes, compareBytes } from 'holdfast/internal';
import { IdMap } from '../base/id-map.ts';
import type { Kv } from './contract.ts';
import { BACKEND_ID_KEY, EPOCH_KEY } from './model/own-keys.ts';
import { keyAfter } from './model/range.ts';
import { tokenAt } from './model/token.ts';
import type { Header, KeyValue, LeaseId, Operation, Revision } from './model/transaction.ts';

export interface CopyOptions {
  /** Allow a target that has keys already. Those with the same name are overwritten. */
  readonly intoNonEmpty?: boolean | undefined;
  readonly signal?: AbortSignal | undefined;
}

export interface Copied {
  readonly keys: number;
  readonly leases: number;
  /** Revision and epoch number of the source. */
  readonly source: Header;
  /** Revision and epoch number of the target after the copy. That number is above that of the source. */
  readonly target: Header;
}

const PAGE = 500;
/** A server in front of etcd needs two of the 128 operations of a transaction itself. */
const PUTS_MAX = 126;
const ZERO: Bytes = Uint8Array.of(0);

export async function copy(from: Kv, to: Kv, options: CopyOptions = {}): Promise<Copied> {
  const { signal } = options;
  const call = { signal };
  await from.checkCopy?.(call);
  const before = await to.range({ key: ZERO, end: ZERO, limit: 3, keysOnly: true }, call);
  if (before.kvs.some(isUserData) && !options.intoNonEmpty) {
    const message = `The target already contains ${before.count} keys. Copy into an empty store, or set intoNonEmpty.`;
    throw invalidArgument(message);
  }
  const { header: source } = await from.status(call);
  // The users of a tenant may not raise the epoch number. An administrator can do it before the copy.
  const above = tokenAt(source, source.revision);
  if (
    before.header.epochNumber <= source.epochNumber ||
    tokenAt(before.header, before.header.revision) < above
  ) {
    await to.raiseEpoch(source.epochNumber + 1, { signal, above });
  }

  const kvs = await readAll(from, source.revision, signal);
  const leases = await copyLeases(from, to, kvs, signal);
  let keys = 0;
  for (const creation of groupByCreation(kvs)) {
    for (const part of splitByLimits(creation, to.capabilities)) {
      await to.txn({ success: part.map((kv) => toPut(kv, leases)) }, call);
      keys += part.length;
    }
  }
  await ensureUnchanged(from, source, signal);
  const { header: target } = await to.status(call);
  return { source, target, keys, leases: leases.size };
}

/** Excludes the key of the epoch number, which belongs to the store and not to its data. */
function isContent({ key }: KeyValue): boolean {
  return compareBytes(key, EPOCH_KEY) !== 0;
}

/** Also excludes the backend ID, which the first client writes to an empty store. */
function isUserData(kv: KeyValue): boolean {
  return isContent(kv) && compareBytes(kv.key, BACKEND_ID_KEY) !== 0;
}

/** All keys at one revision. */
async function readAll(
  kv: Kv,
  revision: Revision,
  signal: AbortSignal | undefined,
): Promise<KeyValue[]> {
  const kvs: KeyValue[] = [];
  for (let key: Bytes | undefined = ZERO; key; ) {
    const page = await kv.range({ key, end: ZERO, revision, limit: PAGE }, { signal });
    for (const kv of page.kvs) if (isContent(kv)) kvs.push(kv);
    const last: KeyValue | undefined = page.kvs[page.kvs.length - 1];
    key = page.more && last ? keyAfter(last.key) : undefined;
  }
  return kvs;
}

/** Skips leases that expire or are revoked during the copy. */
async function copyLeases(
  from: Kv,
  to: Kv,
  kvs: readonly KeyValue[],
  signal: AbortSignal | undefined,
): Promise<IdMap<LeaseId, true>> {
  const ids = new IdMap<LeaseId, LeaseId>();
  for (const id of await (from.operator?.leases() ?? [])) ids.set(id, id);
  for (const { lease } of kvs) if (lease !== 0n) ids.set(lease, lease);
  const copied = new IdMap<LeaseId, true>();
  for (const id of ids.values()) {
    try {
      const { grantedTtlMs, remainingTtlMs } = await from.leaseInfo(id, { signal });
      // A restored store reports a TTL of 0 for its leases, which cannot be renewed.
      await to.grantLease({ id, ttlMs: Math.max(grantedTtlMs, remainingTtlMs) }, { signal });
      copied.set(id, true);
    } catch (error) {
      if (!HoldfastError.is(error, 'lease-not-found')) throw error;
    }
  }
  return copied;
}

/** Groups keys by their create revision, oldest first. */
function* groupByCreation(kvs: readonly KeyValue[]): Iterable<readonly KeyValue[]> {
  const sorted = [...kvs].sort((a, b) => a.createRevision - b.createRevision);
  for (let i = 0; i < sorted.length; ) {
    const first = sorted[i]!;
    const start = i;
    while (sorted[i]?.createRevision === first.createRevision) i++;
    yield sorted.slice(start, i);
  }
}

/** Splits keys that were created together into transactions that the target accepts. */
function* splitByLimits(
  kvs: readonly KeyValue[],
  limits: { readonly operationsMax: number; readonly requestBytesMax: number },
): Iterable<readonly KeyValue[]> {
  let part: KeyValue[] = [];
  let bytes = 0;
  for (const kv of kvs) {
    const size = kv.key.length + kv.value.length;
    const full =
      part.length >= Math.min(limits.operationsMax, PUTS_MAX) ||
      bytes + size > limits.requestBytesMax;
    if (part.length > 0 && full) {
      yield part;
      part = [];
      bytes = 0;
    }
    part.push(kv);
    bytes += size;
  }
  if (part.length > 0) yield part;
}

/**
 * Throws if the key's lease is already gone, because a key copied without its lease would never
 * expire.
 */
function toPut(kv: KeyValue, leases: IdMap<LeaseId, true>): Operation {
  const { key, value, lease } = kv;
  if (lease === 0n) return { type: 'put', key, value };
  if (!leases.has(lease)) throw sourceChanged('a lease expired or was revoked');
  return { type: 'put', key, value, lease };
}

async function ensureUnchanged(
  from: Kv,
  source: Header,
  signal: AbortSignal | undefined,
): Promise<void> {
  const { header } = await from.status({ signal });
  if (header.revision === source.revision && header.epochNumber === source.epochNumber) return;
  throw sourceChanged(`it went from revision ${source.revision} to ${header.revision}`);
}

function sourceChanged(what: string): HoldfastError {
  return new HoldfastError(
    'conflict',
    `The source changed during the copy (${what}). Stop its clients, empty the target, and try again.`,
    { outcome: 'unknown' },
  );
}
