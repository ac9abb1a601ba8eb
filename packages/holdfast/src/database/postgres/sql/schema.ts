/** Installs and upgrades the guard's SQL objects, and sets their privileges (see `rights.ts`). */
import { type Schema, stepsSql, toSteps } from '../../../postgres/steps.ts';
import { literal } from '../literal.ts';
import { SOURCES } from './gen/sources.ts';
import { setRightsSql } from './rights.ts';

export const GUARD_SCHEMA: Schema = { name: 'holdfast_guard', steps: toSteps(SOURCES) };

export interface Roles {
  /**
   * The role that will own a new schema's objects. Defaults to the role that runs the statement.
   */
  readonly owner?: string | undefined;
  /**
   * The roles besides the owner that may present fencing tokens. They have to be trusted, because a
   * made-up token could lock out every holder.
   */
  readonly apps?: readonly string[] | undefined;
}

/**
 * Returns the SQL for one attempt to install or upgrade the schema. It raises the same errors as
 * `stepsSql`, and `withRetriesSql` can retry it.
 */
export function tryInstallSql({ owner, apps = [] }: Roles = {}): string {
  const installation = { ownerSql: literal(owner), rightsSql: setRightsSql(literal(apps)) };
  return `do $install$
begin
  if pg_catalog.current_setting('server_version_num')::integer operator(pg_catalog.<) 150000 then
    raise exception using errcode = 'HF007', message = 'Holdfast requires PostgreSQL 15 or newer.';
  end if;
  ${stepsSql(GUARD_SCHEMA, installation)};
end
$install$`;
}
