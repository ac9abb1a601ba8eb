/** Installs and upgrades the SQL objects of the guard, and sets their rights (rights.ts). */
import { type Schema, stepsSql, toSteps } from '../../../postgres/steps.ts';
import { literal } from '../literal.ts';
import { SOURCES } from './gen/sources.ts';
import { setRightsSql } from './rights.ts';

export const GUARD_SCHEMA: Schema = { name: 'holdfast_guard', steps: toSteps(SOURCES) };

export interface Roles {
  /** The role that owns the objects of a new schema. Default: the role that runs the statement. */
  readonly owner?: string | undefined;
  /** The roles that may show grants, beside the owner. With an invented token, such a role could lock out all holders. */
  readonly apps?: readonly string[] | undefined;
}

/** One attempt to install or upgrade the schema, with the errors of `stepsSql`. `withRetriesSql` repeats it. */
export function tryInstallSql({ owner, apps = [] }: Roles = {}): string {
  const installation = { ownerSql: literal(owner), rightsSql: setRightsSql(literal(apps)) };
  return `do $install$
begin
  if pg_catalog.current_setting('server_version_num')::integer operator(pg_catalog.<) 150000 then
    raise exception using errcode = 'HF007', message = 'the guard needs PostgreSQL 15 or newer';
  end if;
  ${stepsSql(GUARD_SCHEMA, installation)};
end
$install$`;
}
