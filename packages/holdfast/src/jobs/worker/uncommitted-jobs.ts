/**
 * Notices when jobs that were enqueued in the application's own transaction have committed, so that a worker can start them
 * without waiting for its next poll. Nothing tells us when such a transaction ends, so we check whether its jobs are visible yet.
 * A single query covers all the open transactions.
 */
import { Loop } from '../loop.ts';
import type { JobIdentity } from '../retention.ts';
import { select } from '../store/statements.ts';
import { BATCH_ROWS, type Tables } from '../store/tables.ts';

interface Watch extends JobIdentity {
  readonly sinceMs: number;
  readonly onCommit: () => void;
}

const FIRST_CHECK_AFTER_MS = 5;
const PAUSE_MS_MIN = 15;
/** The checks slow down to this fraction of a job's age, so a rollback only costs a few dozen of them. */
const PAUSE_PER_AGE = 0.1;
/** By this age, the checks are no more frequent than a worker's polls. */
const AGE_MS_MAX = 10_000;

export class UncommittedJobs {
  readonly #tables: Tables;
  readonly #loop: Loop;
  /** Oldest first. */
  #watches: Watch[] = [];
  #quietUntilMs = -Infinity;

  constructor(tables: Tables) {
    this.#tables = tables;
    this.#loop = new Loop(tables, 'check for committed jobs', () => this.#check());
  }

  /** Calls `onCommit` once the job is visible outside its transaction, unless that takes too long. */
  watch({ key, enqueue_id }: JobIdentity, onCommit: () => void): void {
    const nowMs = this.#tables.host.clock.now();
    // If the list is full, drop the oldest job, whose transaction most likely rolled back.
    if (this.#watches.length === BATCH_ROWS) this.#watches.shift();
    this.#watches.push({ key, enqueue_id, onCommit, sinceMs: nowMs });
    this.#loop.wake(FIRST_CHECK_AFTER_MS);
  }

  async #check(): Promise<number | undefined> {
    const { clock } = this.#tables.host;
    if (this.#watches.length === 0) return undefined;
    if (clock.now() < this.#quietUntilMs) return this.#quietUntilMs - clock.now();
    const where = { key: this.#watches.map(({ key }) => key) };
    const read = select('jobs', { columns: ['enqueue_id'], where });
    // If this fails, the workers' polls still find the jobs.
    const [rows] = await this.#tables.send([read], { via: 'pool' }).catch(() => [[]]);
    const committed = new Set(rows!.map((row) => row.enqueue_id));
    for (const watch of this.#watches) if (committed.has(watch.enqueue_id)) watch.onCommit();
    const nowMs = clock.now();
    this.#watches = this.#watches.filter(
      ({ enqueue_id, sinceMs }) => !committed.has(enqueue_id) && nowMs < sinceMs + AGE_MS_MAX,
    );
    this.#quietUntilMs = nowMs + PAUSE_MS_MIN;
    const newest = this.#watches.at(-1);
    return newest && Math.max(PAUSE_MS_MIN, PAUSE_PER_AGE * (nowMs - newest.sinceMs));
  }
}
