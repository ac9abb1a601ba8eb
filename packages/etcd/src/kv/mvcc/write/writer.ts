/**
 * Evaluates a commit's requests in order.
 *
 * A rejected request leaves keys and leases unchanged. Requests are validated up front, and if a
 * read is rejected partway through, the writes before it are rolled back. All of a request's
 * changes share one revision, and a request that changes nothing doesn't use up a revision.
 */

import { HoldfastError } from 'holdfast';
import { invalidArgument } from 'holdfast/backend';
import { type Bytes, copyBytes, EMPTY, equalBytes, type Table } from 'holdfast/internal';
import type { LeaseKeys } from '../../contract.ts';
import {
  contains,
  type Interval,
  interval,
  isEmptyInterval,
  isSingle,
  type KeyRange,
} from '../../model/range.ts';
import type {
  Compare,
  DeleteOperation,
  KeyValue,
  LeaseId,
  OperationResult,
  PlainOperation,
  PutOperation,
  Revision,
  TxnRequest,
} from '../../model/transaction.ts';
import { isPlain } from '../../model/txn-contents.ts';
import { satisfies, valueBytesCompared } from '../compare.ts';
import {
  attachmentEnd,
  attachmentKey,
  attachmentStart,
  createRevisionOf,
  decodeLease,
  decodeVersion,
  encodeLease,
  encodeLog,
  encodeVersion,
  keyOfAttachment,
  keyOfLive,
  type LoggedChange,
  leaseKey,
  leaseOfRecord,
  liveEnd,
  liveKey,
  logKey,
  type RevisionChanges,
  type State,
  valueOfRecord,
  versionOf,
  withRevision,
} from '../layout.ts';
import { VISIT_BYTES } from '../read/read-limit.ts';
import type { Steps } from '../steps.ts';
import { ChangeLimit, writtenBytes } from './change-limit.ts';
import { CommitReads, RANGE_BYTES } from './commit-reads.ts';

/** A lease with more keys ends in several revisions, so that other requests wait for at most about 50 ms. */
const REVOKED_KEYS_MAX = 10_000;
/** The most keys in ranges that one request may compare, because all other requests wait (about 1 ms). */
const COMPARED_KEYS_MAX = 10_000;
/** The most bytes of values that these comparisons may read (about 5 ms). */
const COMPARED_BYTES_MAX = 16 * 1024 * 1024;

/** A byte that a request writes without having sent it costs as much as this many bytes that it reads. */
const WRITE_COST = 16;

/** A compared record up to this size is copied. */
const COPIED_BYTES_MAX = 1_024;

/** The leases that exist during the evaluation of a commit. */
export interface LeaseRegister {
  has(id: LeaseId): boolean;
}

export interface Evaluated {
  readonly succeeded: boolean;
  readonly results: readonly OperationResult[];
  /** The revision of the changes, or the newest revision if there are none. */
  readonly revision: Revision;
  /** Long reads on snapshots. `results` is complete when they have run. */
  readonly unfinished: readonly Steps<void>[];
}

/** The result of looking up a key. */
interface Entry {
  readonly key: Bytes;
  /** The key in the table; see `../layout.ts`. */
  readonly stored: Bytes;
  /** `undefined` if the key does not exist. */
  readonly record: Bytes | undefined;
}

/**
 * The branch that a transaction takes. All comparisons, including nested ones, are evaluated before its first
 * operation runs.
 */
interface Branch {
  readonly succeeded: boolean;
  readonly steps: readonly (
    | PlainOperation
    | { readonly type: 'branch'; readonly branch: Branch }
  )[];
}

export class Writer implements LeaseKeys {
  readonly #table: Table;
  readonly #leases: LeaseRegister;
  readonly #limit: ChangeLimit;
  /** The changes of this commit so far. */
  readonly revisions: RevisionChanges[] = [];
  /** Updates of in-memory state that run when this commit is durable, even if its callers have given up. */
  readonly afterCommit: (() => void)[] = [];
  /** Its `revision` may be old; `#revision` is the current one. */
  #state: State;
  #revision: Revision;
  /** The changes of the current request so far. */
  #changes: LoggedChange[] = [];
  /** The key that was looked up last, because a key that was compared is often written next. */
  #last: Entry | undefined;
  /** The key that was compared last, because the transactions of a client often compare the same one. */
  #compared: Entry | undefined;
  /** The single keys that the current request will delete, the last one first. */
  #pendingDeletes: Entry[] = [];
  /** A range that's known to be empty, so we can skip looking up its keys. */
  #emptyRange: Interval | undefined;
  readonly #reads: CommitReads;
  /** Keys that the comparisons of the current request have visited in ranges, and bytes of their values. */
  #comparedKeys = 0;
  #comparedBytes = 0;

