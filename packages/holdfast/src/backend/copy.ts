/**
 * Copies records and lock holders from one backend to another, and advances the target's tokens
 * past the source's.
 *
 * A grant from the source isn't valid on the target. Its lock still stays taken on the target for
 * the rest of the session's TTL, which preserves cooldowns and lets the old holder stop before a
 * new one starts. Waiters aren't copied.
 */
import { HoldfastError, invalidArgument } from '../model/errors.ts';
import { TOKENS_PER_MS } from '../model/new-epoch.ts';
import { SIGNER_KEY } from '../model/signer-key.ts';
import {
  type Backend,
  type Batch,
  type Change,
  LIMITS,
  type LockRequest,
  type Operation,
  type SessionRequest,
  type Status,
  type StoredRecord,
} from './contract.ts';
import { readPages } from './pages.ts';

export interface CopyOptions {
  /** Allow a target that already has data. Records with the same key are overwritten. */
  readonly intoNonEmpty?: boolean | undefined;
  /** Allow a target that contains data from an earlier attempt to copy the same source. */
  readonly resumes?: boolean | undefined;
  /** Let the target keep its own backend ID instead of taking the source's. */
  readonly keepsBackendId?: boolean | undefined;
}

export interface Copied {
  readonly records: number;
  readonly holders: number;
}

/**
 * Matches the keys of records that expire with their session, such as reports of rejected writes.
 * We don't copy those records, because the copies would never expire.
 */
const EPHEMERAL = /\.holdfast\/(rejected|failing-leader|summary|farewell|http)\//;
const SESSION: SessionRequest = {
  ttlMs: 60_000,
  life: 'ttl',
  by: { holder: 'holdfast store copy', host: '', pid: 0 },
  namespace: '',
};
/** The minimum TTL for a holder that we recreate, so it can't expire before it gets its lock. */
const TTL_MS_MIN = 5_000;
/**
 * When an error tells the user to advance the target's tokens, it adds this margin to the number. A
 * directory's tokens keep rising with the clock, so the margin keeps that number valid for an hour.
 */
const ADVICE_MARGIN = 3_600_000 * TOKENS_PER_MS;

/**
 * Copies `from` into `to`. Throws `conflict` if the source changes during the copy. After any
 * failure, the target may contain partial data.
 */
export async function copy(
  from: Backend,
  to: Backend,
  { intoNonEmpty, resumes = false, keepsBackendId }: CopyOptions = {},
): Promise<Copied> {
  const before = await from.status();
  const wanted = keepsBackendId ? { ...before, backendId: undefined } : before;
  if (!intoNonEmpty && !(await (resumes ? canResume(from, to, wanted) : isEmpty(to))))
    throw invalidArgument(
      'The target already has records or locks. Copy into an empty store, or pass --into-non-empty.',
    );
  await continueTokens(to, wanted);
  const records = await copyRecords(from, to);
  const holders = await copyHolders(from, to, resumes);
  if (await isUnchanged(from, before, records)) return { records, holders };
  const fix = resumes
    ? 'Stop the processes that use it and try again.'
    : 'Stop the processes that use it, empty the target, and start over.';
  throw new HoldfastError('conflict', `The source changed during the copy. ${fix}`, {
    outcome: 'unknown',
  });
}

async function isEmpty(backend: Backend): Promise<boolean> {
  const first = { prefix: '', limit: 1 };
  const pages = await Promise.all([backend.records(first), backend.queues(first)]);
  return pages.every(({ items }) => items.length === 0);
}

/**
 * Returns whether it's safe to resume, meaning that the copy won't revoke unrelated locks on the
 * target or mix the source's records with unrelated ones.
 */
async function canResume(from: Backend, to: Backend, wanted: Status): Promise<boolean> {
  // If the target's tokens have to be advanced, it loses its locks, so check for unrelated ones.
  if (!continues(await to.status(), wanted)) {
    for await (const page of readPages((query) => to.queues(query), '', LIMITS.items)) {
      const { items } = await from.queues({ exactly: page.map(({ name }) => name) });
      if (items.filter(({ holders }) => holders.length > 0).length < page.length) return false;
    }
  }
  const unmatched = new Map<string, StoredRecord>();
  for await (const record of persistentRecords(to)) unmatched.set(record.key, record);
  for await (const { key, value, version } of persistentRecords(from)) {
    const found = unmatched.get(key);
    if (found && (found.value === value || found.version < version)) unmatched.delete(key);
  }
  return unmatched.size === 0;
}

function continues(target: Status, { lastToken, backendId }: Status): boolean {
  return target.lastToken >= lastToken && (!backendId || target.backendId === backendId);
}

async function continueTokens(to: Backend, source: Status): Promise<void> {
  const { lastToken, backendId } = source;
  const target = await to.status();
  if (continues(target, source)) return;
  const request = { after: target.epoch, above: lastToken, backendId };
  const begun = await to.beginEpoch(request).catch(async (error) => {
    // A restricted user may be able to set the backend ID but not advance tokens. That's fine if an administrator
    // already advanced them before the copy.
    if (!HoldfastError.is(error, 'permission-denied')) throw error;
    const present = await to.status();
    if (continues(present, source)) return present;
    const text = `This user doesn't have permission to advance the target's tokens or change its backend ID. As root, run "holdfast store advance --above ${lastToken + ADVICE_MARGIN}" on the target, then copy again as a user who can write all keys.`;
    throw new HoldfastError('permission-denied', text, { cause: error });
  });
  if (continues(begun, source)) return;
  throw new HoldfastError(
    'conflict',
    "Another process advanced the target's tokens during the copy. Try again.",
  );
}

