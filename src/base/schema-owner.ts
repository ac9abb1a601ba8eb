/**
 * Keeps a PostgreSQL session from running other roles' code with the session's rights. Such code could be in a schema
 * of the search path, or in a schema that another role has created first.
 */

/**
 * The search path of all statements. It has no other schemas, because PostgreSQL prefers the operator whose types match
 * best: with `||(text, bigint)` in `public`, any role could decide what `'a' || 1::bigint` is.
 */
export const SEARCH_PATH = 'pg_catalog, pg_temp';

/**
 * An SQL expression: the name of the schema's owner if the current role should not run its code, otherwise null. A role
 * trusts itself and superusers. A role that is not a superuser also trusts the owner of the database.
 */
export function untrustedOwner(schema: string): string {
  return `(select o.rolname::text
    from pg_catalog.pg_namespace n
    join pg_catalog.pg_database d on d.datname = current_database()
    join pg_catalog.pg_roles me on me.rolname = current_user
    -- The schema "public" belongs to this role, which stands for the owner of the database.
    left join pg_catalog.pg_roles p on p.rolname = 'pg_database_owner'
    join pg_catalog.pg_roles o on o.oid = case n.nspowner when p.oid then d.datdba else n.nspowner end
    where n.nspname = '${schema}' and o.oid <> me.oid and not o.rolsuper
      and (me.rolsuper or o.oid <> d.datdba))`;
}

/** Tells the operator what to do about an untrusted owner. */
export function ownerAdvice(schema: string, owner: string): string {
  const advice = `connect as ${owner} or, if this role is no superuser, make ${owner} the owner of the database`;
  return `the schema ${schema} belongs to the role ${owner}, whose code would run with the rights of this one: ${advice}. If you have not created the schema, drop it`;
}
