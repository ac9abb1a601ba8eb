/** Implements the backend contract's reads and streams that don't need a session. */
import { isUtf8 } from 'node:buffer';
import type { LockRequest, StoredRecord } from 'holdfast';
import type { Queue } from 'holdfast/backend';
import {
  compareText,
  type Page,
  type PrefixQuery,
  type Query,
  type RecordUpdate,
} from 'holdfast/backend';
import { text, utf8 } from 'holdfast/internal';
import { type KeyRange, keyAfter, prefixRange } from '../../kv/range.ts';
import { tokenAt } from '../../kv/token.ts';
import type { Header, KeyValue } from '../../kv/transaction.ts';
import { isInternalKey, parseLockRequestKey, parseSessionId, queueRange } from './keys.ts';
import { parseLockRequest } from './lock-request.ts';
import { toQueues } from './queues.ts';
import { readLockRequests, readQueue } from './read-lock-requests.ts';
import { ignore, inChunks, read, type Store, type Txn } from './store.ts';

const PAGE_KEYS_MAX = 1_000;

export async function readQueues(
  store: Store,
  query: Query,
  signal?: AbortSignal,
): Promise<Page<Queue>> {
  const txn = store.reader(signal);
  if ('prefix' in query) {
    // etcd's key order differs from name order (`a-b/…` sorts before `a/…`), so we can't let etcd
    // do the paging.
    const isWanted = (name: string): boolean =>
      name.startsWith(query.prefix) && compareText(name, query.after ?? '') > 0;
    const { header, lockRequests } = await readLockRequests(txn, rangeOf(query), isWanted);
    return toPage(header, toQueues(lockRequests, header), query.limit);
  }
  const snapshots = await Promise.all(query.exactly.map((name) => readQueue(txn, name)));
  const { header } = snapshots[0] ?? (await read(txn));
  const queues = snapshots.flatMap(({ lockRequests }) => toQueues(lockRequests, header));
  return toPage(header, await addTtls(store, queues, signal));
}

export async function readRecords(
  store: Store,
  query: Query,
  signal?: AbortSignal,
): Promise<Page<StoredRecord>> {
  const txn = store.reader(signal);
  if ('prefix' in query) {
    const { header, records } = await listRecords(txn, rangeOf(query), query.limit + 1);
    return toPage(header, records, query.limit);
  }
  const { header, kvs } = await read(txn, ...query.exactly.map((key) => ({ key: utf8(key) })));
  return toPage(header, toRecords(kvs, header));
}

export async function* followHolders(
  store: Store,
  name: string,
  signal: AbortSignal,
): AsyncGenerator<readonly LockRequest[]> {
  const txn = store.reader(signal);
  let last = await readQueue(txn, name);
  const holders = (): readonly LockRequest[] =>
    toQueues(last.lockRequests, last.header)[0]?.holders ?? [];
  const isNews = ({ key, modRevision }: KeyValue): boolean =>
    modRevision > last.header.revision && parseLockRequestKey(text(key))?.name === name;
  yield holders();
  const request = { ...queueRange(name), startRevision: last.header.revision + 1 };
  for await (const { events } of store.watch(request, last.header.epochNumber, signal)) {
    if (!events.some(({ kv }) => isNews(kv))) continue;
    last = await readQueue(txn, name);
    yield holders();
  }
}

export async function* followRecords(
  store: Store,
  prefix: string,
  signal: AbortSignal,
): AsyncGenerator<RecordUpdate> {
  const range = prefixRange(utf8(prefix));
  const { header, records: all } = await listRecords(
    store.reader(signal),
    range,
    Number.POSITIVE_INFINITY,
  );
  const epoch = epochOf(header);
  // Track which keys are records, because a delete event doesn't say whether its key was a record
  // or a lock request.
  const known = new Set(all.map(({ key }) => key));
  yield { epoch, isWhole: true, records: all, deleted: [] };
  for await (const { events } of store.watch(
    { ...range, startRevision: header.revision + 1 },
    header.epochNumber,
    signal,
  )) {
    const records: StoredRecord[] = [];
    const deleted: string[] = [];
    for (const [key, { type, kv }] of new Map(events.map((event) => [text(event.kv.key), event]))) {
      const [record] = type === 'put' ? toRecords([kv], header) : [];
      if (record) {
        known.add(key);
        records.push(record);
      } else if (known.delete(key)) deleted.push(key);
    }
    if (records.length + deleted.length > 0) yield { epoch, isWhole: false, records, deleted };
  }
}

export function epochOf({ epochNumber }: Header): string {
  return String(epochNumber);
}

/** Reads pages from a single revision until it has at least `count` records or runs out of keys. */
async function listRecords(txn: Txn, range: KeyRange, count: number) {
  let limit = Math.min(count, PAGE_KEYS_MAX);
  let page = await read(txn, { ...range, limit });
  const { header } = page;
  const records = toRecords(page.kvs, header);
  while (page.more && records.length < count) {
    limit = Math.min(2 * limit, PAGE_KEYS_MAX);
    page = await read(txn, {
      ...range,
      key: keyAfter(page.kvs.at(-1)!.key),
      limit,
      revision: header.revision,
    });
    records.push(...toRecords(page.kvs, header));
  }
  return { header, records };
}

function toRecords(kvs: readonly KeyValue[], header: Header): StoredRecord[] {
  return kvs.flatMap((kv) => {
    const key = text(kv.key);
    if (!isUtf8(kv.key) || isInternalKey(key) || parseLockRequest(kv)) return [];
    return { key, value: text(kv.value), version: tokenAt(header, kv.modRevision) };
  });
}

async function addTtls(
  { kv }: Store,
  queues: readonly Queue[],
  signal: AbortSignal | undefined,
): Promise<Queue[]> {
  const ttls = new Map(queues.flatMap(({ holders }) => holders.map(({ session }) => [session, 0])));
  const readTtl = async (session: string): Promise<void> => {
    const lease = await kv
      .leaseInfo(parseSessionId(session).lease, { signal })
      .catch(ignore('lease-not-found'));
    if (lease) ttls.set(session, Math.round(lease.ttlMs));
  };
  for (const sessions of inChunks([...ttls.keys()])) await Promise.all(sessions.map(readTtl));
  const withTtl = (lockRequest: LockRequest): LockRequest => ({
    ...lockRequest,
    ttlLeftMs: ttls.get(lockRequest.session),
  });
  return queues.map((queue) => ({ ...queue, holders: queue.holders.map(withTtl) }));
}

function rangeOf({ prefix, after }: PrefixQuery): KeyRange {
  const range = prefixRange(utf8(prefix));
  return after && compareText(after, prefix) >= 0
    ? { ...range, key: keyAfter(utf8(after)) }
    : range;
}

function toPage<T>(header: Header, found: readonly T[], limit = found.length): Page<T> {
  return {
    epoch: epochOf(header),
    items: found.slice(0, limit),
    hasMore: found.length > limit,
  };
}