  constructor(
    table: Table,
    state: State,
    leases: LeaseRegister,
    limit: ChangeLimit = new ChangeLimit(),
  ) {
    this.#limit = limit;
    this.#table = table;
    this.#reads = new CommitReads(table);
    this.#state = state;
    this.#revision = state.revision;
    this.#leases = leases;
  }

  /** The state after the requests so far. */
  get state(): State {
    const revision = this.#revision;
    if (this.#state.revision !== revision) this.#state = withRevision(this.#state, revision);
    return this.#state;
  }

  get epochNumber(): number {
    return this.#state.epochNumber;
  }

  get alarm(): Pick<State, 'noSpace' | 'isNoSpaceForced'> {
    return this.#state;
  }

  get table(): Table {
    return this.#table;
  }

  /** Changes the compact revision, the epoch number or the alarms. */
  updateState(change: Partial<Omit<State, 'revision'>>): void {
    this.#state = { ...this.state, ...change };
  }

  /** Raises the revision without a change, so that the log record of the last one can be compacted. */
  skipRevision(): void {
    this.#revision++;
  }

  /** Raises the revision to at least this one, without a change. */
  skipTo(revision: Revision): void {
    this.#revision = Math.max(this.#revision, revision);
  }

  /** See `CallOptions.onlyIfCheap`. */
  txn(request: TxnRequest, onlyIfCheap = false): Evaluated {
    this.#comparedKeys = 0;
    this.#comparedBytes = 0;
    this.#reads.begin(onlyIfCheap);
    const branch = this.#chooseBranch(request);
    const results = this.#runOrUndo(branch);
    const { unfinished } = this.#reads;
    return { succeeded: branch.succeeded, results, revision: this.#finish(), unfinished };
  }

  /**
   * Deletes the keys of a lease and the lease itself, in one revision. If there are too many keys, the rest
   * is left for the next call (`done: false`). The lease is then stored with no remaining time, so that a
   * restart continues to end it.
   */
  revoke(id: LeaseId): { readonly revision: Revision; readonly done: boolean } {
    const keys: Bytes[] = [];
    this.#table.scan(attachmentStart(id), attachmentEnd(id), (stored) => {
      keys.push(keyOfAttachment(stored));
      return keys.length <= REVOKED_KEYS_MAX;
    });
    let bytes = 0;
    for (const key of keys.slice(0, REVOKED_KEYS_MAX)) {
      const entry = this.#lookUp(key);
      const more = writtenBytes(entry.stored, entry.record);
      // Each call deletes at least one key. Otherwise the lease would never end.
      if (bytes > 0 && bytes + more > this.#limit.bytesMax) return this.#revokeLater(id);
      bytes += more;
      this.#remove(entry);
    }
    if (keys.length > REVOKED_KEYS_MAX) return this.#revokeLater(id);
    this.#table.remove(leaseKey(id));
    return { revision: this.#finish(), done: true };
  }

  firstKeys(lease: LeaseId, ranges: readonly KeyRange[]): readonly Bytes[] {
    const keys: Bytes[] = [];
    for (const range of ranges) {
      const { start, end } = interval(range);
      const last = end ? attachmentKey(lease, end) : attachmentEnd(lease);
      this.#table.scan(attachmentKey(lease, start), last, (stored) => {
        keys.push(keyOfAttachment(stored));
        return false;
      });
    }
    return keys;
  }

  #revokeLater(id: LeaseId): { readonly revision: Revision; readonly done: boolean } {
    const { ttlMs } = decodeLease(this.#table.get(leaseKey(id))!);
    this.#table.put(leaseKey(id), encodeLease({ ttlMs, remainingMs: 0 }));
    return { revision: this.#finish(), done: false };
  }

  #chooseBranch(request: TxnRequest): Branch {
    const succeeded = this.#allHold(request.compare);
    const operations = (succeeded ? request.success : request.failure) ?? [];
    if (operations.every(isPlain)) return { succeeded, steps: operations };
    const steps = operations.map((operation) =>
      operation.type === 'txn'
        ? { type: 'branch' as const, branch: this.#chooseBranch(operation) }
        : operation,
    );
    return { succeeded, steps };
  }

  #allHold(compares: readonly Compare[] = []): boolean {
    for (const compare of compares) if (!this.#satisfies(compare)) return false;
    return true;
  }

  #satisfies(compare: Compare): boolean {
    if (isSingle(compare)) return satisfies(compare, this.#recordToCompare(compare.key));
    this.#reads.charge(RANGE_BYTES);
    const range = interval(compare);
    let found = false;
    let all = true;
    if (!isEmptyInterval(range)) {
      const visit = (_stored: Bytes, record: Bytes): boolean => {
        found = true;
        all = satisfies(compare, record);
        if (all) this.#countCompared(Math.min(record.length, valueBytesCompared(compare)));
        return all;
      };
      this.#table.scan(liveKey(range.start), liveEnd(range.end), visit, { borrow: true });
    }
    if (found) return all;
    this.#emptyRange = range;
    return satisfies(compare, undefined);
  }

  /** Caches a copy of a short record for the write that often follows. A long record is not cached, only borrowed. */
  #recordToCompare(key: Bytes): Bytes | undefined {
    const cached = this.#cached(key);
    if (cached) {
      this.#compared = cached;
      return cached.record;
    }
    const { stored, record } = this.#find(key, true);
    if (record && record.length > COPIED_BYTES_MAX) return record;
    this.#compared = { key, stored, record: record && copyBytes(record) };
    return record;
  }

