/** Detects servers that speak the PostgreSQL protocol but can't support Holdfast's guarantees. */
import { HoldfastError } from '../model/errors.ts';

/** A SQL expression for the product's name. It has to work on unsupported servers too. */
export const PRODUCT = `case when exists (select 1 from pg_catalog.pg_proc where proname operator(pg_catalog.=) 'dsql_major_version')
  then 'Aurora DSQL' else pg_catalog.version() end`;

const LOOKALIKES = {
  CockroachDB: /CockroachDB/,
  YugabyteDB: /-YB-/,
  'Aurora DSQL': /Aurora DSQL/,
};

/**
 * Throws `unsupported` for databases that only emulate PostgreSQL. `product` is the result of
 * `PRODUCT`.
 */
export function ensureNotLookalike(product: string): void {
  for (const [name, pattern] of Object.entries(LOOKALIKES)) {
    if (!pattern.test(product)) continue;
    throw new HoldfastError(
      'unsupported',
      `This server is ${name}, which isn't supported because Holdfast relies on PostgreSQL's own locks and transaction IDs. Keep your locks in PostgreSQL, Redis, or etcd, and write an adapter for this database with holdfast/guard/custom.`,
    );
  }
}

/** Throws `unsupported` for PGlite. Only call this for a server that will store locks. */
export function ensureNotPglite(product: string): void {
  if (!product.includes('PGlite')) return;
  throw new HoldfastError(
    'unsupported',
    "PGlite can't store locks because all of its connections share one session. Use createHoldfast(pool, { locks: 'memory:', allowUnsafe: true }).",
  );
}

/** A SQL expression for the database's encoding. */
export const ENCODING = `pg_catalog.current_setting('server_encoding')`;

/** Throws `unsupported` unless the database uses UTF-8. `encoding` is the result of `ENCODING`. */
export function requireUtf8(encoding: string): void {
  if (encoding === 'UTF8') return;
  throw new HoldfastError(
    'unsupported',
    `This database uses the ${encoding} encoding, but Holdfast needs UTF-8 to store arbitrary names, payloads, and errors. Create a new database with CREATE DATABASE name ENCODING 'UTF8' TEMPLATE template0, and move your data there with pg_dump.`,
  );
}

/**
 * A SQL expression that's true if commits survive a power failure. Run it after `PIN_SEARCH_PATH`.
 *
 * Aurora and Neon don't need `fsync`, because commits wait for their storage service. On Neon, that
 * service acts as a standby, so `synchronous_commit = local` skips the wait.
 */
export const IS_DURABLE = `(pg_catalog.current_setting('fsync') = 'on'
  or pg_catalog.to_regproc('pg_catalog.aurora_version') is not null
  or (coalesce(pg_catalog.current_setting('neon.timeline_id', true), '') <> ''
    and pg_catalog.current_setting('synchronous_commit') <> 'local'))`;

/** `option` describes what the user can pass to accept this server anyway. */
export function notDurableError(option: string): HoldfastError {
  return new HoldfastError(
    'unsupported',
    `This PostgreSQL server is running with fsync off, so a power failure could lose committed changes. Turn fsync on (on Neon, turn on synchronous_commit). For development or tests, you can pass ${option}.`,
  );
}
