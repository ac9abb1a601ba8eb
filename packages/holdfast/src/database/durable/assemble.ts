/** Puts together the calls that all database guards share. */
import type { DurableCalls } from './calls.ts';
import { runEffect } from './effect.ts';
import { runJob } from './job.ts';
import { runOnce } from './once.ts';
import { operateEffects, operateJobs } from './operator.ts';
import type { Rows } from './rows.ts';
import { scheduleJobs, scheduleTransactions } from './schedule.ts';

export function assembleCalls<Tx>(rows: Rows<Tx>): DurableCalls<Tx> {
  /** Makes `close({ drain })` wait for a call, also between its transactions. */
  async function start<T>(call: () => Promise<T>): Promise<T> {
    rows.database.contexts.refuseEnclosingTransaction();
    const endWork = rows.database.beginWork();
    try {
      return await call();
    } finally {
      endWork();
    }
  }
  return {
    once: (id, work, options) => start(() => runOnce(rows, { id, work }, options)),
    job: (id, work, options) => start(() => runJob(rows, { id, work: work as never }, options)),
    effect: (id, options) => start(() => runEffect(rows, { id }, options)),
    schedule: scheduleTransactions(rows),
    scheduleJob: scheduleJobs(rows),
    jobs: operateJobs(rows),
    effects: operateEffects(rows),
  };
}