  #countCompared(bytes: number): void {
    this.#reads.charge(VISIT_BYTES + bytes);
    this.#comparedBytes += bytes;
    const isTooLong = ++this.#comparedKeys > COMPARED_KEYS_MAX;
    if (isTooLong || this.#comparedBytes > COMPARED_BYTES_MAX) throw tooMuchCompared();
  }

  /** Runs all checks that can refuse the branch. Puts are checked first, as in etcd. */
  #checkBranch(branch: Branch): void {
    this.#limit.reset();
    if (this.#pendingDeletes.length > 0) this.#pendingDeletes = [];
    this.#checkPuts(branch);
    this.#checkRanges(branch);
    this.#limit.checkReads();
    if (this.#pendingDeletes.length > 1) this.#pendingDeletes.reverse();
  }

  #checkPuts(branch: Branch): void {
    for (const step of branch.steps) {
      if (step.type === 'put') this.#checkPut(step);
      else if (step.type === 'branch') this.#checkPuts(step.branch);
    }
  }

  #checkRanges(branch: Branch): void {
    for (const step of branch.steps) {
      if (step.type === 'range') {
        this.#limit.countRead();
        this.#reads.prepare(step, this.state);
      } else if (step.type === 'branch') this.#checkRanges(step.branch);
      else if (step.type === 'delete') this.#checkDelete(step);
    }
  }

  #checkDelete(request: DeleteOperation): void {
    if (isSingle(request)) {
      const entry = this.#lookUp(request.key);
      this.#reads.charge(entry.record?.length ?? 0);
      this.#limit.count(entry.stored, entry.record);
      this.#pendingDeletes.push(entry);
      return;
    }
    const range = interval(request);
    if (isEmptyInterval(range)) return;
    const count = (stored: Bytes, record: Bytes): boolean => {
      this.#reads.charge(WRITE_COST * writtenBytes(stored, record));
      this.#limit.count(stored, record);
      return true;
    };
    this.#table.scan(liveKey(range.start), liveEnd(range.end), count, { borrow: true });
  }

  #checkPut(put: PutOperation): void {
    if (put.lease && !this.#leases.has(put.lease)) throw leaseNotFound(put.lease);
    const { stored, record } = this.#lookUp(put.key);
    if ((put.ignoreValue || put.ignoreLease) && !record) {
      throw new HoldfastError(
        'key-not-found',
        "The key doesn't exist, so the put can't keep its current value or lease.",
      );
    }
    const value = put.ignoreValue ? valueOfRecord(record!) : put.value;
    this.#reads.charge((record?.length ?? 0) * (put.ignoreValue ? WRITE_COST : 1));
    this.#limit.count(stored, record, value?.length);
  }

  /** Runs the branch. A range can exceed the read limit after earlier writes, and then these are undone. */
  #runOrUndo(branch: Branch): OperationResult[] {
    try {
      this.#checkBranch(branch);
      return this.#run(branch);
    } catch (error) {
      this.#undo();
      throw error;
    }
  }

  #undo(): void {
    this.#reads.abandon();
    for (const { key, before, after } of this.#changes.splice(0).reverse()) {
      this.#attach(key, leaseOf(after), leaseOf(before));
      if (before) this.#table.put(liveKey(key), before);
      else this.#table.remove(liveKey(key));
    }
    this.#last = undefined;
    this.#compared = undefined;
    this.#emptyRange = undefined;
  }

  #run(branch: Branch): OperationResult[] {
    return branch.steps.map((step) => this.#perform(step));
  }

  #perform(step: Branch['steps'][number]): OperationResult {
    switch (step.type) {
      case 'range':
        return this.#reads.range(step);
      case 'put':
        return this.#put(step);
      case 'delete':
        return this.#delete(step);
      case 'branch':
        return { type: 'txn', succeeded: step.branch.succeeded, results: this.#run(step.branch) };
    }
  }

  #put(put: PutOperation): OperationResult {
    const revision = this.#revision + 1;
    const entry = this.#lookUp(put.key);
    const { record } = entry;
    const formerLease = leaseOf(record);
    const lease = put.ignoreLease ? formerLease : (put.lease ?? 0n);
    const after = encodeVersion({
      value: (put.ignoreValue && record ? valueOfRecord(record) : put.value) ?? EMPTY,
      createRevision: record ? createRevisionOf(record) : revision,
      modRevision: revision,
      version: (record ? versionOf(record) : 0) + 1,
      lease,
    });
    if (formerLease !== lease) this.#attach(put.key, formerLease, lease);
    this.#table.put(entry.stored, after);
    this.#changed(entry, after);
    return { type: 'put', prevKv: put.prevKv ? keyValue(entry) : undefined };
  }

  #delete(request: DeleteOperation): OperationResult {
    const deleted = this.#present(request).filter((entry) => this.#remove(entry));
    return {
      type: 'delete',
      deleted: deleted.length,
      prevKvs: request.prevKv ? deleted.map((entry) => keyValue(entry)!) : [],
    };
  }

  #present(request: DeleteOperation): Entry[] {
    if (isSingle(request)) return [this.#pendingDeletes.pop()!];
    const range = interval(request);
    const found: Entry[] = [];
    if (isEmptyInterval(range)) return found;
    this.#table.scan(liveKey(range.start), liveEnd(range.end), (stored, record) => {
      found.push({ key: keyOfLive(stored), stored, record });
      return true;
    });
    return found;
  }

  /** Returns false if the key does not exist, or if this request has deleted it already. */
  #remove(entry: Entry): boolean {
    const { key, stored, record } = entry;
    if (!record || !this.#table.remove(stored)) return false;
    this.#attach(key, leaseOfRecord(record), 0n);
    this.#changed(entry, undefined);
    return true;
  }

  /** Moves a key from one lease to another; 0n means no lease. */
  #attach(key: Bytes, former: LeaseId, lease: LeaseId): void {
    if (former !== 0n) this.#table.remove(attachmentKey(former, key));
    if (lease !== 0n) this.#table.put(attachmentKey(lease, key), EMPTY);
  }

  /** Call after each change of a live key. */
  #changed({ key, stored, record }: Entry, after: Bytes | undefined): void {
    this.#emptyRange = undefined;
    this.#changes.push({ key: keyOfLive(stored), after, before: record });
    this.#last = { key, stored, record: after };
    if (this.#compared && equalBytes(this.#compared.key, key)) this.#compared = this.#last;
  }

  #lookUp(key: Bytes): Entry {
    const cached = this.#cached(key);
    if (cached) return cached;
    this.#last = this.#find(key, false);
    return this.#last;
  }

  #cached(key: Bytes): Entry | undefined {
    const last = this.#last;
    if (last && (last.key === key || equalBytes(last.key, key))) return last;
    return this.#compared && equalBytes(this.#compared.key, key) ? this.#compared : undefined;
  }

  #find(key: Bytes, borrow: boolean): Entry {
    const stored = liveKey(key);
    const absent = this.#emptyRange !== undefined && contains(this.#emptyRange, key);
    return { key, stored, record: absent ? undefined : this.#table.get(stored, borrow) };
  }

  /** Ends a request: assigns a revision to its changes, and writes them to the log. */
  #finish(): Revision {
    if (this.#changes.length === 0) return this.#revision;
    const revision = ++this.#revision;
    this.#table.put(logKey(revision), encodeLog(this.#changes));
    this.revisions.push({ revision, changes: this.#changes });
    this.#changes = [];
    return revision;
  }
}

function keyValue({ stored, record }: Entry): KeyValue | undefined {
  return record && decodeVersion(keyOfLive(stored), record);
}

function leaseOf(record: Bytes | undefined): LeaseId {
  return record ? leaseOfRecord(record) : 0n;
}

function tooMuchCompared(): HoldfastError {
  return invalidArgument(
    `A write transaction's range comparisons can cover at most ${COMPARED_KEYS_MAX} keys and ${COMPARED_BYTES_MAX} ` +
      'bytes of values. Compare smaller ranges, or compare a single key that every writer to the range also updates.',
  );
}

export function leaseNotFound(id: LeaseId): HoldfastError {
  return new HoldfastError(
    'lease-not-found',
    `Lease ${id.toString(16)} doesn't exist. It may have expired or been revoked.`,
  );
}
