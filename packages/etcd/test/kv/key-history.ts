/** The fake etcd's keys. It keeps every version of every key, and evaluates transactions on them. */
import { HoldfastError } from 'holdfast';
import {
  type Bytes,
  compareBytes,
  EMPTY,
  equalBytes,
  toHex,
} from '../../../holdfast/src/base/bytes.ts';
import { leaseNotFound } from '../../src/kv/lease.ts';
import type { KeyRange } from '../../src/kv/range.ts';
import type {
  Compare,
  KeyValue,
  LeaseId,
  NestedResult,
  Operation,
  OperationResult,
  PlainOperation,
  PutOperation,
  RangeRequest,
  RangeResult,
  Revision,
  TxnRequest,
} from '../../src/kv/transaction.ts';
import { flattenTxn } from '../../src/kv/txn-contents.ts';
import type { WatchEvent } from '../../src/kv/watch.ts';

/** A transaction whose comparisons have been evaluated, with the operations of the chosen branch. */
interface Decided {
  readonly type: 'txn';
  readonly succeeded: boolean;
  readonly steps: readonly (PlainOperation | Decided)[];
}

export class KeyHistory {
  revision: Revision = 1;
  readonly #hasLease: (id: LeaseId) => boolean;
  readonly #events: WatchEvent[] = [];
  /** The same events as `#events`, grouped by key. */
  readonly #byKey = new Map<string, WatchEvent[]>();

  constructor(hasLease: (id: LeaseId) => boolean) {
    this.#hasLease = hasLease;
  }

  /** Like etcd, evaluates all comparisons and checks all steps before it changes anything. */
  txn(request: TxnRequest): NestedResult {
    checkDuplicates(request);
    const decided = this.#decide(request);
    this.#check(decided);
    const result = this.#run(decided) as NestedResult;
    this.#commit();
    return result;
  }

  deleteKeysOf(lease: LeaseId): void {
    const all = this.#find({ key: EMPTY, end: Uint8Array.of(0) });
    for (const kv of all) if (kv.lease === lease) this.#delete(kv.key);
    this.#commit();
  }

