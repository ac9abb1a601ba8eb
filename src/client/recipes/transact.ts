/**
 * Optimistic transactions as a function. Reads are recorded and writes are buffered. At the end, all writes
 * are applied atomically if no key that was read has changed. On a conflict the function runs again, so it
 * should have no other effects. The transaction is applied once, even if a response is lost.
 */
import { backOff } from '../../base/backoff.ts';
import { type Bytes, binaryString, concatBytes, fromBinaryString, utf8 } from '../../base/bytes.ts';
import { HoldfastError, invalidArgument, withOutcome } from '../../model/errors.ts';
import type {
  Compare,
  KeyValue,
  LeaseId,
  Operation,
  RangeRequest,
  RangeResult,
  Revision,
} from '../../kv/model/transaction.ts';
import { retryUntilAnswered } from './authority/authority.ts';
import { toBytes } from '../../engine/etcd/keys.ts';
import { applyOnce, applyOnceWithin } from '../apply-once.ts';
import { type ClientContext, readWithRetry, withWaitOptions } from '../context.ts';
import type { Interruption, WaitOptions } from '../limits.ts';
import { Grant } from '../grant.ts';
import { checkWork } from '../run-with-grant.ts';
import type { Applied } from '../session/apply.ts';

export interface Transaction {
  /** Reads a key below the namespace of the client. All reads of one run are from the same revision. */
  get(key: string | Bytes): Promise<KeyValue | undefined>;
  /** With a `lease`, such as `grant.session.id`, the key is deleted when the lease ends. */
  put(key: string | Bytes, value: string | Bytes, lease?: LeaseId): void;
  delete(key: string | Bytes): void;
  /**
   * The transaction fails with `grant-lost` unless the grant exists at its end. For a grant of several locks, all of
   * them must be held. A single comparison can be required, too.
   */
  require(condition: Grant | Compare): void;
}

/** The number of runs before a call fails with `conflict`. */
const RUNS_MAX = 1_000;

export function transact<T>(
  context: ClientContext,
  work: (transaction: Transaction) => T | Promise<T>,
  options: WaitOptions = {},
): Promise<T> {
  return withWaitOptions(context, options, (interruption) =>
    transactWithin(context, work, interruption),
  );
}

export async function transactWithin<T>(
  context: ClientContext,
  work: (transaction: Transaction) => T | Promise<T>,
  interruption: Interruption,
): Promise<T> {
  return (await commitWithin(context, work, interruption)).result;
}

export interface Commit<T> {
  readonly result: T;
  /** Undefined if the work has neither read nor written. */
  readonly applied: Applied | undefined;
}

/** Like `transactWithin`, but also returns the revision of the commit. */
export async function commitWithin<T>(
  context: ClientContext,
  work: (transaction: Transaction) => T | Promise<T>,
  interruption: Interruption,
): Promise<Commit<T>> {
  checkWork(work);
  for (let attempt = 0; attempt < RUNS_MAX; attempt++) {
    const run = new Run(context, interruption);
    let result: T;
    try {
      result = await interruption.race((async () => work(run))());
    } catch (error) {
      if (interruption.timedOut && !run.isReading) {
        throw new HoldfastError('deadline-exceeded', 'the work of the transaction took too long');
      }
      if (error === interruption.error) throw withOutcome(error, 'rejected');
      // The revision of the first read has been compacted meanwhile.
      if (!HoldfastError.is(error, 'compacted')) throw error;
      continue;
    } finally {
      run.end();
    }
    const commit = await run.commit();
    if (commit !== 'conflict') return { result, applied: commit };
    // The backoff grows quickly, because with many writers most runs conflict until they no longer overlap.
    await interruption.race(backOff(context.authority, 2 * attempt + 1)).catch((error) => {
      throw interruption.timedOut ? conflictError(attempt + 1) : withOutcome(error, 'rejected');
    });
  }
  throw conflictError(RUNS_MAX);
}

function conflictError(attempts: number): HoldfastError {
  const text = `other writers changed the keys in each of ${attempts} attempts`;
  return new HoldfastError('conflict', text);
}

class Run implements Transaction {
  readonly #context: ClientContext;
  readonly #interruption: Interruption;
  readonly #namespace: Bytes;
  readonly #reads = new Map<string, Promise<KeyValue | undefined>>();
  readonly #writes = new Map<string, Operation>();
  readonly #requirements: Compare[] = [];
  readonly #grants: Grant[] = [];
  /** Determines the revision of all later reads. */
  #firstRead: Promise<RangeResult> | undefined;
  /** The number of calls of `get` that have not settled. */
  #openGets = 0;
  #ended = false;

  /** @internal */
  constructor(context: ClientContext, interruption: Interruption) {
    this.#context = context;
    this.#interruption = interruption;
    this.#namespace = utf8(context.authority.namespace);
  }

  async get(key: string | Bytes): Promise<KeyValue | undefined> {
    this.#ensureOpen();
    this.#openGets++;
    try {
      return await this.#get(this.#fullKey(key));
    } finally {
      this.#openGets--;
    }
  }

