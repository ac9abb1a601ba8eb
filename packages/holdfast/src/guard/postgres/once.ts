/** Work that takes effect once. Its id is stored in its transaction, so it is safe to repeat after any failure. */

import { sleep } from '../../base/clock.ts';
import { HoldfastError, withOutcome } from '../../model/errors.ts';
import { isTestAuthority } from '../../test-authority.ts';
import { databaseError, findServerError } from './errors.ts';
import type { Admission, FencedDatabase } from './fenced-database.ts';
import type { GuardedTransaction } from './guarded-transaction.ts';
import { call } from './literal.ts';

interface Once {
  readonly id: string;
  readonly work: (open: GuardedTransaction) => Promise<unknown>;
  readonly keepMs: number;
  /** How long to try again after the first failure. */
  readonly retryMs: number;
}

interface Run {
  /** When the database was started. */
  serverStart?: string;
  result?: unknown;
  /** What the work itself has thrown. */
  error?: unknown;
  timeout?: HoldfastError;
}

const PAUSE_MS_MAX = 1_000;
/** The work itself may be what ends its connection each time. */
const RUNS_MAX = 5;

export async function runOnce(
  database: FencedDatabase,
  admission: Admission,
  { id, work, keepMs, retryMs }: Once,
): Promise<unknown> {
  const { clock } = database;
  const locks = admission.grants.map(({ lockName }) => lockName);
  const { authority } = admission.grants[0]!;
  // A tick that a test has run at a fake date must still run for the application, and in the next test.
  if (isTestAuthority(authority)) locks.push(authority);
  const claim = `select case when ${call('claim', locks, id, keepMs)}
    then extract(epoch from pg_catalog.pg_postmaster_start_time())::text end as answer`;
  let untilMs: number | undefined;
  let runs = 0;
  let last: Run | undefined;
  /** The result of a run whose commit may have succeeded. */
  let doubtful: { readonly result: unknown } | undefined;
  for (let pauseMs = 25; ; pauseMs = Math.min(2 * pauseMs, PAUSE_MS_MAX)) {
    const run: Run = {};
    const claimAndWork = async (open: GuardedTransaction): Promise<unknown> => {
      const serverStart = await open.query(claim);
      if (!serverStart) return doubtful?.result;
      // A restart during a long statement can look like the idle limit. Without one, the work would block again.
      if (last?.timeout && last.serverStart === serverStart) throw last.timeout;
      doubtful = undefined;
      last = run;
      runs++;
      run.serverStart = serverStart;
      try {
        run.result = await work(open);
      } catch (error) {
        if (error !== open.stopReason) run.error = error;
        throw error;
      }
      return run.result;
    };
    try {
      const result = await database.enter(admission, claimAndWork);
      database.expireIds();
      return result;
    } catch (thrown) {
      const error = findServerError(thrown)?.state === '40001' ? databaseError(thrown) : thrown;
      if (error === run.error || error === last?.timeout || !HoldfastError.is(error)) throw error;
      if (error.outcome === 'unknown') doubtful ??= { result: run.result };
      untilMs ??= clock.now() + retryMs;
      // A `wait` that has ended does not count.
      const isTimeout =
        error.code === 'deadline-exceeded' && (run.serverStart || retryMs === Infinity);
      if (isTimeout) run.timeout = error;
      const isTemporary = isTimeout || error.code === 'unavailable' || error.code === 'conflict';
      const leftMs = untilMs - clock.now();
      const canRetry = isTemporary && runs < RUNS_MAX && leftMs > 0 && !admission.signal?.aborted;
      if (!canRetry) throw doubtful ? withOutcome(error, 'unknown') : error;
    }
    // The next transaction reports an abort.
    await sleep(clock, pauseMs, admission.signal).catch(() => {});
  }
}
