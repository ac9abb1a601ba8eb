/** Tells the servers on which the backend and the guard can keep their promises from those that only speak the protocol. */
import { HoldfastError } from '../model/errors.ts';

/** An SQL expression that names the product. It must also run on the servers that are refused. */
export const PRODUCT = `case when exists (select 1 from pg_catalog.pg_proc where proname operator(pg_catalog.=) 'dsql_major_version')
  then 'Aurora DSQL' else pg_catalog.version() end`;

const LOOKALIKES = {
  CockroachDB: /CockroachDB/,
  YugabyteDB: /-YB-/,
  'Aurora DSQL': /Aurora DSQL/,
};

/** `product` is the value of `PRODUCT`. Errors: `unsupported`. */
export function ensureNotLookalike(product: string): void {
  for (const [name, pattern] of Object.entries(LOOKALIKES)) {
    if (!pattern.test(product)) continue;
    throw new HoldfastError(
      'unsupported',
      `this server is ${name}, and Holdfast relies on the locks and transaction ids of PostgreSQL itself: keep the locks in PostgreSQL, Redis or etcd, and write an adapter for this database with holdfast/guard/custom`,
    );
  }
}

/** For the server that is to keep the locks. Errors: `unsupported`. */
export function ensureNotPglite(product: string): void {
  if (!product.includes('PGlite')) return;
  throw new HoldfastError(
    'unsupported',
    "all connections of PGlite share one session, so it cannot keep locks: use createHoldfast(pool, { locks: 'memory:', allowUnsafe: true })",
  );
}

/** An SQL expression for the encoding of the database. */
export const ENCODING = `pg_catalog.current_setting('server_encoding')`;

/** `encoding` is the value of `ENCODING`. Errors: `unsupported`. */
export function requireUtf8(encoding: string): void {
  if (encoding === 'UTF8') return;
  throw new HoldfastError(
    'unsupported',
    `This database uses the ${encoding} encoding, but Holdfast needs UTF-8 to store arbitrary names, payloads, and errors. Create a new database with CREATE DATABASE name ENCODING 'UTF8' TEMPLATE template0, and move your data there with pg_dump.`,
  );
}

/**
 * An SQL expression that tells whether a commit survives a power cut. Aurora and Neon need no `fsync`, because a commit
 * waits for their storage service. On Neon that service is a standby, for which `synchronous_commit = local` does not wait.
 * Run it after `PIN_SEARCH_PATH`.
 */
export const IS_DURABLE = `(pg_catalog.current_setting('fsync') = 'on'
  or pg_catalog.to_regproc('pg_catalog.aurora_version') is not null
  or (coalesce(pg_catalog.current_setting('neon.timeline_id', true), '') <> ''
    and pg_catalog.current_setting('synchronous_commit') <> 'local'))`;

/** `option` is what the failed call takes to accept the server. */
export function notDurableError(option: string): HoldfastError {
  return new HoldfastError(
    'unsupported',
    `this PostgreSQL runs with fsync off, so a power cut could undo acknowledged changes: turn fsync on (on Neon, synchronous_commit), or pass ${option} if it is for development or tests`,
  );
}