  async #get(bytes: Bytes): Promise<KeyValue | undefined> {
    const name = binaryString(bytes);
    const written = this.#writes.get(name);
    const read = this.#reads.get(name) ?? this.#read(bytes);
    this.#reads.set(name, read);
    const kv = await read;
    if (!written) return kv;
    if (written.type !== 'put') return undefined;
    const value = written.value ?? new Uint8Array(0);
    const none = { createRevision: 0, modRevision: 0, version: 0, lease: 0n };
    return { ...none, ...kv, key: bytes, value };
  }

  put(key: string | Bytes, value: string | Bytes, lease: LeaseId = 0n): void {
    this.#ensureOpen();
    const bytes = this.#fullKey(key);
    this.#writes.set(binaryString(bytes), {
      type: 'put',
      key: bytes,
      value: toBytes(value),
      lease,
    });
  }

  delete(key: string | Bytes): void {
    this.#ensureOpen();
    const bytes = this.#fullKey(key);
    this.#writes.set(binaryString(bytes), { type: 'delete', key: bytes });
  }

  require(condition: Grant | Compare): void {
    this.#ensureOpen();
    if (condition instanceof Grant) {
      this.#grants.push(condition);
      this.#requirements.push(...condition.ownerships());
    } else if (typeof condition?.target === 'string') this.#requirements.push(condition);
    else {
      const text = 'require: expected a grant or a comparison; for a tick, pass `tick.grant`';
      throw invalidArgument(text);
    }
  }

  get isReading(): boolean {
    return this.#openGets > 0;
  }

  /** The work has returned or was interrupted. Later calls fail, because their writes would be missing from the commit. */
  end(): void {
    this.#ended = true;
  }

  #ensureOpen(): void {
    if (this.#ended) throw endedError();
  }

  async commit(): Promise<Applied | undefined | 'conflict'> {
    // The writes that depend on this read would be missing.
    if (this.isReading) throw endedError();
    // Also checked locally: the comparisons may still hold for a grant that this client has detached and resumed.
    for (const grant of this.#grants) grant.ensureHeld();
    const compare: Compare[] = [...this.#requirements];
    for (const [name, read] of this.#reads) {
      const value = (await read)?.modRevision ?? 0;
      compare.push({ key: fromBinaryString(name), target: 'mod', result: '=', value });
    }
    const success = [...this.#writes.values()];
    if (success.length === 0 && compare.length === 0) return undefined;
    const failure = this.#requirements.map((one): Operation => ({ type: 'txn', compare: [one] }));
    const readInEra = (await this.#firstRead)?.header.era;
    const request = { compare, success, failure, readInEra, idempotent: success.length === 0 };
    const result = await applyOnceWithin(this.#context, request, this.#interruption).catch(
      (error) => {
        const isOfEarlierEra = HoldfastError.is(error, 'compacted');
        if (!isOfEarlierEra || (error.outcome === 'unknown' && !request.idempotent)) throw error;
      },
    );
    if (!result) return 'conflict';
    if (result.applied) return result;
    if (result.results.some((result) => result.type === 'txn' && !result.succeeded)) {
      throw new HoldfastError(
        'grant-lost',
        'a required comparison of the transaction is false, so the grant is no longer held',
      );
    }
    return 'conflict';
  }

  #fullKey(key: string | Bytes): Bytes {
    return concatBytes(this.#namespace, toBytes(key));
  }

  async #read(key: Bytes): Promise<KeyValue | undefined> {
    const { authority } = this.#context;
    const readAt = (at?: Pick<RangeRequest, 'revision'>): Promise<RangeResult> =>
      retryUntilAnswered(
        authority,
        () => authority.engine.range({ key, ...at }),
        this.#interruption,
      );
    const reading =
      this.#firstRead?.then(({ header: { revision } }) => readAt({ revision })) ?? readAt();
    this.#firstRead ??= reading;
    return (await reading).kvs[0];
  }
}

function endedError(): HoldfastError {
  const text = 'the transaction has ended: await each of its calls before the work returns';
  return new HoldfastError('closed', text);
}

export interface VersionedValue {
  readonly value: Bytes;
  /** Pass it to `compareAndSet`. 0 stands for a key that does not exist. */
  readonly revision: Revision;
}

/** A single key with compare-and-set. */
export class Cell {
  readonly #name: string;
  readonly #key: Bytes;
  readonly #context: ClientContext;

  /** @internal */
  constructor(name: string, context: ClientContext) {
    this.#name = name;
    this.#key = concatBytes(utf8(context.authority.namespace), toBytes(name));
    this.#context = context;
  }

  async get(options?: WaitOptions): Promise<VersionedValue | undefined> {
    const { engine } = this.#context.authority;
    const { kvs } = await readWithRetry(
      this.#context,
      () => engine.range({ key: this.#key }),
      options,
    );
    return kvs[0] && { value: kvs[0].value, revision: kvs[0].modRevision };
  }

  /**
   * Sets the value if the key still has `revision`. Returns the new revision, or `undefined` on a conflict. A restored
   * etcd repeats revisions unless they were bumped, so prefer `update` to keeping a revision for long.
   */
  async compareAndSet(
    revision: Revision,
    value: string | Bytes,
    options?: WaitOptions,
  ): Promise<Revision | undefined> {
    if (!(Number.isSafeInteger(revision) && revision >= 0)) {
      const text = `compareAndSet(revision, value): expected the revision from \`get\`, or 0 for a new key, got the ${typeof revision} ${revision}`;
      throw invalidArgument(text);
    }
    const request = {
      compare: [{ key: this.#key, target: 'mod', result: '=', value: revision } as const],
      success: [{ type: 'put', key: this.#key, value: toBytes(value) } as const],
    };
    const result = await applyOnce(this.#context, request, options);
    return result.applied ? result.revision : undefined;
  }

  /** Replaces the value with the result of `change`, which runs again on a conflict. */
  update(
    change: (value: Bytes | undefined) => string | Bytes,
    options?: WaitOptions,
  ): Promise<Bytes> {
    const work = async (transaction: Transaction): Promise<Bytes> => {
      checkWork(change);
      const value = toBytes(change((await transaction.get(this.#name))?.value));
      transaction.put(this.#name, value);
      return value;
    };
    return transact(this.#context, work, options);
  }
}
