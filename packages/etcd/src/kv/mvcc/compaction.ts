/**
 * Compaction removes past revisions. We first raise the compact revision in one durable commit, and
 * then delete the older log entries in small steps so that no commit takes long. After a restart,
 * the remaining entries show where to resume.
 */

import type { Table, TableReader } from 'holdfast/internal';
import type { Revision } from '../model/transaction.ts';
import { LOG_END, LOG_START, logBytes, logKey, revisionOfLog, type State } from './layout.ts';
import type { Committer } from './write/committer.ts';
import type { Writer } from './write/writer.ts';

/** Revisions removed in one step. */
const STEP_REVISIONS = 5_000;
/** Compaction waits until the log exceeds `retainRevisions` by this factor, so that not every commit starts one. */
const REVISIONS_SLACK = 1.25;
/** If the log is too large, compaction shrinks it to this part of the limit. */
const BYTES_KEPT = 0.875;

export interface Retention {
  /** Revisions to keep; 0: no limit. */
  readonly retainRevisions: number;
  /** The largest size of the log in memory; 0: no limit. */
  readonly retainBytes: number;
}

export class Compactor {
  readonly #retention: Retention;
  readonly #committer: () => Committer;
  #running: Promise<void> | undefined;
  /** Up to this revision the log cannot exceed its limit, so it need not be counted. */
  #countAgainAfter: Revision = 0;
  #isStopped = false;

  constructor(retention: Retention, committer: () => Committer) {
    this.#retention = retention;
    this.#committer = committer;
  }

  /** Called after each commit. Starts a compaction if there are too many past revisions. */
  published(table: TableReader, state: State): void {
    if (!this.#running && this.#isTooMuch(table, state)) void this.start();
  }

  /** Removes compacted and excess revisions. Resolves when that is durable. */
  start(): Promise<void> {
    const before = this.#running ?? Promise.resolve();
    const running = before
      .then(() => this.#run())
      // If the store has failed, the removal continues after the next start.
      .catch(() => {})
      .finally(() => {
        if (this.#running === running) this.#running = undefined;
      });
    this.#running = running;
    return running;
  }

  stop(): Promise<void> {
    this.#isStopped = true;
    return this.settled();
  }

  async settled(): Promise<void> {
    await this.#running;
  }

  async #run(): Promise<void> {
    for (let isDone = false; !isDone && !this.#isStopped; ) {
      isDone = await this.#committer().submit((writer) => {
        const isMoved = moveBound(writer, this.#bound(writer));
        return removeStep(writer.table, writer.state.compactRevision) && !isMoved;
      });
    }
  }

  #isTooMuch(table: TableReader, state: State): boolean {
    const { retainBytes } = this.#retention;
    const hasPastRevisions = state.revision > state.compactRevision;
    return (
      this.#areTooMany(table, state) ||
      (retainBytes > 0 && hasPastRevisions && logBytes(table) > retainBytes)
    );
  }

  #areTooMany(table: TableReader, { revision, compactRevision }: State): boolean {
    const { retainRevisions } = this.#retention;
    if (retainRevisions === 0 || revision <= this.#countAgainAfter) return false;
    const more = retainRevisions * REVISIONS_SLACK - countAfter(table, compactRevision);
    this.#countAgainAfter = revision + more;
    return more < 0;
  }

  #bound({ table, state }: Writer): Revision {
    const { retainRevisions, retainBytes } = this.#retention;
    if (!this.#isTooMuch(table, state)) return state.compactRevision;
    const byNumber = retainRevisions > 0 ? boundKeeping(table, state, retainRevisions) : 0;
    const surplus = retainBytes > 0 ? logBytes(table) - retainBytes * BYTES_KEPT : 0;
    return Math.max(byNumber, surplus > 0 ? boundWithout(table, surplus) : 0);
  }
}

/** For a store without free space: removes some of the oldest revisions within a commit, but none after `boundMax`. */
export function removeOldest(writer: Writer, bytes: number, boundMax: Revision = Infinity): void {
  moveBound(writer, Math.min(boundWithout(writer.table, bytes), boundMax));
  removeStep(writer.table, writer.state.compactRevision);
}

function moveBound(writer: Writer, wanted: Revision): boolean {
  const { revision, compactRevision } = writer.state;
  const bound = Math.min(wanted, revision);
  if (bound <= compactRevision) return false;
  writer.updateState({ compactRevision: bound });
  return true;
}

/** How many revisions the log holds after `revision`. Subtraction would be wrong, because revisions have gaps. */
function countAfter(table: TableReader, revision: Revision): number {
  return table.count(logKey(revision + 1), LOG_END);
}

/** The newest revision after which the log still holds `revisions` records. */
function boundKeeping(table: TableReader, state: State, revisions: number): Revision {
  let [low, high] = [state.compactRevision, state.revision];
  while (low < high) {
    const middle = Math.ceil((low + high) / 2);
    if (countAfter(table, middle) >= revisions) low = middle;
    else high = middle - 1;
  }
  return low;
}

/** The compact revision that frees this many bytes, or as many as one step can remove. */
function boundWithout(table: TableReader, bytes: number): Revision {
  let bound = 0;
  let removed = 0;
  let revisions = 0;
  const visit = (stored: Uint8Array, record: Uint8Array): boolean => {
    bound = revisionOfLog(stored) + 1;
    removed += stored.length + record.length;
    return removed < bytes && ++revisions < STEP_REVISIONS;
  };
  table.scan(LOG_START, LOG_END, visit, { borrow: true });
  return bound;
}

/** Whether there are records before `bound` that must be removed. */
export function compactionPending(table: TableReader, bound: Revision): boolean {
  return table.count(LOG_START, logKey(bound)) > 0;
}

/**
 * Removes some of the log before `bound`. Returns whether nothing is left there. The record at `bound` stays,
 * because a watch may start at it.
 */
function removeStep(table: Table, bound: Revision): boolean {
  const first = firstRevision(table, bound);
  if (first === undefined) return true;
  let end = bound;
  // The records are counted, because revisions have gaps.
  while (table.count(LOG_START, logKey(end)) > STEP_REVISIONS) end = Math.ceil((first + end) / 2);
  table.removeRange(LOG_START, logKey(end));
  return end === bound;
}

function firstRevision(table: TableReader, bound: Revision): Revision | undefined {
  let first: Revision | undefined;
  const visit = (stored: Uint8Array): boolean => {
    first = revisionOfLog(stored);
    return false;
  };
  table.scan(LOG_START, logKey(bound), visit, { borrow: true });
  return first;
}
