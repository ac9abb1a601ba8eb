/** Reads changes from the log, one revision at a time. */

import type { TableReader } from 'holdfast/internal';
import type { Revision } from '../../model/transaction.ts';
import { LOG_END, type LoggedChange, logKey, revisionOfLog, visitLog } from '../layout.ts';
import { STEP_BYTES, STEP_RECORDS } from '../steps.ts';

/** A position in the log. It advances change by change and can stop after any of them. */
export class LogCursor {
  /** Every revision before this one has been visited. */
  revision: Revision;
  /** The offset of the next change in the record of that revision. */
  #offset = 0;

  constructor(revision: Revision) {
    this.revision = revision;
  }

  get isBetweenRevisions(): boolean {
    return this.#offset === 0;
  }

  /**
   * Visits some changes up to revision `to`, as views. Returns whether more may follow. `visit` returns the
   * cost of its own work, in units of one visited change.
   */
  advance(
    table: TableReader,
    to: Revision | undefined,
    visit: (change: LoggedChange, revision: Revision) => number,
  ): boolean {
    let work = 0;
    const end = to === undefined ? LOG_END : logKey(to + 1);
    table.scan(
      logKey(this.revision),
      end,
      (stored, record) => {
        const revision = revisionOfLog(stored);
        if (revision !== this.revision) this.#offset = 0;
        this.revision = revision;
        this.#offset = visitLog(
          record,
          (change) => {
            work += 1 + visit(change, revision) + weigh(change);
            return work < STEP_RECORDS;
          },
          this.#offset,
        );
        if (this.#offset < record.length) return false;
        this.revision++;
        this.#offset = 0;
        return work < STEP_RECORDS;
      },
      { borrow: true },
    );
    if (work < STEP_RECORDS && to !== undefined) this.revision = Math.max(this.revision, to + 1);
    return work >= STEP_RECORDS;
  }
}

function weigh({ after, before }: LoggedChange): number {
  return (((after?.length ?? 0) + (before?.length ?? 0)) * STEP_RECORDS) / STEP_BYTES;
}
