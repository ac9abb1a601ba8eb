/** Work that takes effect once. Its id is stored in its transaction, so it is safe to repeat after any failure. */
import { sleep } from '../../base/clock.ts';
import { HoldfastError, withOutcome } from '../../model/errors.ts';
import { awaitWork } from './clients/postgres-js.ts';
import type { Admission, FencedDatabase } from './fenced-database.ts';
import { call } from './literal.ts';
import type { Foreign, Query } from './transaction.ts';

interface Once {
  readonly id: string;
  readonly work: (tx: Foreign) => unknown;
  readonly keepMs: number;
  /** How long to try again after the first failure. */
  readonly retryMs: number;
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
  const claim = `select ${call('claim', locks, id, keepMs)}::text as answer`;
  let untilMs: number | undefined;
  let runs = 0;
  /** The result of a run whose commit may have succeeded. */
  let doubtful: { readonly result: unknown } | undefined;
  for (let pauseMs = 25; ; pauseMs = Math.min(2 * pauseMs, PAUSE_MS_MAX)) {
    const run: { hasBegun?: true; result?: unknown; error?: unknown } = {};
    const claimAndWork = async (tx: Foreign, query: Query): Promise<unknown> => {
      if ((await query(claim)) !== 'true') return doubtful?.result;
      doubtful = undefined;
      run.hasBegun = true;
      run.result = await awaitWork(() => work(tx)).catch((error) => {
        run.error = error;
        throw error;
      });
      return run.result;
    };
    try {
      return await database.transact(admission, claimAndWork);
    } catch (error) {
      if (error === run.error || !HoldfastError.is(error)) throw error;
      if (error.outcome === 'unknown') doubtful ??= { result: run.result };
      if (run.hasBegun) runs++;
      untilMs ??= clock.now() + retryMs;
      // Behind a pooler, a restart during a long statement looks like the idle limit. A `wait` that has ended does not count.
      const isTimeout =
        error.code === 'deadline-exceeded' && (run.hasBegun || retryMs === Infinity);
      const canRetry = runs < RUNS_MAX && clock.now() < untilMs && !admission.signal?.aborted;
      if (!canRetry || !(isTimeout || error.code === 'unavailable')) {
        throw doubtful ? withOutcome(error, 'unknown') : error;
      }
    }
    // The next transaction reports an abort.
    await sleep(clock, pauseMs, admission.signal).catch(() => {});
  }
}
