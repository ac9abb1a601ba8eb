/**
 * Serves reads. Short reads finish immediately on the committed table. Longer reads continue in
 * time slices on a snapshot, so they don't block the event loop no matter how much data they cover.
 */
import { type Bytes, ConcurrencyLimit, type Store, type TableReader } from 'holdfast/internal';
import { type CallOptions, type StoreHash, TOO_COSTLY } from '../../contract.ts';
import type { LeaseKeysRequest } from '../../model/lease.ts';
import { interval, isSingle, prefixRange } from '../../model/range.ts';
import {
  keysVisited,
  type LeaseId,
  type RangeOperationResult,
  type RangeRequest,
  type RangeResult,
  type Revision,
  type TxnRequest,
  type TxnResult,
} from '../../model/transaction.ts';
import {
  attachmentEnd,
  attachmentKey,
  decodeState,
  HASH_OF_NOTHING,
  hashVersion,
  headerOf,
  keyOfAttachment,
  keyOfLive,
  liveEnd,
  liveKey,
  STATE_KEY,
  type State,
} from '../layout.ts';
import type { StepRunner } from '../step-runner.ts';
import { STEP_HEADERS, type Steps, scanInSteps, tryInOneStep } from '../steps.ts';
import { type PastTables, versionAt } from './past.ts';
import { checkedRevisionInTxn, readKey, readRange, readRevision } from './read.ts';
import { readTxn } from './read-txn.ts';

/** The most concurrent long reads of earlier revisions. Each may take memory for all changes since its revision. */
const PAST_READS_MAX = 2;
const EVERY_KEY = prefixRange(new Uint8Array(0));

/** A read of one view of the table. */
type Read<T> = (table: TableReader, state: State) => Steps<T>;

export class Reader {
  readonly #store: Store;
  readonly #runner: StepRunner;
  readonly #past: PastTables;
  readonly #pastReads = new ConcurrencyLimit(PAST_READS_MAX);
  #state: State;
  #dataVersion: number;

  constructor(store: Store, runner: StepRunner, past: PastTables) {
    this.#store = store;
    this.#runner = runner;
    this.#past = past;
    this.#state = decodeState(store.committed.get(STATE_KEY));
    this.#dataVersion = store.dataVersion;
  }

  /** Returns `undefined` if the answer would take longer than a fraction of a millisecond. */
  rangeSync(request: RangeRequest): RangeResult | undefined {
    const { committed } = this.#store;
    const state = this.#stateOf(committed);
    if (isSingle(request) && !request.revision) {
      return answerOf(state, readKey(request, committed.get(liveKey(request.key), true)));
    }
    if (this.#isLong(request, state)) return undefined;
    const result = tryInOneStep(this.#range(committed, state, request));
    return result && answerOf(state, result.value);
  }

  /** Whether a range cannot be read in one step, so that an attempt would waste the time of others. */
  #isLong(request: RangeRequest, state: State): boolean {
    const revision = readRevision(request, state);
    if (isSingle(request)) return false;
    // A rollback to an earlier revision takes long, even if the range has few keys.
    if (revision < state.revision) return !this.#past.has(revision);
    const { start, end } = interval(request);
    const count = this.#store.committed.count(liveKey(start), liveEnd(end));
    return keysVisited(request, count) > STEP_HEADERS;
  }

  async range(request: RangeRequest, call: CallOptions): Promise<RangeResult> {
    const isPast = Boolean(request.revision);
    if (isSingle(request) && !isPast) return this.rangeSync(request)!;
    const read: Read<RangeResult> = (table, state) => this.#answer(table, state, request);
    const isLong = this.#isLong(request, this.#stateOf(this.#store.committed));
    return isLong ? this.#runInSlices(read, call, isPast) : this.#run(read, call, isPast);
  }

  /** `isPast`: a range of the transaction names a revision. */
  txn(request: TxnRequest, call: CallOptions, isPast: boolean): Promise<TxnResult> {
    return this.#run((table, state) => this.#readTxn(table, state, request), call, isPast);
  }

  leaseKeys(id: LeaseId, call: CallOptions & LeaseKeysRequest): Promise<Bytes[]> {
    const { firstIn } = call;
    const read: Read<Bytes[]> = function* (table) {
      const keys: Bytes[] = [];
      for (const range of firstIn ?? [EVERY_KEY]) {
        const { start, end } = interval(range);
        const last = end ? attachmentKey(id, end) : attachmentEnd(id);
        yield* scanInSteps(table, attachmentKey(id, start), last, (stored) => {
          keys.push(keyOfAttachment(stored));
          return !firstIn;
        });
      }
      return keys;
    };
    return this.#run(read, call, false);
  }

  hash(revision: Revision, call: CallOptions): Promise<StoreHash> {
    return this.#run((table, state) => this.#hash(table, state, revision), call, revision > 0);
  }

  async #run<T>(read: Read<T>, call: CallOptions, isPast: boolean): Promise<T> {
    // A short read is never queued among long reads, even if it cannot run immediately.
    const short = this.#runner.isBusy
      ? await this.#runner.runShort(this.#tryFirstStep(read, call), call.signal)
      : this.#runner.runSync(this.#onCommitted(read));
    return short ? short.value : this.#runInSlices(read, call, isPast);
  }

