/** Schedules whose job is a transaction. The transaction also stores its tick, so it is safe to repeat after any failure. */

import type { Recurrence } from '../../client/schedule/expression.ts';
import type { Schedule } from '../../client/schedule/schedule.ts';
import type { ScheduleOptions } from '../../client/schedule/scheduler.ts';
import { atomicJobs, type Tick } from '../../client/schedule/tick.ts';
import { HoldfastError, invalidArgument } from '../../model/errors.ts';
import type { LockClient } from '../grants/guard-options.ts';
import { withAfterCommit } from './after-commit.ts';

export interface TransactionScheduler<Tx> {
  /** Like `hf.schedule`. Each tick takes effect once, also if the database restarts during it. */
  schedule(
    name: string,
    when: Recurrence,
    job: (tx: Tx, tick: Tick) => unknown,
    options?: ScheduleOptions,
  ): Schedule;
}

/** Makes the `schedule` of a guard from its function that commits a tick once. */
export function scheduleOf<Tx>(
  hf: LockClient | undefined,
  commitOnce: (tick: Tick, work: (tx: Tx) => unknown) => Promise<unknown>,
): TransactionScheduler<Tx>['schedule'] {
  return (name, when, job, options) => {
    if (!hf) throw invalidArgument('schedule takes locks: open the guard with { hf }');
    if (!hf.schedule) {
      throw new HoldfastError(
        'unsupported',
        'Kubernetes Leases keep no schedules: connect `hf` to PostgreSQL or Redis',
      );
    }
    if (typeof job !== 'function')
      throw invalidArgument('expected schedule(name, when, job, options)');
    const run = (tick: Tick) => withAfterCommit(commitOnce)(tick, (tx) => job(tx, tick));
    atomicJobs.add(run);
    return hf.schedule(name, when, run, options);
  };
}
