/** PostgreSQL details that both the lock backend and the guard depend on. */

/**
 * The search path for all of our SQL. It excludes other schemas because PostgreSQL prefers the
 * operator whose types match best. For example, a `||(text, bigint)` operator in `public` would
 * hijack `'a' || 1::bigint`.
 */
export const SEARCH_PATH = 'pg_catalog, pg_temp';

/**
 * Sets that path until the transaction ends. SQL that shares a transaction with the application can't do that, so it
 * qualifies every function and operator instead, as in `a operator(pg_catalog.=) b`.
 */
export const PIN_SEARCH_PATH: string = `set local search_path = ${SEARCH_PATH}`;

/**
 * Detects the warning that PostgreSQL sends when its wait for a synchronous standby is canceled or
 * times out, in which case the commit still reports success. We match the routine name, because the
 * warning has no specific SQLSTATE and its text is localized.
 */
export function isStandbyWarning(notice: { readonly routine?: string }): boolean {
  return notice.routine === 'SyncRepWaitForLSN';
}

export const UNCONFIRMED_COMMIT =
  "The synchronous standby didn't confirm the commit, so a failover could lose it.";

/**
 * A SQL expression that has the same value on two connections only if they reach the same database
 * on the same running server.
 */
export const SERVER_ID = `pg_catalog.concat(extract(epoch from pg_catalog.pg_postmaster_start_time()), '/',
  (select oid from pg_catalog.pg_database where datname operator(pg_catalog.=) pg_catalog.current_database()))`;

/**
 * `holdfast store copy --move` gives the old backend an ID with this prefix. That backend then stops
 * opening sessions, and no guard accepts its grants.
 */
export const MOVED_TO = 'moved-to-';