  #onCommitted<T>(read: Read<T>): Steps<T> {
    const { committed } = this.#store;
    return read(committed, this.#stateOf(committed));
  }

  // biome-ignore lint/correctness/useYield: it has one step.
  *#tryFirstStep<T>(read: Read<T>, call: CallOptions): Steps<{ readonly value: T } | undefined> {
    call.authorize?.();
    return tryInOneStep(this.#onCommitted(read));
  }

  /** All long reads begin here, except those of transactions that write. */
  #runInSlices<T>(read: Read<T>, call: CallOptions, isPast: boolean): Promise<T> {
    if (call.onlyIfCheap) throw TOO_COSTLY;
    const run = (): Promise<T> => this.#runner.run(this.#onSnapshot(read), call.signal);
    return isPast ? this.#pastReads.run(run, call.signal) : run();
  }

  *#onSnapshot<T>(read: Read<T>): Steps<T> {
    const snapshot = this.#store.snapshot();
    try {
      return yield* read(snapshot, decodeState(snapshot.get(STATE_KEY)));
    } finally {
      snapshot.release();
    }
  }

  /** The state of the committed table. It is decoded again only after a change. */
  #stateOf(committed: TableReader): State {
    const { dataVersion } = this.#store;
    if (dataVersion !== this.#dataVersion) {
      this.#state = decodeState(committed.get(STATE_KEY));
      this.#dataVersion = dataVersion;
    }
    return this.#state;
  }

  *#answer(table: TableReader, state: State, request: RangeRequest): Steps<RangeResult> {
    return answerOf(state, yield* this.#range(table, state, request));
  }

  *#range(table: TableReader, state: State, request: RangeRequest): Steps<RangeOperationResult> {
    const revision = readRevision(request, state);
    if (isSingle(request) && revision < state.revision) {
      return readKey(request, yield* versionAt(table, request.key, revision));
    }
    return yield* this.#rangeAt(revision, table, state, request);
  }

  #rangeAt(
    revision: Revision,
    table: TableReader,
    state: State,
    request: RangeRequest,
  ): Steps<RangeOperationResult> {
    if (revision === state.revision) return readRange(table, request);
    return this.#past.read(revision, (past) => readRange(past, request));
  }

  *#readTxn(table: TableReader, state: State, request: TxnRequest): Steps<TxnResult> {
    // Single keys use the rolled-back table, too, so that many of them at one revision need only one rollback.
    const read = (range: RangeRequest) =>
      this.#rangeAt(checkedRevisionInTxn(range, state), table, state, range);
    return { header: headerOf(state), ...(yield* readTxn(table, request, read)) };
  }

  *#hash(table: TableReader, state: State, wanted: Revision): Steps<StoreHash> {
    const revision = readRevision({ key: STATE_KEY, revision: wanted }, state);
    const hash = yield* revision === state.revision
      ? hashTable(table)
      : this.#past.read(revision, hashTable);
    return { hash, revision, compactRevision: state.compactRevision };
  }
}

function* hashTable(table: TableReader): Steps<number> {
  let hash = HASH_OF_NOTHING;
  const start = liveKey(new Uint8Array(0));
  yield* scanInSteps(table, start, liveEnd(undefined), (stored, record) => {
    hash = hashVersion(hash, keyOfLive(stored), record);
    return true;
  });
  return hash;
}

function answerOf(state: State, { kvs, more, count }: RangeOperationResult): RangeResult {
  return { header: headerOf(state), kvs, more, count };
}
