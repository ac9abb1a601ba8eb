/**
 * Represents the steps in a random history as data. Steps refer to keys, leases, watches, and
 * revisions by small numbers that are resolved when the step runs. That makes any subset of steps a
 * valid history, so fast-check can shrink it.
 */

import { concatBytes, utf8 } from '../../../holdfast/src/base/bytes.ts';
import { type KeyRange, prefixEnd } from '../../src/kv/model/range.ts';
import type {
  Compare,
  CompareResult,
  LeaseId,
  Operation,
  Revision,
} from '../../src/kv/model/transaction.ts';
import type { Model } from './model.ts';

/** Keys at the edges of ranges: prefixes of each other, zero bytes, and 0xff. */
const KEYS: readonly Uint8Array[] = [
  utf8('a'),
  utf8('a\0'),
  utf8('ab'),
  utf8('b'),
  Uint8Array.of(0x62, 0xff),
  Uint8Array.of(0x62, 0xff, 0xff),
  utf8('c'),
];
export const KEY_COUNT: number = KEYS.length;

const VALUES: readonly Uint8Array[] = [
  utf8(''),
  utf8('1'),
  utf8('10'),
  utf8('2'),
  Uint8Array.of(0x31, 0x00),
  Uint8Array.of(0xff),
];
export const VALUE_COUNT: number = VALUES.length;

/** Key indexes. A negative `to` selects the single key `from`; a `to` of `KEY_COUNT` is the end of the prefix. */
export interface RangeStep {
  readonly from: number;
  readonly to: number;
}

export interface ReadStep extends RangeStep {
  readonly type: 'range';
  /**
   * How many revisions back to read. Absent: now; negative: the future; `compacted`: the compact
   * revision.
   */
  readonly back?: number | 'compacted' | undefined;
  readonly limit: number;
  readonly sortTarget?: 'key' | 'version' | 'create' | 'mod' | 'value' | undefined;
  readonly sortOrder?: 'ascend' | 'descend' | undefined;
  readonly keysOnly: boolean;
  readonly countOnly: boolean;
  /** Revision filters, each given as a number of revisions back. */
  readonly minMod?: number | undefined;
  readonly maxMod?: number | undefined;
  readonly minCreate?: number | undefined;
  readonly maxCreate?: number | undefined;
}

export interface PutStep {
  readonly type: 'put';
  readonly key: number;
  readonly value: number;
  /** The number of a lease in the history; 0: none; below 0: one that was never granted. */
  readonly lease: number;
  readonly prevKv: boolean;
  readonly ignoreValue: boolean;
  readonly ignoreLease: boolean;
}

export interface DeleteStep extends RangeStep {
  readonly type: 'delete';
  readonly prevKv: boolean;
}

export interface CompareStep extends RangeStep {
  readonly target: Compare['target'];
  readonly result: CompareResult;
  /**
   * Depending on `target`: the index of a value, the number of a lease, or a version. For `create` and `mod`, 0 means
   * revision 0, and any other n means n - 1 revisions back.
   */
  readonly value: number;
}

export interface TxnStep {
  readonly type: 'txn';
  readonly compare: readonly CompareStep[];
  readonly success: readonly OperationStep[];
  readonly failure: readonly OperationStep[];
}

export type OperationStep = ReadStep | PutStep | DeleteStep | TxnStep;

export interface WatchStep extends RangeStep {
  readonly type: 'watch';
  /** How many revisions back the watch starts; see `ReadStep`. */
  readonly back?: number | 'compacted' | undefined;
  readonly prevKv: boolean;
  readonly noPut: boolean;
  readonly noDelete: boolean;
}

export type Step =
  | ReadStep
  | TxnStep
  | WatchStep
  /** Concurrent puts, sent in one event-loop turn. */
  | { readonly type: 'burst'; readonly puts: readonly PutStep[] }
  | { readonly type: 'grant'; readonly ttlMs: number; readonly reuseLastId: boolean }
  | { readonly type: 'keepAlive' | 'revoke' | 'leaseInfo'; readonly lease: number }
  | { readonly type: 'advance'; readonly ms: number }
  | { readonly type: 'progress' | 'unwatch'; readonly watch: number }
  | { readonly type: 'check-watches' }
  | { readonly type: 'compact'; readonly back: number; readonly physical: boolean }
  | { readonly type: 'reopen' };

