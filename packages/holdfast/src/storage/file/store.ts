/**
 * The durable store. The whole table is in memory. Each batch of changes is appended to a journal. From time
 * to time the table is written to a checkpoint, after which the older part of the journal is removed.
 *
 * Commits change the table at once. Readers see the state before a batch until the batch is synced and this
 * process is known to own the directory still.
 */
import { fdatasync, fdatasyncSync } from 'node:fs';
import type { Bytes } from '../../base/bytes.ts';
import type { Clock } from '../../base/clock.ts';
import { backendClosed, type HoldfastError, withOutcome } from '../../model/errors.ts';
import { storeStoppedError } from '../stopped.ts';
import type { OrderedTable } from '../table/ordered-table.ts';
import type { Snapshot, Store, Table, TableReader } from '../table.ts';
import type { Checkpoints } from './checkpoint/checkpoints.ts';
import type { Pace } from './checkpoint/format.ts';
import { DiskReserve } from './disk-reserve.ts';
import { fencedOut, isNoSpace, journalDeleted, storageFailed } from './errors.ts';
import type { Format } from './format.ts';
import { Batch, type PendingCommit } from './journal/batch.ts';
import type { Position } from './journal/format.ts';
import type { Journal } from './journal/journal.ts';
import type { JournalStart } from './journal/recovery.ts';
import { SyncPolicy, type SyncThread } from './journal/sync-policy.ts';
import { isOwned } from './owner.ts';
import { type ProgressRecord, raiseProgressFile } from './progress-file.ts';
import type { OwnedDirectory } from './take-directory.ts';

/** A checkpoint is due when the journal has grown by this much or by a part of the table, whichever is more. */
const CHECKPOINT_BYTES = 2 ** 25;
/** A fraction of the table's size. A longer journal of small changes would replay more slowly than the table loads. */
const CHECKPOINT_PART = 1 / 8;
/** Before the store closes, a checkpoint is due after this fraction of the usual journal growth. */
const CLOSING_PART = 1 / 8;
/**
 * While a checkpoint is written, the journal should grow by at most this fraction of `#checkpointDistance`,
 * because a restart replays that part. Otherwise the checkpoint speeds up.
 */
const OVERLAP_PART = 1 / 4;
/**
 * A checkpoint keeps removed records in memory. So the table's growth is limited meanwhile: a sixteenth of its quota
 * from the start, and another quarter in proportion to the checkpoint's progress. Commits beyond that wait.
 */
const GROWTH_AT_ONCE = 1 / 16;
const GROWTH_IN_PROPORTION = 1 / 4;
/** For how long batches may follow each other before the event loop runs. */
const TURN_MS = 1;
/** How far the progress file may be behind the journal. */
const PROGRESS_FILE_LAG_MS = 1_000;
/** The minimum time between checks that the journal still exists. Replacing the directory by a copy takes longer. */
const JOURNAL_CHECK_MS = 2;

export interface FileStoreOptions extends OwnedDirectory {
  readonly format: Format;
  readonly clock: Clock;
  readonly table: OrderedTable;
  readonly journal: Journal;
  readonly checkpoints: Checkpoints;
  readonly quotaBytes: number;
  readonly requestBytesMax: number;
  /** Bytes that former owners have written to the journal since the last checkpoint. */
  readonly olderJournalBytes: number;
  readonly checkpointEveryBytes?: number | undefined;
  readonly syncThread?: SyncThread | undefined;
}

export class FileStore implements Store {
  readonly #options: FileStoreOptions;
  readonly #syncPolicy: SyncPolicy;
  readonly #reserve: DiskReserve;
  /** The commit that is not evaluated yet. */
  #waiting: PendingCommit | undefined;
  /** The batch that is evaluated and not written yet. */
  #open: Batch | undefined;
  /** The batch that is written and not synced yet. */
  #inFlight: Batch | undefined;
  /** Settles when the batch in flight has been synced, or has failed. */
  #writing: Promise<void> | undefined;
  #spareBuffer: Bytes | undefined;
  #isEvaluating = false;
  #isScheduled = false;
  /** A batch was evaluated since the event loop last ran. */
  #hadTurn = false;
  #yieldAtMs = 0;
  #reserving: Promise<void> | undefined;
  #checkpointing: Promise<void> | undefined;
  #checkpointedBytes: number;
  /** While the table uses more memory than this, commits wait for the next chunk of the checkpoint. */
  #usedBytesMax = Number.POSITIVE_INFINITY;
  #dataVersion = 0;
  #failure: HoldfastError | undefined;
  #isClosingSoon = false;
  #closing: Promise<void> | undefined;
  #idle: (() => void) | undefined;
  /** The last batch that was acknowledged. */
  #acknowledged: Position;
  #journalCheckAtMs = 0;
  #cancelProgressFileUpdate: (() => void) | undefined;

