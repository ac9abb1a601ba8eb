/**
 * Fails the plain jobs of a job type that has become a schedule. A schedule's handler expects a run
 * instead of a payload, so nothing would ever take them.
 */
import { ANY_HASH, changeJob, FLAG, type JobChange, WAITING } from '../job-rows.ts';
import { DOUBT_COLUMNS, holdIfInDoubt } from '../ordering/doubts.ts';
import type { JobRow, PolledType } from '../store/schema.ts';
import { count, type Statement, select, update, type Where } from '../store/statements.ts';
import { BATCH_ROWS, type Tables } from '../store/tables.ts';

const HOLDER_COLUMNS = ['key', 'state', 'attempt_id', 'updated_at', ...DOUBT_COLUMNS] as const;

export class StrandedJobs {
  readonly #tables: Tables;
  /** The job types that had plain jobs at the last poll, but no worker for them. */
  #unattended: readonly string[] = [];

  constructor(tables: Tables) {
    this.#tables = tables;
  }

  countPlainJobs(names: readonly string[]): Statement<{ readonly name: string }[]> {
    return count('jobs', this.#wherePlain(names), ['name']);
  }

  /**
   * During a rolling deploy, the old workers still run the plain jobs. Their leases may have expired
   * in an outage, so we only fail the jobs if two polls in a row find no such worker.
   */
  async onPoll(
    plainJobs: readonly { readonly name: string }[],
    polled: readonly PolledType[],
  ): Promise<void> {
    const before = this.#unattended;
    this.#unattended = plainJobs
      .map(({ name }) => name)
      .filter((name) => !polled.some((type) => type.name === name && !type.isSchedule));
    for (const name of this.#unattended) if (before.includes(name)) await this.#fail(name);
  }

  async #fail(name: string): Promise<void> {
    const tables = this.#tables;
    const error = `"${name}" is now a schedule, so no worker runs the jobs that were enqueued for it. Give the schedule a different name and retry this job, or cancel it.`;
    const set = { state: 'failed', error, error_detail: null, updated_at: tables.now() } as const;
    await this.#holdKeysInDoubt(name, set);
    // A job that had already given up keeps its own error. Nothing is left to run its `onFailure`.
    const abandoned = {
      state: 'failed',
      failure_handler: 'failed',
      failure_handler_error: error,
      updated_at: set.updated_at,
    } as const;
    const fail = (ordering_hash: typeof ANY_HASH | null, failure_handler: 'pending' | null) =>
      update('jobs', {
        where: { ...this.#wherePlain([name]), ordering_hash, failure_handler },
        set: {
          ...(failure_handler ? abandoned : set),
          ...(ordering_hash && FLAG),
          unique_hash: null,
        },
        // A bulk retry only matches jobs where `at_most_once` is false, and it's still null if the
        // job never started.
        setIfNull: { at_most_once: false },
        limit: BATCH_ROWS,
      });
    let total = 0;
    for (let changed = 1; changed > 0; total += changed) {
      const updates = [null, ANY_HASH].flatMap((hash) => [fail(hash, null), fail(hash, 'pending')]);
      changed = (await tables.send(updates)).reduce((sum, count) => sum + count);
    }
    if (total === 0) return;
    const text = `"${name}" is now a schedule, so ${total} of the jobs that were enqueued for it failed without running. To run them, give the schedule a different name and retry them.`;
    tables.host.log('error', text, { schedule: name, worker: tables.host.holder });
  }

  /** A job that's waiting to retry an unanswered call becomes in doubt instead of failing, so that it keeps its keys. */
  async #holdKeysInDoubt(name: string, failed: JobChange): Promise<void> {
    const tables = this.#tables;
    const where = { ...this.#wherePlain([name]), state: WAITING };
    const [rows] = await tables.send([
      select('jobs', { columns: HOLDER_COLUMNS, where: { ...where, attempts: { atLeast: 1 } } }),
    ]);
    for (const row of rows) {
      const change = await holdIfInDoubt(tables, { row, change: failed }, {});
      if (change !== failed) await changeJob(tables, { row, change }, {});
    }
  }

  /** A delayed job is left alone until it's due, in case the deploy is rolled back first. */
  #wherePlain(name: readonly string[]): Where<JobRow> {
    const { namespace } = this.#tables;
    return { state: ['queued', ...WAITING], namespace, name, scheduled_at: null };
  }
}