/** The id of a lease that was never granted. */
const UNKNOWN_LEASE: LeaseId = 0x7fff_0000_0000_0001n;

/** Converts the numbers in steps to the keys, leases and revisions of one run. */
export class Resolver {
  readonly #prefix: Uint8Array;
  readonly #model: Model;
  /** All leases granted so far, including ended ones. */
  readonly leases: LeaseId[] = [];

  constructor(prefix: Uint8Array, model: Model) {
    this.#prefix = prefix;
    this.#model = model;
  }

  key(index: number): Uint8Array {
    return concatBytes(this.#prefix, KEYS[index]!);
  }

  range({ from, to }: RangeStep): KeyRange {
    if (to < 0) return { key: this.key(from) };
    return { key: this.key(from), end: to < KEY_COUNT ? this.key(to) : prefixEnd(this.#prefix) };
  }

  everything(): KeyRange {
    return { key: this.#prefix, end: prefixEnd(this.#prefix) };
  }

  revision(back: number | 'compacted'): Revision {
    const { revision, compactRevision } = this.#model;
    return Math.max(1, back === 'compacted' ? compactRevision : revision - back);
  }

  lease(index: number): LeaseId {
    if (index < 0) return UNKNOWN_LEASE;
    return index === 0 ? 0n : (this.leases[(index - 1) % this.leases.length] ?? 0n);
  }

  /** Like `lease`, but never returns "no lease". */
  someLease(index: number): LeaseId {
    return this.lease(index) || UNKNOWN_LEASE;
  }

  read(step: ReadStep): Extract<Operation, { type: 'range' }> {
    const revisionOrZero = (back: number | 'compacted' | undefined): number =>
      back === undefined ? 0 : this.revision(back);
    const { sortTarget, sortOrder } = step;
    return {
      type: 'range',
      ...this.range(step),
      limit: step.limit,
      revision: revisionOrZero(step.back),
      keysOnly: step.keysOnly,
      countOnly: step.countOnly,
      ...(sortTarget && { sortTarget }),
      ...(sortOrder && { sortOrder }),
      minModRevision: revisionOrZero(step.minMod),
      maxModRevision: revisionOrZero(step.maxMod),
      minCreateRevision: revisionOrZero(step.minCreate),
      maxCreateRevision: revisionOrZero(step.maxCreate),
    };
  }

  operation(step: OperationStep): Operation {
    switch (step.type) {
      case 'range':
        return this.read(step);
      case 'put':
        return this.put(step);
      case 'delete':
        return { type: 'delete', ...this.range(step), prevKv: step.prevKv };
      case 'txn':
        return this.txn(step);
    }
  }

  put(step: PutStep): Extract<Operation, { type: 'put' }> {
    const { prevKv, ignoreValue, ignoreLease } = step;
    const value = VALUES[step.value]!;
    const lease = this.lease(step.lease);
    return { type: 'put', key: this.key(step.key), value, lease, prevKv, ignoreValue, ignoreLease };
  }

  txn(step: TxnStep): Extract<Operation, { type: 'txn' }> {
    return {
      type: 'txn',
      compare: step.compare.map((compare) => this.#compare(compare)),
      success: step.success.map((operation) => this.operation(operation)),
      failure: step.failure.map((operation) => this.operation(operation)),
    };
  }

  #compare(step: CompareStep): Compare {
    const { result, target, value } = step;
    const base = { ...this.range(step), result };
    switch (target) {
      case 'value':
        return { ...base, target, value: VALUES[value]! };
      case 'lease':
        return { ...base, target, value: this.lease(value) };
      case 'version':
        return { ...base, target, value };
      default:
        return { ...base, target, value: value === 0 ? 0 : this.revision(value - 1) };
    }
  }
}
