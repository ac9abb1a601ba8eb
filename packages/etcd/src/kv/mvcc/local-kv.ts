/**
 * Implements the kv contract on top of a `Store`. All embedded stores share this code.
 *
 * Writes go through the group commit in `write/committer.ts`, while most renewals only update
 * memory. A read takes its data and its revision from the same view of the committed table, so it's
 * consistent and only sees durable data. After a failed commit, only range reads, read-only
 * transactions, checksums, and backups keep working.
 */

import { type Clock, HoldfastError } from 'holdfast';
import { abortError, backendClosed, type Random, withOutcome } from 'holdfast/backend';
import {
  backupTooSlow,
  checkRaise,
  getInt64,
  revisionByClock,
  type Snapshot,
  type Store,
  waitAtMost,
} from 'holdfast/internal';
import type { CallOptions, StoreHash, TxnOptions, WatchOptions } from '../contract.ts';
import { checkEpoch } from '../model/epoch.ts';
import type {
  LeaseGrant,
  LeaseGrantRequest,
  LeaseInfo,
  LeaseKeysRequest,
  LeaseRenewal,
} from '../model/lease.ts';
import type { AlarmName, KvMetricsSnapshot, Status } from '../model/status.ts';
import type {
  Header,
  LeaseId,
  RangeRequest,
  RangeResult,
  Revision,
  TxnRequest,
  TxnResult,
} from '../model/transaction.ts';
import { refusedWatch } from '../model/watch/queue.ts';
import { refusalOfWatch, type Watch, type WatchRequest } from '../model/watch/watch.ts';
import { dump } from './backup.ts';
import { checkNumber, checkRange, checkTxn, type Limits } from './check.ts';
import { Compactor, compactionPending, type Retention } from './compaction.ts';
import { EventLoopYielder } from './event-loop-yielder.ts';
import {
  dataBytes,
  decodeState,
  encodeState,
  headerOf,
  IDENTITY_KEY,
  STATE_KEY,
} from './layout.ts';
import { LeaseManager } from './lease-manager.ts';
import { PastTables } from './read/past.ts';
import { compactedError, readRevision } from './read/read.ts';
import { Reader } from './read/reader.ts';
import { Space } from './space.ts';
import { StepRunner } from './step-runner.ts';
import type { Steps } from './steps.ts';
import { WatchHub } from './watch/watch-hub.ts';
import { Committer } from './write/committer.ts';
import type { Writer } from './write/writer.ts';

export interface LocalKvOptions extends Retention {
  readonly store: Store;
  readonly clock: Clock;
  readonly random: Random;
  readonly limits: Limits;
  readonly leaseTtlMsMin: number;
  /** Resolves after the event loop has run. Long reads wait for it between two slices. */
  readonly yieldToEventLoop: () => Promise<void>;
  /** Puts and lease grants are rejected once the data exceeds this many bytes. */
  readonly quotaBytes: number;
  /** How often a quiet watch that asked for progress gets a notification. */
  readonly progressIntervalMs: number;
  /** The term that `status` reports. It rises when another process takes over the store. */
  readonly term: bigint;
  readonly version: string;
  /** The revision of a new store, if it is above 1. */
  readonly firstRevision?: Revision;
}

/** How long a compaction waits for watches that are behind. */
const CATCH_UP_MS_MAX = 1_000;
/** The memory that tables of earlier revisions may use if past revisions have no limit. */
const PAST_BYTES_MAX = 256 * 1024 * 1024;

const NO_OPTIONS: TxnOptions = {};

export class LocalKv {
  readonly #options: LocalKvOptions;
  readonly #store: Store;
  readonly #hub: WatchHub;
  readonly #committer: Committer;
  readonly #leaseManager: LeaseManager;
  readonly #space: Space;
  readonly #backups = new Set<Snapshot>();
  readonly #identity: bigint;
  readonly #runner: StepRunner;
  readonly #yielder: EventLoopYielder;
  readonly #past: PastTables;
  readonly #reader: Reader;
  readonly #compactor: Compactor;
  #cancelTick: () => void = () => {};
  #closing: Promise<void> | undefined;
  #failure: HoldfastError | undefined;

