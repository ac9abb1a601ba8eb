/**
 * The rights on the objects of the guard. They can change by accident: default privileges of the database apply to
 * every new object, also in a restore, and a dump may lack the rights. So `install` sets them whenever they differ, and
 * `open` refuses the database until then. Otherwise the application's role could lower a mark. `open`
 * runs with the search path of its caller, so the operands of each operator must have exactly the operator's types; see
 * `base/search-path.ts`.
 */

import { FUNCTIONS } from './functions.ts';

const OWN_TABLES = ['version', 'mark', 'reader', 'job'];
const OWN_FUNCTIONS = FUNCTIONS.match(/(?<=^create or replace function holdfast_guard\.)\w+/gm)!;

const PUBLIC_FUNCTIONS = [
  ...['mark_of', 'probe', 'require_pass', 'put_job', 'protect_statement', 'protect_row', 'protect'],
  ...['unprotect', 'lock_table', 'tables_of'],
];

const SCHEMA = `(select oid from pg_catalog.pg_namespace where nspname = 'holdfast_guard')`;
const OWNER = `(select relowner from pg_catalog.pg_class where relnamespace = ${SCHEMA} and relname = 'version')`;

/** The rights of other roles than the owners, as rows of kind, name, grantee and privilege. Public is the grantee 0. */
const GRANTED = `(select o.kind, o.name::text, a.grantee, a.privilege_type as privilege from (
    select 'schema', nspname, nspowner, nspacl from pg_catalog.pg_namespace where oid = ${SCHEMA}
    union all select 'function', proname, proowner, coalesce(proacl, pg_catalog.acldefault('f', proowner))
      from pg_catalog.pg_proc where pronamespace = ${SCHEMA} and proname = any ('{${OWN_FUNCTIONS}}')
    union all select 'table', c.relname, c.relowner, acl.items from pg_catalog.pg_class c, lateral (
      select c.relacl union all select attacl from pg_catalog.pg_attribute where attrelid = c.oid
    ) acl (items) where c.relnamespace = ${SCHEMA} and c.relname = any ('{${OWN_TABLES}}')
  ) o (kind, name, owner, items), pg_catalog.aclexplode(o.items) a
  where a.grantee <> o.owner and a.grantee <> ${OWNER})`;

/**
 * The roles that were named in `install`. A role that may also call the private function `refuse` is excluded, because
 * its rights have another source.
 */
const ALLOWED = `(select grantee from ${GRANTED} g where kind = 'function' and name = 'admit' and grantee <> 0::oid
  except select grantee from ${GRANTED} g where kind = 'function' and name = 'refuse')`;

/** True if a role may do more than it should, or if `public` lacks a right that it needs. Reading is harmless. */
export const HAS_WRONG_RIGHTS: string = `(select count(*) filter (where grantee = 0::oid and kind = 'function')
      <> ${PUBLIC_FUNCTIONS.length} or count(*) filter (where grantee = 0::oid and kind = 'schema') = 0
    or bool_or(privilege not in ('USAGE', 'SELECT') and not (kind = 'function' and name = any ('{${PUBLIC_FUNCTIONS}}')) and not (
      grantee in ${ALLOWED} and name in ('admit', 'admit_read', 'job') and privilege not in ('TRIGGER', 'REFERENCES')))
  from ${GRANTED} g)`;

/** A block of PL/pgSQL that sets the rights. */
export const SET_RIGHTS: string = `declare
  allowed oid[] := array${ALLOWED};
  role text;
begin
  for role in select distinct case grantee when 0 then 'public' else grantee::regrole::text end from ${GRANTED} g loop
    execute format('revoke all on table ${qualified(OWN_TABLES)} from %s cascade', role);
    execute format('revoke all on function ${qualified(OWN_FUNCTIONS)} from %s cascade', role);
    execute format('revoke create on schema holdfast_guard from %s cascade', role);
  end loop;
  grant select on holdfast_guard.version to public;
  grant usage on schema holdfast_guard to public;
  grant execute on function ${qualified(PUBLIC_FUNCTIONS)} to public;
  perform holdfast_guard.allow(one::regrole) from unnest(allowed) one;
end;`;

function qualified(names: readonly string[]): string {
  return names.map((name) => `holdfast_guard.${name}`).join(', ');
}
