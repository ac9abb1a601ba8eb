/** What the backend and the guard both need to know about PostgreSQL. */

/**
 * The search path of all statements for PostgreSQL. It has no other schemas, because PostgreSQL prefers the operator whose
 * types match best: a `||(text, bigint)` in `public` would decide what `'a' || 1::bigint` is.
 */
export const SEARCH_PATH = 'pg_catalog, pg_temp';

/**
 * Sets that path until the transaction ends. SQL that shares a transaction with the application can't do that, so it
 * qualifies every function and operator instead, as in `a operator(pg_catalog.=) b`.
 */
export const PIN_SEARCH_PATH: string = `set local search_path = ${SEARCH_PATH}`;

/**
 * If PostgreSQL's wait for a synchronous standby is cancelled or times out, the commit succeeds with a warning. That has
 * no SQLSTATE of its own, and its text is translated.
 */
export function isStandbyWarning(notice: { readonly routine?: string }): boolean {
  return notice.routine === 'SyncRepWaitForLSN';
}

export const UNCONFIRMED_COMMIT = 'the synchronous standby has not confirmed the commit';

/** An SQL expression that is equal for two connections only if they reach the same database of the same running server. */
export const SERVER_ID = `pg_catalog.concat(extract(epoch from pg_catalog.pg_postmaster_start_time()), '/',
  (select oid from pg_catalog.pg_database where datname operator(pg_catalog.=) pg_catalog.current_database()))`;
