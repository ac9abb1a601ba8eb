/**
 * The durable store. It keeps the whole table in memory and appends each batch of changes to a
 * journal. Periodically, it writes the table to a checkpoint and deletes the older part of the
 * journal.
 *
 * Commits modify the table immediately, but readers keep seeing the previous state until the batch
 * is synced and we've confirmed that this process still owns the directory.
 */
import { fdatasync, fdatasyncSync } from 'node:fs';
import type { Bytes } from '../../base/bytes.ts';
import type { Clock } from '../../base/clock.ts';
import { backendClosed, type HoldfastError, withOutcome } from '../../model/errors.ts';
import type { OrderedTable } from '../table/ordered-table.ts';
import type { Snapshot, Table } from '../table.ts';
import type { Checkpoints } from './checkpoint/checkpoints.ts';
import type { Pace } from './checkpoint/format.ts';
import { DiskReserve } from './disk-reserve.ts';
import {
  fencedOut,
  isNoSpace,
  journalDeleted,
  storageFailed,
  storeStoppedError,
} from './errors.ts';
import { BATCH_BYTES, Batch, type PendingCommit } from './journal/batch.ts';
import type { Position } from './journal/format.ts';
import type { Journal } from './journal/journal.ts';
import type { JournalStart } from './journal/recovery.ts';
import { SyncPolicy, type SyncThread } from './journal/sync-policy.ts';
import { isOwned } from './owner.ts';
import { type ProgressRecord, raiseProgressFile } from './progress-file.ts';
import type { OwnedDirectory } from './take-directory.ts';
import type { StoredTokens } from './tokens.ts';

/** Checkpoint once the journal grows by this much or by `CHECKPOINT_PART`, whichever is larger. */
const CHECKPOINT_BYTES = 2 ** 23;
/**
 * The journal growth that triggers a checkpoint, as a fraction of the table's size. Beyond this,
 * replaying small changes would take longer than loading the table.
 */
const CHECKPOINT_PART = 1 / 8;
/** When the store is about to close, checkpoint after just this fraction of the usual growth. */
const CLOSING_PART = 1 / 8;
/**
 * How much the journal may grow during a checkpoint, as a fraction of `#checkpointDistance`. A
 * restart has to replay that growth, so the checkpoint speeds up if the journal grows any faster.
 */
const OVERLAP_PART = 1 / 4;
/**
 * Limits on table growth during a checkpoint, which pins deleted records in memory. The table may
 * grow by a sixteenth of its quota right away, plus another quarter as the checkpoint progresses.
 * Beyond that, commits have to wait.
 */
const GROWTH_AT_ONCE = 1 / 16;
const GROWTH_IN_PROPORTION = 1 / 4;
/** How long batches may run back to back before yielding to the event loop. */
const TURN_MS = 1;
/** How far the progress file may lag behind the journal. */
const PROGRESS_FILE_LAG_MS = 1_000;
/** How often to check that the journal still exists. Nobody can swap the directory this fast. */
const JOURNAL_CHECK_MS = 2;

export interface FileStoreOptions extends OwnedDirectory {
  readonly tokens: StoredTokens;
  readonly clock: Clock;
  readonly table: OrderedTable;
  readonly journal: Journal;
  readonly checkpoints: Checkpoints;
  readonly quotaBytes: number;
  readonly usualRequestBytes: number;
  /** Journal bytes that previous owners wrote since the last checkpoint. */
  readonly olderJournalBytes: number;
  readonly checkpointEveryBytes?: number | undefined;
  readonly syncThread?: SyncThread | undefined;
}