  eventsSince(revision: Revision): WatchEvent[] {
    return this.#events.slice(
      this.#events.findLastIndex(({ kv }) => kv.modRevision < revision) + 1,
    );
  }

  #decide({ compare = [], success = [], failure = [] }: TxnRequest): Decided {
    const succeeded = compare.every((condition) => {
      const kvs = this.#find(condition);
      if (kvs.length > 0) return kvs.every((kv) => holds(condition, kv));
      return condition.target !== 'value' && holds(condition, missingKey(condition.key));
    });
    const branch = succeeded ? success : failure;
    const steps = branch.map((step) => (step.type === 'txn' ? this.#decide(step) : step));
    return { type: 'txn', succeeded, steps };
  }

  #check(step: PlainOperation | Decided): void {
    if (step.type === 'txn') for (const inner of step.steps) this.#check(inner);
    if (step.type === 'range' && (step.revision ?? 0) > this.revision) {
      throw new HoldfastError('future-revision', "The revision doesn't exist yet.");
    }
    if (step.type !== 'put') return;
    if (step.lease && !this.#hasLease(step.lease)) throw leaseNotFound(step.lease);
    if (step.ignoreLease && this.#find(step).length === 0) {
      throw new HoldfastError('invalid-argument', "The key doesn't exist.");
    }
  }

  #run(step: PlainOperation | Decided): OperationResult {
    switch (step.type) {
      case 'txn':
        return {
          type: 'txn',
          succeeded: step.succeeded,
          results: step.steps.map((inner) => this.#run(inner)),
        };
      case 'range':
        return this.#read(step);
      case 'put':
        this.#put(step);
        return { type: 'put' };
      case 'delete':
        for (const { key } of this.#find(step)) this.#delete(key);
        return { type: 'delete' };
    }
  }

  #read(request: RangeRequest): RangeResult {
    const { revision, limit, maxCreateRevision, newestFirst, keysOnly } = request;
    const all = this.#find(request, revision || undefined).filter(
      (kv) => !maxCreateRevision || kv.createRevision <= maxCreateRevision,
    );
    if (newestFirst) all.sort((a, b) => b.createRevision - a.createRevision);
    const kvs = all
      .slice(0, limit || undefined)
      .map((kv) => (keysOnly ? { ...kv, value: EMPTY } : kv));
    return { type: 'range', kvs, more: kvs.length < all.length };
  }

  #put({ key, value = EMPTY, lease = 0n, ignoreLease }: PutOperation): void {
    const [before] = this.#find({ key });
    const modRevision = this.revision + 1;
    this.#record('put', {
      key,
      value,
      createRevision: before?.createRevision ?? modRevision,
      modRevision,
      version: (before?.version ?? 0) + 1,
      lease: ignoreLease ? before!.lease : lease,
    });
  }

  #delete(key: Bytes): void {
    this.#record('delete', { ...missingKey(key), modRevision: this.revision + 1 });
  }

  #record(type: WatchEvent['type'], kv: KeyValue): void {
    const name = toHex(kv.key);
    const events = this.#byKey.get(name) ?? [];
    this.#byKey.set(name, events);
    events.push({ type, kv });
    this.#events.push({ type, kv });
  }

  #commit(): void {
    this.revision = this.#events.at(-1)?.kv.modRevision ?? this.revision;
  }

  /** Returns the keys in a range, in order. By default, that includes uncommitted changes. */
  #find(range: KeyRange, revision: Revision = Number.POSITIVE_INFINITY): KeyValue[] {
    const candidates = range.end ? [...this.#byKey.values()] : [this.#byKey.get(toHex(range.key))];
    return candidates
      .map((events) => events?.findLast(({ kv }) => kv.modRevision <= revision))
      .flatMap((event) =>
        event?.type === 'put' && includesKey(range, event.kv.key) ? event.kv : [],
      )
      .sort((a, b) => compareBytes(a.key, b.key));
  }
}

export function includesKey({ key: start, end }: KeyRange, key: Bytes): boolean {
  if (!end) return equalBytes(start, key);
  const isUnbounded = end.length === 1 && end[0] === 0;
  return compareBytes(key, start) >= 0 && (isUnbounded || compareBytes(key, end) < 0);
}

function missingKey(key: Bytes): KeyValue {
  return { key, value: EMPTY, createRevision: 0, modRevision: 0, version: 0, lease: 0n };
}

function holds(condition: Compare, kv: KeyValue): boolean {
  return Math.sign(differenceOf(condition, kv)) === { '<': -1, '=': 0, '>': 1 }[condition.result];
}

function differenceOf({ target, value }: Compare, kv: KeyValue): number {
  if (target === 'value') return compareBytes(kv.value, value);
  if (target === 'lease') return Number(kv.lease - value);
  return { version: kv.version, create: kv.createRevision, mod: kv.modRevision }[target] - value;
}

/** Rejects a branch that puts a key and also writes it in another operation, even if it won't run. */
function checkDuplicates({ success = [], failure = [] }: TxnRequest): void {
  for (const branch of [success, failure]) {
    for (const operation of branch) if (operation.type === 'txn') checkDuplicates(operation);
    const writes = branch.map(writesOf);
    for (const [at, own] of writes.entries()) {
      const isWrittenElsewhere = ({ key }: PlainOperation): boolean =>
        writes.some((others, i) => i !== at && others.some((other) => includesKey(other, key)));
      if (own.some((write) => write.type === 'put' && isWrittenElsewhere(write))) {
        throw new HoldfastError('invalid-argument', 'The transaction writes a key twice.');
      }
    }
  }
}

function writesOf(operation: Operation): PlainOperation[] {
  return flattenTxn({ success: [operation] }).operations.filter(({ type }) => type !== 'range');
}
