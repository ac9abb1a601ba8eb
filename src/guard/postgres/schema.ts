/**
 * Installs the SQL objects of the guard: the tables, and the functions (functions.ts). All of this is one statement, so
 * that any query function can run it. Existing objects are not changed, except for their rights (rights.ts).
 *
 * Triggers must know whether a transaction has shown a grant. `admit` writes the id of its transaction into the row of the
 * mark, which only the functions here can write. A transaction-local setting would not be safe, because every role can
 * change it with `set_config`. A rollback, also to a savepoint, undoes the row, and it has no meaning in the next
 * transaction of a pooled connection.
 */
import { SEARCH_PATH } from '../../base/search-path.ts';
import { FUNCTIONS } from './functions.ts';
import { HAS_WRONG_RIGHTS, SET_RIGHTS } from './rights.ts';

/** Earlier versions were never released. */
export const SCHEMA_VERSION = 21;

/** Older versions are not tested. */
const IS_TOO_OLD = `pg_catalog.current_setting('server_version_num')::integer < 150000`;
export const TOO_OLD = 'the guard needs PostgreSQL 15 or newer';

const TABLES = `
create table holdfast_guard.mark (
  -- The name of a lock, for other kinds than locks with the kind and the slot before it.
  resource text primary key check (length(resource) between 1 and 600),
  mark bigint not null default 0,
  holder text,
  at timestamptz,
  -- The transaction that last showed a grant, and its start time. Transaction ids repeat after a dump is
  -- loaded into another cluster.
  passed_in xid8,
  passed_at timestamptz,
  generation bigint not null default 0,
  authority text,
  -- The time of the statement that called admit, if it may be the only one of its transaction. See refuse_alone.
  alone_at timestamptz,
  -- The holder of the mark has only read.
  is_unused boolean not null default false
);

-- The newest readers since the last writer. A writer must pass them, too. Readers never change the row of the mark, because
-- they would wait for each other. They add rows here, which the next writer removes.
create table holdfast_guard.reader (
  resource text not null references holdfast_guard.mark on delete cascade,
  token bigint not null
);
create index on holdfast_guard.reader (resource, token);

create table holdfast_guard.job (
  id text primary key,
  token bigint not null,
  attempts integer not null,
  done boolean not null,
  result text,
  lock text,
  authority text,
  -- The newest token of each permit, where a semaphore protects the job.
  permits text,
  generation bigint
);
`;

/** Returns one row. The objects may be used if all of its columns are null or false. */
export const CHECK_QUERY: string = `select ${IS_TOO_OLD} as old, ${HAS_WRONG_RIGHTS} as rights`;

/** Returns one statement, which needs the right to create schemas. */
export function installSql(): string {
  return `do $install$
declare
  path text := pg_catalog.current_setting('search_path');
  present integer;
begin
  perform pg_catalog.set_config('search_path', '${SEARCH_PATH}', true);
  if ${IS_TOO_OLD} then
    raise exception using errcode = 'HF007', message = '${TOO_OLD}';
  end if;
  -- Of two concurrent installers the second waits, here or for the lock, and finds the objects installed.
  begin
    create schema if not exists holdfast_guard;
    create table if not exists holdfast_guard.version (version integer not null);
  exception when unique_violation or duplicate_table then null;
  end;
  select max(version) into present from holdfast_guard.version;
  if present is null or present < ${SCHEMA_VERSION} or ${HAS_WRONG_RIGHTS} then
    -- This lock does not conflict with reads.
    lock table holdfast_guard.version in share row exclusive mode;
    select max(version) into present from holdfast_guard.version;
  end if;
  if present < ${SCHEMA_VERSION} then
    raise exception using
      message = format('the objects of the guard have version %s, which was never released', present),
      hint = 'End all holders, run "drop schema holdfast_guard cascade", install again, and protect the tables again.';
  end if;
  if present is null then
    execute $holdfast$${TABLES}${FUNCTIONS}$holdfast$;
    insert into holdfast_guard.version values (${SCHEMA_VERSION});
  end if;
  if ${HAS_WRONG_RIGHTS} then
    ${SET_RIGHTS}
  end if;
  -- The caller may have a transaction, which continues.
  perform pg_catalog.set_config('search_path', path, true);
end
$install$`;
}
