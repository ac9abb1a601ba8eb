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

/** One operation's share of a transaction. Its writes only run if all of its comparisons pass. */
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
  /**
   * The results of the step's operations. They're unavailable if the original response was lost.
   */
  readonly results?: readonly OperationResult[] | undefined;
}

/** An operation that can share a transaction with others. */
export interface Plan extends Step {
  finish(outcome: Outcome): Result | Promise<Result>;
  /** Called instead of `finish` if etcd rejects the step. */
  cancel?(): void;
}

/** The value that we write to the sequence key to use up a number without applying any steps. */
const SKIPPED = EMPTY;
/** Leaves room for the operations that the sequence and the epoch check add to a transaction. */
const RESERVED_OPERATIONS = 10;

/**
 * Tracks whether steps fit in one transaction. etcd counts operations by adding up the longest list
 * at each level of nesting.
 */
export class TxnSize {
  #operations = RESERVED_OPERATIONS;
  #longestStep = 0;
  #sizeBytes = 0;

  /** Adds a step, and returns whether all the steps so far still fit. */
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

/** The parts of a session that its sequence needs in order to send transactions. */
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
  /**
   * A counter that we store in the sequence key. It tells apart two transactions that use the same
   * version, which happens when etcd is too full to increment it.
   */
  #serial = 0;

  constructor(session: Sender) {
    this.key = sessionKey(session.namespace, session.lease, 'sequence');
    this.#session = session;
    this.#lease = session.lease;
    this.#readBack = { type: 'range', ...prefixRange(this.key) };
  }

  /**
   * Whether the sequence key has been created. From then on, it exists as long as the session does.
   */
  get hasStarted(): boolean {
    return this.#version > 0;
  }

  /**
   * Applies steps in one transaction, so they must not depend on each other. If this throws
   * anything but `session-lost`, none of the steps was applied, and none ever will be.
   */
  async commit(steps: readonly Step[]): Promise<readonly Outcome[]> {
    try {
      return await (this.#lease === 0n ? this.#rejectWithoutLease() : this.#commitNumbered(steps));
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
      const { writesInDoubt } = run;
      let response: Outcome[] | Found;
      try {
        response = await (steps.length === 1
          ? this.#sendFlat(steps[0]!, serial)
          : this.#sendNested(steps, serial));
      } catch (error) {
        return await this.#settleRejection(steps, serial, {
          error,
          mayArrive: run.writesInDoubt > writesInDoubt,
        });
      }
      if (Array.isArray(response)) {
        this.#version++;
        return response;
      }
      // If the sequence key is missing, the session has ended, so this write didn't change
      // anything.
      if (response.kvs.length === 0) run.discountWrite();
      const outcomes = this.#recall(steps, serial, response);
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

  /**
   * Sends a transaction with nested steps. Some etcd releases skip permission checks for those, so
   * for a restricted user we also list their keys in a top-level branch that never runs.
   */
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
   * Finds out whether a transaction that returned an error was applied anyway. An earlier copy may
   * have arrived or may still be in flight, and etcd applies the write that fills it up even though
   * it returns an error. So we try to use up the sequence number, and then read which transaction
   * got it.
   */
  async #settleRejection(
    steps: readonly Step[],
    serial: Bytes,
    { error, mayArrive }: { readonly error: unknown; readonly mayArrive: boolean },
  ): Promise<readonly Outcome[]> {
    const session = this.#session;
    if (isFatal(error)) throw error;
    const isUnknown = HoldfastError.from(error).outcome === 'unknown';
    // Send this as a read, because using up a number doesn't change anything that a caller can see.
    await session.read(this.#numbered([], SKIPPED)).catch((rejection) => {
      if (HoldfastError.is(rejection, 'lease-not-found')) throw sessionEnded(session.id);
    });
    const found = await read(session.read, this.#readBack).catch((rejection) => {
      throw mayArrive || isUnknown || isFatal(rejection) ? sessionEnded(session.id) : error;
    });
    const isStillOpen = (found.kvs[0]?.version ?? 0) === this.#version;
    const isInDoubt = mayArrive || (isUnknown && !HoldfastError.is(error, 'no-space'));
    if (isStillOpen && isInDoubt) throw sessionEnded(session.id);
    const outcomes = isStillOpen ? undefined : this.#recall(steps, serial, found);
    if (!outcomes) throw error;
    return outcomes;
  }

  /**
   * Recovers the steps' outcomes from the sequence key and its receipts. Returns `undefined` if the
   * current number was used up without applying them.
   */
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
    const { writesInDoubt } = session.run;
    const isInDoubt = (): boolean =>
      session.run.writesInDoubt > writesInDoubt && !isOutcomeOptional;
    const { header, succeeded } = await session.write(request).catch((error) => {
      throw isInDoubt() ? sessionEnded(session.id) : error;
    });
    if (!succeeded && isInDoubt()) throw sessionEnded(session.id);
    if (!succeeded && compare.length === 0) throw noSpace;
    return { succeeded, revision: header.revision };
  }

  /**
   * Fails a write for a session that has no lease because etcd was full when it opened. If etcd has
   * room now, this ends the session so that the client opens a new one with a lease.
   */
  async #rejectWithoutLease(): Promise<never> {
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

/** Returns whether an error ends the whole session, rather than just rejecting one operation. */
export function isFatal(error: unknown): boolean {
  return !HoldfastError.is(error) || error.code === 'session-lost' || error.code === 'closed';
}
