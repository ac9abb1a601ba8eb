/**
 * The search path of all statements for PostgreSQL. It has no other schemas, because PostgreSQL prefers the operator whose
 * types match best: a `||(text, bigint)` in `public` would decide what `'a' || 1::bigint` is.
 */
export const SEARCH_PATH = 'pg_catalog, pg_temp';