export class FileStore {
  readonly #options: FileStoreOptions;
  readonly #syncPolicy: SyncPolicy;
  readonly #reserve: DiskReserve;
  /** The commit that's waiting to run. */
  #waiting: PendingCommit | undefined;
  /** The batch that has run but hasn't been written yet. */
  #open: Batch | undefined;
  /** The batch that's been written but not synced yet. */
  #inFlight: Batch | undefined;
  /** Settles when the in-flight batch is synced or fails. */
  #writing: Promise<void> | undefined;
  #spareBuffer: Bytes | undefined;
  #isEvaluating = false;
  #isScheduled = false;
  /** Whether a batch has already run in this turn of the event loop. */
  #hadTurn = false;
  #yieldAtMs = 0;
  #reserving: Promise<void> | undefined;
  #checkpointing: Promise<void> | undefined;
  #checkpointedBytes: number;
  /** Above this memory usage, commits wait for the checkpoint to write its next chunk. */
  #usedBytesMax = Number.POSITIVE_INFINITY;
  #failure: HoldfastError | undefined;
  #closing: Promise<void> | undefined;
  #idle: (() => void) | undefined;
  /** The last batch that was acknowledged. */
  #acknowledged: Position;
  #journalCheckAtMs = 0;
  #cancelProgressFileUpdate: (() => void) | undefined;

  constructor(options: FileStoreOptions) {
    this.#options = options;
    this.#syncPolicy = new SyncPolicy(options.clock, options.syncThread);
    this.#reserve = new DiskReserve(options);
    this.#checkpointedBytes = -options.olderJournalBytes;
    this.#acknowledged = options.journal.position;
    // Previous owners may have left a long journal.
    this.#checkpointIfDue();
  }

  /** The table as of the last durable batch. */
  get #durable(): OrderedTable {
    return (this.#inFlight ?? this.#open)?.before.materialize() ?? this.#options.table;
  }

