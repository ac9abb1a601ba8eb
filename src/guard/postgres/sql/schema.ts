/**
 * Installs the SQL objects of the guard. All of it is one statement without a question mark, so that any migration tool
 * can run it. Existing objects are not changed, except for their rights (rights.ts).
 */
import { SEARCH_PATH } from '../../../base/postgres.ts';
import { literal } from '../literal.ts';
import { SOURCES } from './gen/sources.ts';
import { setRightsSql } from './rights.ts';

/** Earlier versions were never released. */
export const SCHEMA_VERSION = 23;

export interface Roles {
  /** The role that owns the objects. Default: the role that runs the statement. */
  readonly owner?: string | undefined;
  /** The roles that may show grants, beside the owner. With an invented token, such a role could lock out all holders. */
  readonly apps?: readonly string[] | undefined;
}

/** Returns one statement. It can run again, and in several processes at the same time. */
export function installSql({ owner, apps = [] }: Roles = {}): string {
  return `do $install$
declare
  owner text := coalesce(${literal(owner)}, current_user::text);
  apps text[] := ${literal(apps)};
  usual_path text := pg_catalog.current_setting('search_path');
  usual_role text := pg_catalog.current_setting('role');
  present integer;
begin
  perform pg_catalog.set_config('search_path', '${SEARCH_PATH}', true);
  if current_setting('server_version_num')::integer < 150000 then
    raise exception using errcode = 'HF007', message = 'the guard needs PostgreSQL 15 or newer';
  end if;
  -- Of two concurrent installers the second waits, here or for the lock, and finds the objects installed.
  begin
    -- "if not exists" would need the right to create schemas, even if an administrator has prepared this one.
    if to_regnamespace('holdfast_guard') is null then
      execute format('create schema holdfast_guard authorization %I', owner);
    end if;
    perform set_config('role', owner, true);
    create table holdfast_guard.version (version integer not null);
  exception when unique_violation or duplicate_schema or duplicate_table or duplicate_object then
    perform set_config('role', owner, true);
  end;
  -- This lock does not conflict with reads.
  lock table holdfast_guard.version in share row exclusive mode;
  select max(version) into present from holdfast_guard.version;
  if present <> ${SCHEMA_VERSION} then
    raise exception using errcode = 'HF007',
      message = format('the schema holdfast_guard has version %s, and this Holdfast needs ${SCHEMA_VERSION}', present);
  end if;
  if present is null then
    execute $holdfast$${Object.values(SOURCES).join('\n')}$holdfast$;
    insert into holdfast_guard.version values (${SCHEMA_VERSION});
  end if;
  ${setRightsSql('apps')}
  -- The caller may have a transaction, which continues.
  perform set_config('role', usual_role, true), set_config('search_path', usual_path, true);
end
$install$`;
}