  /**
   * Opens the kv on a store. A new store gets its identity. Each later start raises the revision to
   * `revisionByClock`, because a store whose files were all overwritten in place with an older copy cannot detect that.
   */
  static async open(options: LocalKvOptions): Promise<LocalKv> {
    const { store, random, clock, firstRevision = 1 } = options;
    const isFresh = !store.committed.get(IDENTITY_KEY);
    if (isFresh) {
      const identity = random.bytes(8);
      identity[0] = identity[0]! & 0x7f;
      await store.commit((table) => {
        table.put(IDENTITY_KEY, identity);
        const state = decodeState(table.get(STATE_KEY));
        if (firstRevision > state.revision)
          table.put(STATE_KEY, encodeState({ ...state, revision: firstRevision }));
      });
    }
    const kv = new LocalKv(options, isFresh ? 0 : revisionByClock(clock.wall()));
    await kv.#leaseManager.load(store.committed);
    return kv;
  }

  private constructor(options: LocalKvOptions, revisionMin: Revision) {
    this.#options = options;
    this.#store = options.store;
    const state = decodeState(this.#store.committed.get(STATE_KEY));
    this.#identity = getInt64(this.#store.committed.get(IDENTITY_KEY)!, 0);
    const { clock, yieldToEventLoop } = options;
    this.#runner = new StepRunner({ now: () => clock.now(), yieldToEventLoop });
    this.#yielder = new EventLoopYielder(options);
    this.#past = new PastTables(this.#store, clock, options.retainBytes || PAST_BYTES_MAX);
    this.#reader = new Reader(this.#store, this.#runner, this.#past);
    this.#compactor = new Compactor(options, () => this.#committer);
    this.#hub = new WatchHub(this.#store, state, this.#runner, revisionMin);
    this.#leaseManager = new LeaseManager(
      { clock: options.clock, random: options.random, ttlMsMin: options.leaseTtlMsMin },
      () => this.#committer,
    );
    const { leases } = this.#leaseManager;
    const { store, quotaBytes, limits } = options;
    this.#space = new Space({ store, leases, quotaBytes, ...limits });
    this.#committer = new Committer({
      store: this.#store,
      state,
      revisionMin,
      leases,
      requestBytesMax: limits.requestBytesMax,
      clock,
      yieldToEventLoop,
      onRoundStart: (writer) => this.#space.trim(writer),
      publish: (next, revisions) => {
        this.#hub.publish(next, revisions);
        if (revisions.length === 0) return;
        this.#past.published(revisions);
        this.#compactor.published(this.#store.committed, next);
      },
      onFailure: (error) => this.#fail(error),
    });
    this.#scheduleTick();
    if (compactionPending(this.#store.committed, state.compactRevision)) {
      void this.#compactor.start();
    }
  }

  async range(request: RangeRequest, call: CallOptions = {}): Promise<RangeResult> {
    const turn = this.#yielder.overdueTurn();
    if (turn) await turn;
    this.#ensureOpen(call.signal);
    checkRange(request);
    return this.#reader.range(request, call);
  }

  /** Returns `undefined` if the answer would block the event loop for too long. */
  rangeSync(request: RangeRequest): RangeResult | undefined {
    this.#ensureOpen(undefined);
    checkRange(request);
    return this.#reader.rangeSync(request);
  }

  /** Not `async`, because every write would pay for the promise. */
  txn(request: TxnRequest, call: TxnOptions = NO_OPTIONS): Promise<TxnResult> {
    const turn = this.#yielder.overdueTurn();
    if (turn) return turn.then(() => this.txn(request, call));
    try {
      this.#ensureOpen(call.signal);
      const counts = checkTxn(request, this.#options.limits);
      if (counts.writes === 0) return this.#reader.txn(request, call, counts.pastReads > 0);
      this.#ensureWritable(undefined);
      const write = (writer: Writer): TxnResult | Promise<TxnResult> => {
        checkEpoch(call.readInEpoch, writer.epochNumber);
        if (counts.puts > 0) this.#requireSpace(writer, request);
        const { succeeded, results, revision, unfinished } = writer.txn(request, call.onlyIfCheap);
        const result = {
          header: { revision, epochNumber: writer.epochNumber },
          succeeded,
          results,
        };
        return unfinished.length === 0 ? result : this.#complete(unfinished, result);
      };
      return this.#committer.submit(write, call, counts.operations === 1 && counts.puts === 1);
    } catch (error) {
      return Promise.reject(error);
    }
  }

  /** Runs the long reads of a transaction while the store makes its writes durable. */
  #complete(unfinished: readonly Steps<void>[], result: TxnResult): Promise<TxnResult> {
    const read = (steps: Steps<void>) => this.#runner.run(steps);
    const complete = Promise.all(unfinished.map(read)).then(
      () => result,
      (error) => {
        throw withOutcome(HoldfastError.from(error), 'unknown');
      },
    );
    // If the commit fails, the caller never gets this promise.
    complete.catch(() => {});
    return complete;
  }

  watch(request: WatchRequest, { signal, group }: WatchOptions = {}): Watch {
    const refusal = refusalOfWatch(request);
    try {
      this.#ensureOwner(signal);
    } catch (error) {
      return refusedWatch(HoldfastError.from(error, 'rejected'));
    }
    if (refusal) return refusedWatch(refusal);
    return this.#hub.watch(request, group).queue.failOnAbort(signal);
  }

  async grantLease(request: LeaseGrantRequest, call: CallOptions = {}): Promise<LeaseGrant> {
    this.#ensureWritable(call.signal);
    const admit = (writer: Writer): void => this.#requireSpace(writer);
    const { id, ttlMs } = await this.#leaseManager.grant(request, admit, call);
    return { header: this.#header(), id, ttlMs };
  }

  async keepAlive(id: LeaseId, call: CallOptions = {}): Promise<LeaseRenewal> {
    const turn = this.#yielder.overdueTurn();
    if (turn) await turn;
    this.#ensureOwner(call.signal);
    // Read before the renewal, so that its revision is never later than that of a revocation.
    const header = this.#header();
    const { ttlMs } = await this.#leaseManager.keepAlive(id, call);
    return { header, id, ttlMs };
  }

  /** Returns `undefined` if the renewal must wait for a commit, or if the lease is ending. */
  keepAliveSync(id: LeaseId): LeaseRenewal | undefined {
    this.#ensureOwner(undefined);
    const lease = this.#leaseManager.renewSync(id);
    return lease && { header: this.#header(), id, ttlMs: lease.ttlMs };
  }

  async revokeLease(id: LeaseId, call: CallOptions = {}): Promise<Header> {
    this.#ensureWritable(call.signal);
    const revision = await this.#leaseManager.revoke(id, call);
    return { revision, epochNumber: this.#hub.state.epochNumber };
  }

  async leaseInfo(id: LeaseId, call: CallOptions & LeaseKeysRequest = {}): Promise<LeaseInfo> {
    await this.#yielder.overdueTurn();
    this.#ensureOwner(call.signal);
    const lease = await this.#leaseManager.living(id);
    const info = {
      header: this.#header(),
      id,
      grantedTtlMs: lease.ttlMs,
      remainingTtlMs: Math.max(0, lease.deadlineMs - this.#options.clock.now()),
    };
    if (!call.keys) return info;
    return { ...info, keys: await this.#reader.leaseKeys(id, call) };
  }

  /** Waits for watches that are behind, so that a compaction does not remove their events. */
  async #waitForWatches(): Promise<void> {
    await waitAtMost(this.#options.clock, CATCH_UP_MS_MAX, this.#hub.caughtUp());
  }

  async compact(
    revision: Revision,
    call: CallOptions & { readonly physical?: boolean } = {},
  ): Promise<Header> {
    this.#ensureWritable(call.signal);
    checkNumber(revision, 'revision');
    await this.#waitForWatches();
    await this.#committer.submit((writer) => {
      const { state } = writer;
      if (revision <= state.compactRevision) throw compactedError(revision, state);
      readRevision({ key: STATE_KEY, revision }, state);
      writer.updateState({ compactRevision: revision });
    }, call);
    const removal = this.#compactor.start();
    if (call.physical) await removal;
    return this.#header();
  }

  async raiseEpoch(
    epochNumber: number,
    call: CallOptions & { readonly above?: Revision | undefined } = {},
  ): Promise<Header> {
    this.#ensureWritable(call.signal);
    checkRaise(epochNumber, call.above);
    await this.#committer.submit((writer) => {
      if (epochNumber > writer.epochNumber) writer.updateState({ epochNumber });
      writer.skipTo(call.above ?? 0);
    }, call);
    return this.#header();
  }

  metrics(): KvMetricsSnapshot {
    const { leases, expired } = this.#leaseManager;
    return {
      leases: leases.size,
      leasesExpired: expired,
      renewalsLate: leases.renewedLate,
      watches: this.#hub.size,
      watchLagRevisions: this.#hub.lagRevisions,
    };
  }

  onCommit(listener: (ms: number) => void): void {
    this.#committer.onCommit = listener;
  }

  async status(call: CallOptions = {}): Promise<Status> {
    await this.#yielder.overdueTurn();
    this.#ensureOwner(call.signal);
    const { state } = this.#hub;
    const { totalBytes, inUseBytes } = this.#store.size();
    const { bytes: leaseBytes } = this.#leaseManager.leases;
    const alarms: AlarmName[] = [];
    if (state.noSpace) alarms.push('no-space');
    if (state.corrupt) alarms.push('corrupt');
    return {
      header: headerOf(state),
      clusterId: this.#identity,
      memberId: this.#identity,
      leader: this.#identity,
      term: this.#options.term,
      compactRevision: state.compactRevision,
      version: this.#options.version,
      sizeBytes: totalBytes + leaseBytes,
      sizeInUseBytes: inUseBytes + leaseBytes,
      quotaBytes: this.#options.quotaBytes,
      alarms,
    };
  }

  close(): Promise<void> {
    this.#closing ??= this.#close();
    return this.#closing;
  }

  async leases(): Promise<readonly LeaseId[]> {
    this.#ensureOwner(undefined);
    return this.#runner.run(this.#leaseManager.leases.ids());
  }

  async setAlarm(alarm: AlarmName, on: boolean): Promise<void> {
    this.#ensureWritable(undefined);
    if (alarm === 'no-space' && !on) {
      // The next write must find the space that a compaction frees.
      await this.#compactor.settled();
    }
    const change = alarm === 'no-space' ? { noSpace: on, isNoSpaceForced: on } : { corrupt: on };
    await this.#committer.submit((writer) => writer.updateState(change));
  }

  async hash(revision: Revision = 0, call: CallOptions = {}): Promise<StoreHash> {
    this.#ensureOpen(call.signal);
    return this.#reader.hash(revision, call);
  }

  async *backup(): AsyncGenerator<Uint8Array> {
    this.#ensureOpen(undefined);
    const snapshot = this.#store.snapshot();
    this.#backups.add(snapshot);
    try {
      for (const chunk of dump(snapshot)) {
        yield chunk;
        await this.#options.yieldToEventLoop();
        if (!this.#backups.has(snapshot)) throw backupTooSlow();
      }
    } finally {
      this.#endBackup(snapshot);
    }
  }

  #endBackup(snapshot: Snapshot): void {
    this.#backups.delete(snapshot);
    snapshot.release();
  }

  #header(): Header {
    return headerOf(this.#hub.state);
  }

  #ensureWritable(signal: AbortSignal | undefined): void {
    if (this.#failure) throw this.#failure;
    this.#ensureOpen(signal);
  }

  /** Checks that this process still owns the store. Answers from memory would not notice a loss otherwise. */
  #ensureOwner(signal: AbortSignal | undefined): void {
    this.#ensureWritable(signal);
    this.#store.ensureReadable();
  }

  /** Ignores `#failure`, because reads still work after a failed commit. */
  #ensureOpen(signal: AbortSignal | undefined): void {
    if (this.#closing) throw backendClosed();
    if (signal?.aborted) throw abortError(signal, 'rejected');
  }

  #requireSpace(writer: Writer, request?: TxnRequest): void {
    // A backup keeps in memory what was overwritten since it began. If that is too much, the backup ends.
    const isHeld = (): boolean =>
      this.#store.size().inUseBytes - dataBytes(writer.table) > this.#options.quotaBytes / 2;
    if (this.#backups.size > 0 && isHeld()) {
      for (const snapshot of this.#backups) this.#endBackup(snapshot);
    }
    this.#space.require(writer, request);
  }

  #scheduleTick(): void {
    const { clock, progressIntervalMs, random } = this.#options;
    const atMs = clock.now() + progressIntervalMs * (1 + random.next() / 10);
    const tick = (): void => {
      this.#hub.tick();
      this.#scheduleTick();
    };
    this.#cancelTick = clock.wakeAt(atMs, tick, true);
  }

  #fail(error: HoldfastError): void {
    this.#failure = error;
    this.#cancelTick();
    this.#hub.failAll(error);
    void this.#leaseManager.close();
  }

  async #close(): Promise<void> {
    this.#cancelTick();
    this.#committer.stopAccepting(backendClosed());
    await this.#leaseManager.close();
    await this.#committer.settled();
    await this.#compactor.stop();
    this.#hub.failAll(backendClosed());
    this.#runner.stop(backendClosed());
    this.#past.clear();
    await this.#store.close();
  }
}
