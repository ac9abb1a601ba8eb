/**
 * Checks at startup that a client behaves the way the guard expects. Our drivers rely on library
 * internals that a new version could change, and a client that only looks like a supported one
 * might not run anything at all.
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
  message = 'Holdfast is checking that its client reports errors. You can ignore this message.'; end $$`;

/**
 * Returns the settings that the client's transactions start with. Throws `unsupported` if the
 * client fails the check, and passes on database errors.
 */
export async function probeClient(
  driver: Driver,
  clock: Clock,
): Promise<{ isolation: string; role: string }> {
  const ids: ResultText[] = [];
  const transact = <T>(callback: (query: Query) => Promise<T>) =>
    runScript(driver, { clock, opening: [TRANSACTION_ID] }, async ({ query, result }) => {
      ids.push(result);
      if (!result || result !== (await query(TRANSACTION_ID))) {
        throw unsuitableClient("its statements don't run in the same transaction");
      }
      return await callback(query);
    });
  const fail = async (callback: (query: Query) => Promise<unknown>): Promise<unknown> => {
    const error = await transact(callback).then(
      () => undefined,
      (thrown: unknown) => thrown,
    );
    // Rethrow a lost connection, so that it isn't mistaken for the client's behavior.
    if (HoldfastError.is(error, 'unsupported', 'unavailable')) throw error;
    return error;
  };
  try {
    const settings = await transact((query) => query(SETTINGS));
    const own = new Error('The startup check is rolling back on purpose.');
    const rollback = await fail(() => Promise.reject(own));
    const rejection = await fail((query) => query(REJECTION));
    // If the database went down in the meantime, this fails too, so we don't blame the client for
    // an outage.
    const states = await transact((query) =>
      query(`select pg_catalog.concat_ws(' ', ${ids.slice(0, 3).map(toStateSql)}) as result`),
    );
    if (rollback !== own || states !== 'committed aborted aborted') {
      throw unsuitableClient(
        `it doesn't commit and roll back correctly (transaction states: ${states})`,
        rollback,
      );
    }
    if (
      !HoldfastError.is(rejection, 'stale-token') ||
      findServerError(rejection)?.detail !== '{}'
    ) {
      throw unsuitableClient("it doesn't report database errors", rejection);
    }
    return JSON.parse(settings!);
  } catch (error) {
    throw databaseError(error);
  }
}

function toStateSql(id: ResultText): string {
  return `pg_catalog.pg_xact_status(${literal(id!)}::pg_catalog.xid8)`;
}
