/**
 * Makes sure that each of a session's transactions is applied only once. Every transaction checks
 * and increments the version of the session's sequence key. A delayed or retried copy fails that
 * check, so it changes nothing and reads the original's result instead:
 *
 *   if    the sequence key has version 7
 *   then  [if … then step 0, else put receipt 0]  [if … then step 1, else put receipt 1]  …  put the sequence key
 *   else  read the sequence key and the receipts
 *
 * A step failed if its receipt has the same revision as the sequence key. Receipts are overwritten,
 * so they don't accumulate.
 */

import { HoldfastError } from 'holdfast';
import { type Result, type SessionId, sessionEnded } from 'holdfast/backend';
import { type Bytes, EMPTY, equalBytes, utf8 } from 'holdfast/internal';
import type { Capabilities } from '../../kv/contract.ts';
import { prefixRange } from '../../kv/range.ts';
import type {
  Compare,
  LeaseId,
  NestedResult,
  NestedTransaction,
  Operation,
  OperationResult,
  PlainOperation,
  PutOperation,
  RangeOperation,
  Revision,
  TxnRequest,
  TxnResult,
} from '../../kv/transaction.ts';
import { countBytes } from '../../kv/txn-contents.ts';
import { sessionKey } from '../data/keys.ts';
import type { Store, Txn } from '../data/store.ts';
import { type Found, foundIn, ignore, read } from '../data/store.ts';
import type { BatchRun } from './batch-run.ts';

/** The atomic part of a transaction that belongs to one operation. */
export interface Step {
  readonly compare: readonly Compare[];
  readonly success: readonly PlainOperation[];
  /**
   * Skips the receipt for this step. If the response is lost, the step is reported as failed even
   * though it may have succeeded.
   */
  readonly isOutcomeOptional?: boolean;
}

export interface Outcome {
  readonly succeeded: boolean;
  readonly revision: Revision;
  /** Absent if the first answer was lost. */
  readonly results?: readonly OperationResult[] | undefined;
}

/** An operation that can share a transaction with others. */
export interface Plan extends Step {
  finish(outcome: Outcome): Result | Promise<Result>;
  /** Called instead of `finish` if the store refuses the step. */
  cancel?(): void;
}

/** The value of the sequence key after a transaction that only used up its number. */
const SKIPPED = EMPTY;
/** Leaves room for the operations that the sequence and the epoch check add to a transaction. */
const RESERVED_OPERATIONS = 10;

/** Counts steps against the limits of one transaction. etcd adds up the longest list of each level. */
export class TxnSize {
  #operations = RESERVED_OPERATIONS;
  #longestStep = 0;
  #sizeBytes = 0;

  /** Returns whether all steps so far fit. */
  add(
    step: Step,
    { operationsMax, requestBytesMax, skipsNestedPermissions }: Capabilities,
  ): boolean {
    const { compare, success } = step;
    this.#operations += skipsNestedPermissions ? 1 + compare.length + success.length : 1;
    this.#longestStep = Math.max(this.#longestStep, compare.length, success.length);
    this.#sizeBytes += countBytes(step);
    return (
      this.#operations + this.#longestStep <= operationsMax &&
      this.#sizeBytes <= requestBytesMax / 3
    );
  }
}

/** The part of a session through which its sequence reaches the store. */
interface Sender {
  readonly id: SessionId;
  readonly lease: LeaseId;
  readonly namespace: string;
  readonly store: Store;
  readonly run: BatchRun;
  readonly read: Txn;
  readonly write: Txn;
}

export class Sequence {
  readonly key: Bytes;
  readonly #session: Sender;
  readonly #lease: LeaseId;
  readonly #readBack: RangeOperation;
  #version = 0;
  /** Tells transactions apart that were made for the same version, because a full store could not raise it. */
  #serial = 0;

  constructor(session: Sender) {
    this.key = sessionKey(session.namespace, session.lease, 'sequence');
    this.#session = session;
    this.#lease = session.lease;
    this.#readBack = { type: 'range', ...prefixRange(this.key) };
  }

  /** Whether the key exists for as long as the session does. */
  get hasBegun(): boolean {
    return this.#version > 0;
  }

