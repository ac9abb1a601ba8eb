/** Lets `holdfast/testing` move an instance's time forward, so that a test doesn't have to wait for delays and backoff. */
import { HoldfastError } from '../model/errors.ts';
import type { JobCalendar } from './calls.ts';
import { WAITING } from './job-rows.ts';
import { select } from './store/statements.ts';
import type { Worker } from './worker/worker.ts';

export function createCalendar(worker: Worker): JobCalendar {
  const { tables } = worker.services;
  function now(): number {
    if (tables.host.test) return tables.calendarNow();
    const text =
      "runJobs skips ahead in time, which is only safe in a test's own namespace. Create this instance with createHoldfast(db, { locks: 'memory:' }), and set NODE_ENV=test if your test runner doesn't.";
    throw new HoldfastError('unsupported', text);
  }
  return {
    now,
    skipTo: (atMs) => tables.advanceTime(Math.max(atMs - now(), 0)),
    async findNext(afterMs) {
      const { namespace } = tables;
      const { names: name } = worker;
      if (name.length === 0) return undefined;
      const state = ['delayed', ...WAITING] as const;
      const where = { state, namespace, name, due_at: { atLeast: afterMs + 1 } };
      const columns = ['name', 'id', 'due_at'] as const;
      const read = select('jobs', { columns, where, orderBy: ['due_at'], limit: 1 });
      const [[job]] = await tables.run([read], {});
      return job && { name: job.name, id: job.id, dueAtMs: job.due_at };
    },
    async findNextRun(afterMs) {
      const where = { namespace: tables.namespace, next_at: { atLeast: afterMs + 1 } };
      const [rows] = await tables.run([select('schedules', { columns: ['next_at'], where })], {});
      return Math.min(...rows.map(({ next_at }) => next_at!));
    },
  };
}
