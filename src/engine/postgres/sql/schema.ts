import { invalidArgument } from '../../../model/errors.ts';
import { CLOCK_REVISION, procedures } from './procedures.ts';
import { queries } from './queries.ts';

/** The version of tables and functions. Earlier versions were never released. */
export const FORMAT = 4;

/** The longest key. PostgreSQL requires that three index entries fit into a page. */
export const KEY_BYTES_MAX = 2_000;

/** The end of unbounded ranges. It is above all possible keys. */
export const BEYOND_KEYS: string = 'ff'.repeat(KEY_BYTES_MAX + 1);

/** A random positive number, which fits into every 64-bit integer type. */
const IDENTITY = `('x' || left(md5(gen_random_uuid()::text), 15))::bit(60)::bigint + 1`;

const tables = (s: string): string => `
create table ${s}.meta (
  only_one boolean primary key default true check (only_one),
  format int not null, cluster bigint not null, era int not null, revision bigint not null,
  compacted bigint not null, alarms int not null, clock timestamptz not null,
  incarnation text not null, loss bigint not null
) with (fillfactor = 10, autovacuum_vacuum_threshold = 1000, autovacuum_vacuum_scale_factor = 0);
create table ${s}.live (
  key bytea primary key, value bytea not null, created bigint not null, modified bigint not null,
  version bigint not null, lease bigint not null);
create index live_lease on ${s}.live (lease) where lease <> 0;
create table ${s}.log (
  revision bigint, sub int, key bytea not null, deleted boolean not null, value bytea not null,
  created bigint not null, version bigint not null, lease bigint not null,
  primary key (revision, sub));
create unique index log_key on ${s}.log (key, revision);
create table ${s}.leases (
  id bigint primary key, ttl_ms bigint not null, expires timestamptz not null);
create index leases_expires on ${s}.leases (expires);
create table ${s}.tidied (
  only_one boolean primary key default true check (only_one), tidied bigint not null);
insert into ${s}.tidied (tidied) values (0);
${procedures(s)}
${queries(s)}
insert into ${s}.meta
  values (true, ${FORMAT}, ${IDENTITY}, 0, greatest(1, ${CLOCK_REVISION}), 0, 0, clock_timestamp(),
    ${s}.incarnation_v4(), 0);
`;

/** Accepts only names that need no quoting, and that are short enough for derived names. */
export function checkSchema(name: string): string {
  if (/^[a-z_][a-z0-9_]{0,40}$/.test(name) && !name.startsWith('pg_')) return name;
  throw invalidArgument(
    `"${name.slice(0, 60)}" cannot be a schema: lower-case letters, digits and _, at most 41`,
  );
}

/** A query that returns 'true' if the schema exists. */
export function presenceQuery(s: string): string {
  return `select (to_regclass('${s}.meta') is not null)::text as result`;
}

/** A query for the format of an existing schema. */
export function formatQuery(s: string): string {
  return `select format::text as result from ${s}.meta`;
}

/**
 * The statement that creates the schema. It does nothing if another process has created it meanwhile.
 * It has no question mark, which some migration tools take for a parameter.
 */
export function creation(s: string): string {
  return `do $create$
begin
  perform pg_advisory_xact_lock(hashtext('holdfast ${s} format'));
  -- Read from the catalogue itself: this session's cache of it may be older than the lock.
  if not exists (select from pg_catalog.pg_class c join pg_catalog.pg_namespace n
      on n.oid = c.relnamespace where n.nspname = '${s}' and c.relname = 'meta') then
    -- "if not exists" needs the right to create schemas, even if an administrator has prepared this one.
    if to_regnamespace('${s}') is null then create schema if not exists ${s}; end if;
    execute $tables$${tables(s)}$tables$;
  end if;
end $create$`;
}
