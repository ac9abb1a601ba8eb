/**
 * Prunes expired rows in all namespaces. Calls check for expiry themselves, so sweeping only frees
 * up space.
 */

import { findJobs, isNeededBy } from './effects/table.ts';
import { UNFINISHED } from './job-rows.ts';
import { Dispatcher } from './ordering/dispatcher.ts';
import { GRACE_MS } from './retention.ts';
import type { Shutdown } from './shutdown.ts';
import { remove, type Statement, select, update } from './store/statements.ts';
import { BATCH_ROWS, type Tables, TEST_PREFIX } from './store/tables.ts';

const SWEEP_EVERY_MS = 60_000;
const SWEEP_EVERY_MS_MIN = 1_000;
/**
 * Nothing will ever finish the rows that a test leaves behind, so they're deleted after this long.
 */
const TEST_ROWS_MS = 24 * 3_600_000;

const NO_QUEUE = { isWanted: false, offer() {} };

export class Sweeper {
  readonly #tables: Tables;
  readonly #shutdown: Shutdown;
  #dueAtMs = -Infinity;

  constructor(tables: Tables, shutdown: Shutdown) {
    this.#shutdown = shutdown;
    this.#tables = tables;
  }

  /** Sweeps are triggered by calls and polls, so an idle guard doesn't send any queries. */
  async sweepIfDue(): Promise<void> {
    const { host } = this.#tables;
    if (host.clock.now() < this.#dueAtMs) return;
    this.#dueAtMs = Infinity;
    try {
      const { draining, sweeps } = this.#shutdown;
      // With a fixed cutoff, the sweep finishes even if rows keep expiring.
      const cutoffMs = this.#tables.realNow() - GRACE_MS;
      for (let hasMore = true; hasMore && !draining.aborted;) {
        hasMore = await host.detach(() => sweeps.run(() => this.#sweepBatch(cutoffMs)));
        if (hasMore && host.isServerless) {
          // A serverless call has to wait for its sweep, so leave the next batch to the next call.
          this.#dueAtMs = -Infinity;
          return;
        }
      }
    } catch {
      // Ignore the error, because the next sweep deletes the remaining rows.
    }
    this.#dueAtMs =
      host.clock.now() + Math.min(SWEEP_EVERY_MS, Math.max(host.retentionMs, SWEEP_EVERY_MS_MIN));
  }

  /** Returns whether more rows may be left. A partial batch doesn't prove otherwise, because another process may be sweeping too. */
  async #sweepBatch(cutoffMs: number): Promise<boolean> {
    const tables = this.#tables;
    const where = { expires_at: { atMost: cutoffMs } };
    const own = { ...where, namespace: tables.namespace };
    const [expired, ...counts] = await tables.send([
      // We look for flagged jobs in this result instead of in the query. A condition on `check_at`
      // would select that column's index, which doesn't help without a job type.
      select('jobs', { columns: ['name', 'check_at'], where: own, limit: BATCH_ROWS }),
      remove('jobs', { where: { ...where, check_at: null }, limit: BATCH_ROWS }),
      remove('idempotency_keys', { where, limit: BATCH_ROWS }),
      remove('workers', { where, limit: BATCH_ROWS }),
      ...(tables.host.test ? removeTestRows(tables.realNow() - TEST_ROWS_MS) : []),
    ]);
    const flagged = expired.filter(({ check_at }) => check_at !== null);
    for (const name of new Set(flagged.map((job) => job.name))) await this.#clearFlags(name);
    const effectCount = await this.#sweepEffects(cutoffMs);
    return counts.some((removed) => removed > 0) || effectCount > 0;
  }

  /**
   * A flagged job can't just be deleted, because the next job with its ordering key may depend on
   * the flag. If its job type no longer has a worker, we do the dispatcher's work so that a later
   * batch can delete it.
   */
  #clearFlags(name: string): Promise<void> {
    const services = { tables: this.#tables, shutdown: this.#shutdown };
    return new Dispatcher(services, name, NO_QUEUE).checkAllFlagged();
  }

  /**
   * Deletes expired effects, but extends any that a job still needs. Returns how many had expired.
   */
  async #sweepEffects(cutoffMs: number): Promise<number> {
    const tables = this.#tables;
    const expires_at = { atMost: cutoffMs };
    const columns = ['key', 'namespace', 'job_name', 'job_id', 'job_enqueue_id'] as const;
    const [effects] = await tables.send([
      select('effects', { columns, where: { expires_at }, limit: BATCH_ROWS }),
    ]);
    const jobs = await findJobs(tables, effects, {});
    const needed = effects.filter((_, at) => isNeededBy(jobs[at])).map(({ key }) => key);
    const unused = effects.filter((_, at) => !isNeededBy(jobs[at])).map(({ key }) => key);
    // Keep the effects that a job still needs. Their new expiry time only decides when we check them again.
    const set = { expires_at: tables.now() + tables.host.retentionMs + SWEEP_EVERY_MS_MIN };
    if (needed.length > 0)
      await tables.send([update('effects', { where: { key: needed, expires_at }, set })]);
    if (unused.length > 0)
      await tables.send([remove('effects', { where: { key: unused, expires_at } })]);
    return effects.length;
  }
}

function removeTestRows(beforeMs: number): Statement<number>[] {
  const namespace = { atLeast: TEST_PREFIX, atMost: `${TEST_PREFIX}~` };
  const where = { namespace, updated_at: { atMost: beforeMs } };
  const limit = BATCH_ROWS;
  return [
    remove('jobs', {
      where: { ...where, state: [...UNFINISHED, 'completed', 'cancelled', 'skipped'] },
      limit,
    }),
    remove('effects', { where: { ...where, expires_at: null }, limit }),
    remove('schedules', { where, limit }),
  ];
}