  /** Throws if another process has taken over. The check is cached, so it's cheap. */
  ensureReadable(): void {
    if (this.#isEvaluating)
      throw new Error('a commit must read from the table passed to its callback');
    if (this.#closing) throw backendClosed();
    try {
      this.#options.ownership.ensureReadable();
    } catch (error) {
      const failure = storageFailed(error);
      this.#stop(failure);
      throw failure;
    }
  }

  /** Whether the batch is large enough that the commit's callback should return soon. */
  get isBatchFull(): boolean {
    return (this.#open?.length ?? 0) >= BATCH_BYTES;
  }

  /** Whether the disk is full and the reserved space is low, so commits should only free space. */
  get isDiskFull(): boolean {
    return this.#reserve.isLow || this.#reserve.isExhausted;
  }

  /** The table's size in memory, including deleted records that a snapshot still pins. */
  get usedBytes(): number {
    return this.#options.table.usedBytes;
  }

  /** Takes a snapshot that includes exactly the durable commits, in microseconds at any size. */
  snapshot(): Snapshot {
    this.ensureReadable();
    return this.#durable.snapshot();
  }

  /**
   * Runs `callback` on the table as an atomic commit, and resolves once the commit is durable.
   * `callback` sees all earlier commits, durable or not. Don't call `commit` again until `callback`
   * has started. Disk space for `requestBytes` is reserved first, and if that fails, `callback` sees
   * `isDiskFull`.
   *
   * If a commit fails, this call and all later calls reject, and the commit may or may not be
   * durable. An exception from `callback` also counts as a failure. `callback` is expected to
   * validate before it changes anything, so an exception indicates a bug.
   */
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

  /** Advances the progress file. Throws if another process has taken over. */
  record(reached: Partial<ProgressRecord>, options?: { readonly sync: boolean }): void {
    const { directory, ownership } = this.#options;
    ownership.ensureOwned();
    raiseProgressFile(directory, ownership.term, reached, options);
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
    // A final checkpoint speeds up the next startup, but only write one for a small table. Other
    // processes are waiting for us, and the journal already has every change.
    const isSmall = !this.#failure && table.usedBytes < checkpointEveryBytes;
    if (!isSmall) await checkpoints.close();
    await this.#writing;
    await this.#reserving;
    await this.#checkpointing;
    if (isSmall && !this.#failure) this.#checkpointIfDue(CLOSING_PART);
    await this.#checkpointing;
    await checkpoints.close();
    this.#cancelProgressFileUpdate?.();
    if (!this.#failure) this.#recordPosition(journal.position);
    await journal.close();
  }

  /** Runs the first batch in an event loop turn right away. `#planNextTurn` starts the rest. */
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
    // If a commit failed partway through, its batch must never be written.
    if (this.#open && !this.#inFlight && !this.#failure) this.#write(this.#open);
    this.#planNextTurn(startMs);
  }

  /** For up to `TURN_MS`, lets callers send their next write without an event loop round trip. */
  #planNextTurn(startMs: number): void {
    if (!this.#hadTurn) {
      this.#hadTurn = true;
      this.#yieldAtMs = startMs + TURN_MS;
      setImmediate(() => {
        this.#hadTurn = false;
        this.#turnIfScheduled();
      });
    }
    // This runs after every promise triggered by our responses, so the callers' next requests all
    // land in one batch.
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
    this.#open ??= new Batch(table, this.#spareBuffer);
    this.#spareBuffer = undefined;
    // Readers can run during a thread pool sync, and they need the state from before this batch.
    // That state is cheapest to materialize now, before the first change.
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
   * Persists a batch that doesn't fit in the journal because the disk is full. We write it as part
   * of a checkpoint, which has reserved space, and then restart the journal in its existing space.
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

  /** Acknowledges a durable batch's commits, as long as this process still owns the directory. */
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

  /** Don't call this with a batch in flight, since the journal must match the durable table. */
  #checkpointIfDue(part = 1): void {
    const { journal } = this.#options;
    // Hold off while the spare file is growing, or the checkpoint would pin records as it waits.
    const mustWait = this.#options.checkpoints.isFilling && !this.#closing;
    if (this.#checkpointing || mustWait) return;
    const grownBytes = journal.writtenBytes - this.#checkpointedBytes;
    if (grownBytes < part * this.#checkpointDistance) return;
    const { position, segment } = journal;
    this.#checkpointing = this.#writeCheckpoint(this.#durable.snapshot(), { position, segment })
      .catch((error) => this.#warnOfCheckpoint(error))
      .finally(() => {
        this.#checkpointing = undefined;
      });
  }

  /** How much the journal grows between checkpoints. */
  get #checkpointDistance(): number {
    const { table, checkpointEveryBytes = CHECKPOINT_BYTES } = this.#options;
    return Math.max(checkpointEveryBytes, table.usedBytes * CHECKPOINT_PART);
  }

  /**
   * A failed checkpoint only needs a warning, because the journal still has every change. We retry
   * after the journal grows some more.
   */
  #warnOfCheckpoint(error: NodeJS.ErrnoException): void {
    if (!error.syscall || this.#closing || this.#failure) return;
    const text = `A checkpoint of ${this.#options.path} failed, so its journal will keep growing until one succeeds: ${error.message}`;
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
      await checkpoints.write(table, start, pace);
    } finally {
      table.release();
      this.#usedBytesMax = Number.POSITIVE_INFINITY;
      this.#schedule();
    }
    this.#recordPosition(start.position);
    // Keep the current segment until its replacement exists.
    await journal.removeBefore(start.isSegmentPending ? journal.segment : start.segment);
  }

  /**
   * Detects a directory swapped for a copy, which has our owner link but a different journal file.
   */
  #ensureJournalExists(): void {
    const { clock, journal, ownership } = this.#options;
    const nowMs = clock.now();
    if (nowMs < this.#journalCheckAtMs) return;
    // If we're no longer the owner, it was our successor that deleted the segment.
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
   * Records the sequence number of a batch that was synced while we owned the directory. The next
   * owner uses it to detect stale files that are missing batches.
   */
  #recordPosition({ sequence }: Position, options?: { readonly sync: boolean }): void {
    try {
      const { tokens, table } = this.#options;
      const lastToken = tokens.readLast(table) ?? 0;
      this.record({ sequence, lastToken }, options);
    } catch {
      // Ignore the error. The data is safe, and we're just less likely to detect stale files.
    }
  }

  /**
   * Stops the store permanently. Commits that already ran have an unknown outcome, and waiting
   * commits are rejected.
   */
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
