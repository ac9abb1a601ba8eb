/** Keeps the rows of `once`, `job` and `effect` in PostgreSQL (sql/006-durable-work.sql). */
import type { Port, PortTransaction } from '../durable/port.ts';
import { commitError, databaseError, findServerError } from './errors.ts';
import type { FencedDatabase } from './fenced-database.ts';
import type { GuardedTransaction } from './guarded-transaction.ts';
import { call } from './literal.ts';

/** The work of an evicted worker is only repeated, so its successor waits less than other holders do. */
const JOB_GRACE_MS = 250;
const UPTIME = `extract(epoch from pg_catalog.clock_timestamp() - pg_catalog.pg_postmaster_start_time())`;

export function postgresPort<Tx>(database: FencedDatabase): Port<Tx> {
  return async ({ grants, signal, hasWork, ttlMs }, body) => {
    // The errors of the guard's statements are converted last, because the transaction can tell a pause from an outage.
    const ownErrors = new Set<unknown>();
    const run = (open: GuardedTransaction) => body(wrapTransaction(open, ownErrors));
    const { idleMs: usualMs } = database.settings;
    try {
      if (grants)
        return await database.enter(
          { grants, rule: 'reusable', waitMs: undefined, signal, graceMs: ttlMs && JOB_GRACE_MS },
          run,
        );
      const idleMs = ttlMs ? Math.ceil(Math.min(ttlMs, usualMs || ttlMs)) : usualMs;
      const statements = [
        ...(hasWork ? [] : ['set transaction isolation level read committed']),
        `select ${call('begin_work', idleMs)} as answer`,
      ];
      const watch = (open: GuardedTransaction): void => {
        open.stopWith(signal);
        // No newer holder could evict this transaction, so hung work must not keep its row.
        open.endWith(signal);
      };
      return await database.transact(
        { names: [], statements, hasLease: false, waitMs: undefined, idleMs },
        watch,
        run,
      );
    } catch (error) {
      const state = findServerError(error)?.state;
      if (state !== '40001' && !ownErrors.has(error)) throw error;
      throw state === '25P02' ? commitError(error) : databaseError(error);
    }
  };
}

function wrapTransaction<Tx>(
  open: GuardedTransaction,
  ownErrors: Set<unknown>,
): PortTransaction<Tx> {
  let workError: unknown;
  const select = (expression: string) =>
    open.query(`select ${expression}::text as answer`).catch((error) => {
      ownErrors.add(error);
      throw error;
    });
  const swap = (key: string, text?: string) => select(call('swap_work', key, text));
  return {
    texts: {
      swap,
      lock: swap,
      save: swap,
      read: (key) => select(call('read_work', key)),
      list: async (after, limit) =>
        JSON.parse((await select(call('list_work', after, limit))) ?? '[]'),
      delete: (key) => select(call('delete_work', key)),
    },
    async work(work) {
      try {
        return await open.work(work);
      } catch (error) {
        if (error !== open.stopReason) workError = error;
        throw error;
      }
    },
    isWorkError: (error) => error === workError,
    onEnd: (listener) => open.onEnd(listener),
    uptimeMs: async () => 1_000 * Number(await select(UPTIME)),
  };
}