  constructor(options: FileStoreOptions) {
    this.#options = options;
    this.#syncPolicy = new SyncPolicy(options.clock, options.syncThread);
    this.#reserve = new DiskReserve({ ...options, batchBytes: options.format.batchBytes });
    this.#checkpointedBytes = -options.olderJournalBytes;
    this.#acknowledged = options.journal.position;
    // Former owners may have left a long journal.
    this.#checkpointIfDue();
  }

  /** The durable table. Throws when another process has taken over. */
  get committed(): TableReader {
    this.ensureReadable();
    return this.#durable;
  }

  get #durable(): OrderedTable {
    return (this.#inFlight ?? this.#open)?.before.materialize() ?? this.#options.table;
  }

  /** Throws when another process has taken over. The check is cached, so it is cheap. */
  ensureReadable(): void {
    if (this.#isEvaluating) throw new Error('a commit must read the table that it gets');
    if (this.#closing) throw backendClosed();
    try {
      this.#options.ownership.ensureReadable();
    } catch (error) {
      const failure = storageFailed(error);
      this.#stop(failure);
      throw failure;
    }
  }

  get dataVersion(): number {
    return this.#dataVersion;
  }

  get isBatchFull(): boolean {
    return (this.#open?.length ?? 0) >= this.#options.format.batchBytes;
  }

  get isDiskReserveLow(): boolean {
    return this.#reserve.isLow;
  }

  get isDiskFull(): boolean {
    return this.#reserve.isExhausted;
  }

  size(): { readonly totalBytes: number; readonly inUseBytes: number } {
    const { usedBytes, allocatedBytes } = this.#options.table;
    return { totalBytes: allocatedBytes, inUseBytes: usedBytes };
  }

  snapshot(): Snapshot {
    this.ensureReadable();
    return this.#durable.snapshot();
  }

  /** Reserves disk space for a request of `requestBytes` first. If that fails, `callback` sees `isDiskFull`. */
  commit<T>(callback: (table: Table) => T, requestBytes = 0): Promise<T> {
    if (this.#failure) return Promise.reject(withOutcome(this.#failure, 'rejected'));
    if (this.#closing) return Promise.reject(backendClosed());
    this.#reserve.expect(requestBytes);
    return new Promise<T>((resolve, reject) => {
      let result: T;
      const run = (table: Table): void => {
        result = callback(table);
      };
      this.#waiting = { run, resolve: () => resolve(result), reject };
      this.#schedule();
    });
  }

  /** Raises the numbers in the progress file. Throws when another process has taken over. */
  record(reached: Partial<ProgressRecord>, options?: { readonly sync: boolean }): void {
    const { directory, ownership } = this.#options;
    ownership.ensureOwned();
    raiseProgressFile(directory, ownership.term, reached, options);
  }

  /** Shortens the journal while commits go on, so that the next start has little to replay. */
  async prepareClose(): Promise<void> {
    await this.#checkpointing;
    if (this.#failure || this.#closing) return;
    this.#isClosingSoon = true;
    if (this.#inFlight) await this.#writing;
    else this.#checkpointIfDue();
    await this.#checkpointing;
  }

  close(): Promise<void> {
    this.#closing ??= this.#close().finally(() => this.#options.close());
    return this.#closing;
  }

  async #close(): Promise<void> {
    const { journal, table, checkpoints, checkpointEveryBytes = CHECKPOINT_BYTES } = this.#options;
    if (!this.#failure && (this.#waiting || this.#open || this.#inFlight)) {
      await new Promise<void>((resolve) => {
        this.#idle = resolve;
      });
    }
    // Other processes wait for this one, and the journal has all changes. So only a small table gets a last
    // checkpoint, which makes the next start faster.
    const isSmall = !this.#failure && table.usedBytes < checkpointEveryBytes;
    if (!isSmall) await checkpoints.close();
    await this.#writing;
    await this.#reserving;
    await this.#checkpointing;
    this.#isClosingSoon = true;
    if (isSmall && !this.#failure) this.#checkpointIfDue();
    await this.#checkpointing;
    await checkpoints.close();
    this.#cancelProgressFileUpdate?.();
    if (!this.#failure) this.#recordPosition(journal.position);
    await journal.close();
  }

  /** The first batch of an event-loop turn is evaluated at once. `#planNextTurn` starts the later ones. */
  #schedule(): void {
    if (this.#isScheduled) return;
    this.#isScheduled = true;
    if (!this.#hadTurn) void Promise.resolve().then(this.#turnIfScheduled);
  }

  #turn(): void {
    this.#isScheduled = false;
    if (this.#failure || this.#reserving) return;
    const startMs = this.#options.clock.now();
    const hasMemory = this.#options.table.usedBytes <= this.#usedBytesMax;
    const commit = hasMemory ? this.#waiting : undefined;
    if (commit && this.#reserve.isReady) this.#evaluate(commit);
    else if (commit && !this.#inFlight && !this.#open) this.#extendReserve();
    // After a commit that failed half-way, the batch is never written.
    if (this.#open && !this.#inFlight && !this.#failure) this.#write(this.#open);
    this.#planNextTurn(startMs);
  }

  /** Lets callers write again after their answer without waiting for the event loop, for up to `TURN_MS`. */
  #planNextTurn(startMs: number): void {
    if (!this.#hadTurn) {
      this.#hadTurn = true;
      this.#yieldAtMs = startMs + TURN_MS;
      setImmediate(() => {
        this.#hadTurn = false;
        this.#turnIfScheduled();
      });
    }
    // This runs after all promises that the answers settle, so the requests of their callers form one batch.
    if (this.#options.clock.now() < this.#yieldAtMs)
      void Promise.resolve().then(() => process.nextTick(this.#turnIfScheduled));
  }

  readonly #turnIfScheduled = (): void => {
    if (this.#isScheduled) this.#turn();
  };

  #evaluate(commit: PendingCommit): void {
    const { table } = this.#options;
    if (this.isBatchFull) return;
    this.#waiting = undefined;
    this.#open ??= new Batch(table, this.#options.format.log, this.#spareBuffer);
    this.#spareBuffer = undefined;
    // Readers run while the pool syncs, and need the state before this batch. It is cheapest to materialize
    // before the first change.
    if (this.#inFlight || !this.#syncsOnMain) this.#open.before.materialize();
    this.#open.commits.push(commit);
    this.#isEvaluating = true;
    try {
      commit.run(this.#open);
    } catch (error) {
      this.#stop(storeStoppedError(error));
    } finally {
      this.#isEvaluating = false;
    }
  }

  #write(batch: Batch): void {
    this.#open = undefined;
    this.#inFlight = batch;
    const { journal } = this.#options;
    if (batch.isEmpty) return void this.#settle(batch);
    let fd: number;
    try {
      fd = journal.write(batch.bytes, batch.length);
    } catch (error) {
      if (isNoSpace(error)) this.#writing = this.#writeInCheckpoint(batch);
      else this.#stop(storageFailed(error));
      return;
    }
    if (this.#syncsOnMain) this.#syncOnMain(fd, batch);
    else this.#writing = this.#syncInPool(fd, batch);
  }

  get #syncsOnMain(): boolean {
    return this.#syncPolicy.thread === 'main' && !this.#checkpointing;
  }

  #syncOnMain(fd: number, batch: Batch): void {
    try {
      this.#syncPolicy.measure(() => fdatasyncSync(fd));
    } catch (error) {
      this.#stop(storageFailed(error));
      return;
    }
    this.#settle(batch);
  }

  #syncInPool(fd: number, batch: Batch): Promise<void> {
    return new Promise((resolve) => {
      fdatasync(fd, (error) => {
        this.#syncPolicy.countPoolSync();
        if (error) this.#stop(storageFailed(error));
        else this.#settle(batch);
        resolve();
      });
    });
  }

  /**
   * Makes a batch durable that does not fit into the journal on a full disk. It is written as part of a
   * checkpoint, which has reserved disk space. The journal then starts again and reuses its own space.
   */
  async #writeInCheckpoint(batch: Batch): Promise<void> {
    const { journal, table } = this.#options;
    const snapshot = table.snapshot();
    const { term, number } = journal.segment;
    const segment = { term, number: number + 1 };
    try {
      const position = journal.assignPosition(batch.bytes, batch.length);
      await this.#checkpointing;
      await this.#writeCheckpoint(snapshot, { position, segment, isSegmentPending: true });
      await journal.restart();
    } catch (error) {
      this.#stop(storageFailed(error));
      return;
    }
    this.#settle(batch);
  }

  /** The batch is durable. Acknowledges its commits if this process still owns the directory. */
  #settle(batch: Batch): void {
    if (this.#failure) return;
    try {
      this.#options.ownership.ensureOwned();
      this.#ensureJournalExists();
    } catch (error) {
      this.#stop(storageFailed(error));
      return;
    }
    this.#inFlight = undefined;
    this.#spareBuffer ??= batch.reusable;
    batch.before.release();
    this.#dataVersion++;
    for (const commit of batch.commits) commit.resolve();
    this.#acknowledged = this.#options.journal.position;
    this.#scheduleProgressFileUpdate();
    this.#options.table.defragment();
    this.#checkpointIfDue();
    if (this.#waiting || this.#open) this.#schedule();
    else this.#idle?.();
  }

  #extendReserve(): void {
    this.#reserving = this.#reserve
      .extend(this.#checkpointing)
      .catch((error) => this.#stop(storageFailed(error)))
      .finally(() => {
        this.#reserving = undefined;
        this.#schedule();
      });
  }

  /** No batch may be in flight, because the position of the journal must be that of the durable table. */
  #checkpointIfDue(): void {
    const { journal } = this.#options;
    // Postponed while the spare file is being filled: the checkpoint would wait, and keep removed records in memory.
    const mustWait = this.#options.checkpoints.isFilling && !this.#closing;
    if (this.#checkpointing || mustWait) return;
    const grownBytes = journal.writtenBytes - this.#checkpointedBytes;
    if (grownBytes < (this.#isClosingSoon ? CLOSING_PART : 1) * this.#checkpointDistance) return;
    const { position, segment } = journal;
    this.#checkpointing = this.#writeCheckpoint(this.#durable.snapshot(), { position, segment })
      .catch((error) => this.#warnOfCheckpoint(error))
      .finally(() => {
        this.#checkpointing = undefined;
      });
  }

  /** The growth of the journal between two checkpoints. */
  get #checkpointDistance(): number {
    const { table, checkpointEveryBytes = CHECKPOINT_BYTES } = this.#options;
    return Math.max(checkpointEveryBytes, table.usedBytes * CHECKPOINT_PART);
  }

  /** A failed checkpoint loses nothing, because the journal has all changes. It is retried after further growth. */
  #warnOfCheckpoint(error: NodeJS.ErrnoException): void {
    if (!error.syscall || this.#closing || this.#failure) return;
    const text = `a checkpoint of ${this.#options.path} failed, so its journal grows: ${error.message}`;
    process.emitWarning(text, 'HoldfastWarning');
  }

  async #writeCheckpoint(table: OrderedTable & Snapshot, start: JournalStart): Promise<void> {
    const { journal, checkpoints, quotaBytes } = this.#options;
    this.#checkpointedBytes = journal.writtenBytes;
    const { usedBytes } = table;
    const overlapBytes = OVERLAP_PART * this.#checkpointDistance;
    const pace: Pace = (part) => {
      const growth = GROWTH_AT_ONCE + part * GROWTH_IN_PROPORTION;
      this.#usedBytesMax = usedBytes + growth * quotaBytes;
      if (this.#waiting) this.#schedule();
      return { isBehind: journal.writtenBytes - this.#checkpointedBytes > part * overlapBytes };
    };
    pace(0);
    try {
      await checkpoints.write(table, { ...start, format: this.#options.format.name }, pace);
    } finally {
      table.release();
      this.#usedBytesMax = Number.POSITIVE_INFINITY;
      this.#schedule();
    }
    this.#recordPosition(start.position);
    // The current segment stays until another one replaces it.
    await journal.removeBefore(start.isSegmentPending ? journal.segment : start.segment);
  }

  /** Detects that a copy has replaced the directory. The copy names the same owner, but has another journal file. */
  #ensureJournalExists(): void {
    const { clock, journal, ownership } = this.#options;
    const nowMs = clock.now();
    if (nowMs < this.#journalCheckAtMs) return;
    // A successor removes segments, too.
    if (journal.isDeleted) throw isOwned(ownership) ? journalDeleted() : fencedOut();
    this.#journalCheckAtMs = nowMs + JOURNAL_CHECK_MS;
  }

  #scheduleProgressFileUpdate(): void {
    const { clock } = this.#options;
    const record = (): void => {
      this.#cancelProgressFileUpdate = undefined;
      this.#recordPosition(this.#acknowledged, { sync: false });
    };
    this.#cancelProgressFileUpdate ??= clock.wakeAt(
      clock.now() + PROGRESS_FILE_LAG_MS,
      record,
      true,
    );
  }

  /**
   * Records the number of a batch that was synced while this process owned the directory. With it, the next
   * owner can detect older files that lack batches.
   */
  #recordPosition({ sequence }: Position, options?: { readonly sync: boolean }): void {
    try {
      const { format, table } = this.#options;
      const revision = format.progress(table)?.revision ?? 0;
      this.record({ sequence, revision }, options);
    } catch {
      // The data is safe. Only the check for older files is weaker until the next record.
    }
  }

  /** Stops the store for good. The outcome of evaluated commits is unknown; waiting ones did not happen. */
  #stop(failure: HoldfastError): void {
    if (this.#failure) return;
    this.#failure = failure;
    const evaluated = [...(this.#inFlight?.commits ?? []), ...(this.#open?.commits ?? [])];
    for (const commit of evaluated) commit.reject(failure);
    this.#waiting?.reject(withOutcome(failure, 'rejected'));
    this.#waiting = undefined;
    this.#idle?.();
  }
}