  /** The steps must not depend on each other. After an error other than `session-lost`, none of them is ever applied. */
  async commit(steps: readonly Step[]): Promise<readonly Outcome[]> {
    try {
      return await (this.#lease === 0n ? this.#refuseWithoutLease() : this.#commitNumbered(steps));
    } catch (error) {
      const onlyDeletes =
        steps.length === 1 && steps[0]!.success.every(({ type }) => type === 'delete');
      if (!onlyDeletes || !HoldfastError.is(error, 'no-space')) throw error;
      return [await this.#deleteUnnumbered(steps[0]!, error)];
    }
  }

  async #commitNumbered(steps: readonly Step[]): Promise<readonly Outcome[]> {
    const { run } = this.#session;
    for (;;) {
      const serial = utf8(String(++this.#serial));
      const { unanswered } = run;
      let answer: Outcome[] | Found;
      try {
        answer = await (steps.length === 1
          ? this.#sendFlat(steps[0]!, serial)
          : this.#sendNested(steps, serial));
      } catch (error) {
        return await this.#settleRefusal(steps, serial, {
          error,
          mayArrive: run.unanswered > unanswered,
        });
      }
      if (Array.isArray(answer)) {
        this.#version++;
        return answer;
      }
      // The key of an ended session is gone.
      if (answer.kvs.length === 0) run.discountWrite();
      const outcomes = this.#recall(steps, serial, answer);
      if (outcomes) return outcomes;
    }
  }

  async #sendFlat({ compare, success }: Step, serial: Bytes): Promise<Outcome[] | Found> {
    const { header, succeeded, results } = await this.#session.write({
      compare: [this.#isNext(), ...compare],
      success: [...success, this.#put(this.key, serial)],
      failure: [
        compare.length > 0 ? this.#numbered([this.#put(this.#receipt(0))], serial) : this.#readBack,
      ],
    });
    const { revision } = header;
    if (succeeded) return [{ succeeded, revision, results }];
    const [inner] = results;
    if (inner?.type !== 'txn') return foundIn(header, results);
    return inner.succeeded ? [{ succeeded, revision }] : foundIn(header, inner.results);
  }

  async #sendNested(steps: readonly Step[], serial: Bytes): Promise<Outcome[] | Found> {
    const nested = steps.map(({ compare, success, isOutcomeOptional }, at): Operation => {
      const failure =
        compare.length === 0 || isOutcomeOptional ? [] : [this.#put(this.#receipt(at))];
      return { type: 'txn', compare, success, failure };
    });
    const { header, succeeded, results } = await this.#writeAuthorized(
      this.#numbered(nested, serial),
      steps,
    );
    if (!succeeded) return foundIn(header, results);
    return steps.map((_, at) => {
      const { succeeded, results: own } = results[at] as NestedResult;
      return { succeeded, revision: header.revision, results: own };
    });
  }

  /** If etcd may skip permission checks for nested steps, lists their keys in a branch that never runs. */
  async #writeAuthorized(request: NestedTransaction, steps: readonly Step[]): Promise<TxnResult> {
    const { write, store } = this.#session;
    if (!store.kv.capabilities.skipsNestedPermissions) return await write(request);
    const accesses = steps.flatMap(({ compare, success }): Operation[] => [
      ...compare.map(({ key, end }) => ({ type: 'range', key, end }) as const),
      ...success.map((one) => (one.type === 'put' ? { type: one.type, key: one.key } : one)),
    ]);
    const { header, results } = await write({
      compare: [{ key: this.key, target: 'version', result: '<', value: 0 }],
      success: [...accesses, this.#put(this.key)],
      failure: [request],
    });
    return { ...(results[0] as NestedResult), header };
  }