async function copyRecords(from: Backend, to: Backend): Promise<number> {
  const { id: session } = await to.open(SESSION);
  let [number, count] = [0, 0];
  for await (const changes of toWrites(persistentRecords(from))) {
    await to.renew(session);
    await apply(
      to,
      { session, number: ++number },
      { type: 'write', expect: [], holds: [], changes },
    );
    count += changes.length;
  }
  await to.end(session);
  return count;
}

async function* persistentRecords(backend: Backend): AsyncGenerator<StoredRecord> {
  for await (const page of readPages((query) => backend.records(query), '')) {
    for (const record of page) {
      // Reject binary values, which other etcd clients may have stored.
      if (backend.properties.name === 'etcd' && /[\0\ufffd]/.test(record.value)) {
        throw invalidArgument(
          `The value of ${JSON.stringify(record.key)} isn't valid text, so it can't be copied. To copy all of etcd's keys, use etcdctl snapshot save.`,
        );
      }
      if (!EPHEMERAL.test(record.key) && record.key !== SIGNER_KEY) yield record;
    }
  }
}

async function* toWrites(records: AsyncIterable<StoredRecord>): AsyncGenerator<Change[]> {
  let changes: Change[] = [];
  let bytes = 0;
  for await (const { key, value } of records) {
    const size = Buffer.byteLength(key + value);
    if (size > LIMITS.batchBytes || Buffer.byteLength(key) > LIMITS.keyBytes) {
      throw invalidArgument(
        `${JSON.stringify(key)} is too large for a record, so it can't be copied.`,
      );
    }
    if (changes.length === LIMITS.items || bytes + size > LIMITS.batchBytes) {
      yield changes;
      [changes, bytes] = [[], 0];
    }
    changes.push({ key, value });
    bytes += size;
  }
  if (changes.length > 0) yield changes;
}

async function copyHolders(from: Backend, to: Backend, resumes: boolean): Promise<number> {
  let count = 0;
  for await (const page of readPages((query) => from.queues(query), '', LIMITS.items)) {
    // Only an exact query is guaranteed to report each session's remaining TTL.
    const query = { exactly: page.map(({ name }) => name) };
    const { items } = await from.queues(query);
    const earlier = resumes ? (await to.queues(query)).items : [];
    for (const { name, holders } of items) {
      // Skip transaction locks, which have no token or session to copy.
      const lockRequests = holders.filter(({ token }) => token > 0);
      const copied = earlier.find((queue) => queue.name === name)?.holders ?? [];
      for (const holder of withoutCopies(lockRequests, copied)) await copyHolder(to, name, holder);
      count += lockRequests.length;
    }
  }
  return count;
}

/**
 * Returns the lock requests that haven't been copied yet. Copies get new tokens, so they can only
 * be matched by holder. Each copy matches just one request, because a holder may have several
 * permits.
 */
function withoutCopies(
  lockRequests: readonly LockRequest[],
  copies: readonly LockRequest[],
): LockRequest[] {
  const missing = [...lockRequests];
  for (const { holder, host, pid } of copies) {
    const at = missing.findIndex(
      (one) => one.holder === holder && one.host === host && one.pid === pid,
    );
    if (at >= 0) missing.splice(at, 1);
  }
  return missing;
}

async function copyHolder(to: Backend, name: string, lockRequest: LockRequest): Promise<void> {
  const {
    holder = SESSION.by.holder,
    host = '',
    pid = 0,
    mode,
    value,
    ttlLeftMs = 0,
  } = lockRequest;
  const ttlMs = Math.max(Math.ceil(ttlLeftMs), TTL_MS_MIN);
  const { id: session } = await to.open({ ...SESSION, ttlMs, by: { holder, host, pid } });
  await apply(
    to,
    { session, number: 1 },
    { type: 'request', id: 1, names: [name], mode, value, wait: false },
  );
}

async function apply(
  to: Backend,
  batch: Omit<Batch, 'operations'>,
  operation: Operation,
): Promise<void> {
  const [result] = await to.apply({ ...batch, operations: [operation] });
  if (result?.type === 'rejected')
    throw new HoldfastError(result.code, result.message, { outcome: 'unknown' });
  if (result?.type === 'busy' && operation.type === 'request') {
    throw new HoldfastError('conflict', `Lock "${operation.names[0]}" is held in both stores.`, {
      outcome: 'unknown',
    });
  }
}

/**
 * Checks that the source didn't change during the copy. Lock requests and writes advance the last
 * token, but deletes might not, so we also recount the records.
 */
async function isUnchanged(from: Backend, before: Status, records: number): Promise<boolean> {
  let count = 0;
  for await (const _ of persistentRecords(from)) count++;
  const { epoch, lastToken } = await from.status();
  return count === records && epoch === before.epoch && lastToken === before.lastToken;
}
