/**
 * Proves that a client does what the guard relies on. The drivers use parts of their libraries that a new version may
 * change, and a client that only looks like a known one could run nothing at all.
 */
import type { Clock } from '../../../base/clock.ts';
import { HoldfastError } from '../../../model/errors.ts';
import { databaseError, findServerError, unsuitableClient } from '../errors.ts';
import type { Driver, Query, ResultText } from '../gate.ts';
import { runScript } from '../gate.ts';
import { literal } from '../literal.ts';

const TRANSACTION_ID = 'select pg_catalog.pg_current_xact_id()::text as result';
const SETTINGS = `select pg_catalog.json_build_object('role', pg_catalog.current_setting('role'),
  'isolation', pg_catalog.current_setting('transaction_isolation'))::text as result`;
const REJECTION = `do $$ begin raise exception using errcode = 'HF001', detail = '{}',
  message = 'holdfast checks that its client reports errors; nothing is wrong'; end $$`;

/** Returns the settings with which the client's transactions begin. Errors: `unsupported`, and those of the database. */
export async function probeClient(
  driver: Driver,
  clock: Clock,
): Promise<{ isolation: string; role: string }> {
  const ids: ResultText[] = [];
  const transact = <T>(callback: (query: Query) => Promise<T>) =>
    runScript(driver, { clock, opening: [TRANSACTION_ID] }, async ({ query, result }) => {
      ids.push(result);
      if (!result || result !== (await query(TRANSACTION_ID))) {
        throw unsuitableClient('its statements do not share a transaction');
      }
      return await callback(query);
    });
  const fail = async (callback: (query: Query) => Promise<unknown>): Promise<unknown> => {
    const error = await transact(callback).then(
      () => undefined,
      (thrown: unknown) => thrown,
    );
    if (HoldfastError.is(error, 'unsupported')) throw error;
    return error;
  };
  try {
    const settings = await transact((query) => query(SETTINGS));
    const own = new Error('the probe rolls back');
    const rollback = await fail(() => Promise.reject(own));
    const rejection = await fail((query) => query(REJECTION));
    // A database that has failed meanwhile fails here, too, so it does not pass for a faulty client.
    const states = await transact((query) =>
      query(`select pg_catalog.concat_ws(' ', ${ids.slice(0, 3).map(toStateSql)}) as result`),
    );
    if (rollback !== own || states !== 'committed aborted aborted') {
      throw unsuitableClient(
        `it does not commit and roll back as it is told (${states})`,
        rollback,
      );
    }
    if (
      !HoldfastError.is(rejection, 'stale-token') ||
      findServerError(rejection)?.detail !== '{}'
    ) {
      throw unsuitableClient('it does not report the errors of the database', rejection);
    }
    return JSON.parse(settings!);
  } catch (error) {
    throw databaseError(error);
  }
}

function toStateSql(id: ResultText): string {
  return `pg_catalog.pg_xact_status(${literal(id!)}::pg_catalog.xid8)`;
}