  /**
   * A refusal does not show that nothing happens: an earlier copy may have arrived, or may still arrive, and etcd applies
   * the write that fills it. So this uses up the number, and reads which transaction got it.
   */
  async #settleRefusal(
    steps: readonly Step[],
    serial: Bytes,
    { error, mayArrive }: { readonly error: unknown; readonly mayArrive: boolean },
  ): Promise<readonly Outcome[]> {
    const session = this.#session;
    if (isFatal(error)) throw error;
    const isUnknown = HoldfastError.from(error).outcome === 'unknown';
    // This changes nothing that a caller can see, so it does not count as a write.
    await session.read(this.#numbered([], SKIPPED)).catch((refusal) => {
      if (HoldfastError.is(refusal, 'lease-not-found')) throw sessionEnded(session.id);
    });
    const found = await read(session.read, this.#readBack).catch((refusal) => {
      throw mayArrive || isUnknown || isFatal(refusal) ? sessionEnded(session.id) : error;
    });
    const isStillOpen = (found.kvs[0]?.version ?? 0) === this.#version;
    const isUnanswered = mayArrive || (isUnknown && !HoldfastError.is(error, 'no-space'));
    if (isStillOpen && isUnanswered) throw sessionEnded(session.id);
    const outcomes = isStillOpen ? undefined : this.#recall(steps, serial, found);
    if (!outcomes) throw error;
    return outcomes;
  }

  /** Finds out what has happened with the present number. Returns `undefined` if it was skipped. */
  #recall(
    steps: readonly Step[],
    serial: Bytes,
    { kvs: [last, ...receipts] }: Found,
  ): Outcome[] | undefined {
    if (last?.version !== ++this.#version) throw sessionEnded(this.#session.id);
    if (equalBytes(last.value, SKIPPED)) return undefined;
    if (!equalBytes(last.value, serial)) throw sessionEnded(this.#session.id);
    const revision = last.modRevision;
    const failed = receipts.filter(({ modRevision }) => modRevision === revision);
    return steps.map(({ isOutcomeOptional }, at) => {
      const receipt = this.#receipt(at);
      return {
        succeeded: !isOutcomeOptional && !failed.some(({ key }) => equalBytes(key, receipt)),
        revision,
      };
    });
  }

  /**
   * A full store rejects puts, so we rely on comparisons to keep a delayed copy from deleting newer
   * keys. If the response is lost, the result can't be recovered.
   */
  async #deleteUnnumbered(
    { compare, success, isOutcomeOptional }: Step,
    noSpace: HoldfastError,
  ): Promise<Outcome> {
    const session = this.#session;
    const value = (await read(session.read)).header.revision + 1;
    const areOld = success.map(({ key }): Compare => ({ key, target: 'mod', result: '<', value }));
    const request: TxnRequest = { compare: [...compare, ...areOld], success };
    const { unanswered } = session.run;
    const isInDoubt = (): boolean => session.run.unanswered > unanswered && !isOutcomeOptional;
    const { header, succeeded } = await session.write(request).catch((error) => {
      throw isInDoubt() ? sessionEnded(session.id) : error;
    });
    if (!succeeded && isInDoubt()) throw sessionEnded(session.id);
    if (!succeeded && compare.length === 0) throw noSpace;
    return { succeeded, revision: header.revision };
  }

  /** The store was full when the session began. Once it has room, the session ends, so that the client opens a real one. */
  async #refuseWithoutLease(): Promise<never> {
    const {
      id,
      run,
      store: { kv },
    } = this.#session;
    const lease = await run
      .send((signal) => kv.grantLease({ ttlMs: 1_000 }, { signal }), 'read')
      .catch(ignore('no-space'));
    if (lease && !run.mayHaveWritten) throw sessionEnded(id);
    throw new HoldfastError(
      'no-space',
      'The store is full. Release locks or delete records. On etcd, you also need to compact the history and disarm the NOSPACE alarm.',
    );
  }

  #numbered(operations: readonly Operation[], serial: Bytes): NestedTransaction {
    const success = [...operations, this.#put(this.key, serial)];
    return { type: 'txn', compare: [this.#isNext()], success, failure: [this.#readBack] };
  }

  #isNext(): Compare {
    return { key: this.key, target: 'version', result: '=', value: this.#version };
  }

  #receipt(step: number): Bytes {
    return sessionKey(this.#session.namespace, this.#lease, `sequence/${step}`);
  }

  #put(key: Bytes, value: Bytes = EMPTY): PutOperation {
    return { type: 'put', key, value, lease: this.#lease };
  }
}

/** Whether an error ends the session, and is not the refusal of one operation. */
export function isFatal(error: unknown): boolean {
  return !HoldfastError.is(error) || error.code === 'session-lost' || error.code === 'closed';
}
