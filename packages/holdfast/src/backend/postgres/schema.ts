/** Checks that a database is suitable as a lock backend, and creates or upgrades the schema. */

import { errorMessage, HoldfastError, invalidArgument } from '../../model/errors.ts';
import { sqlState } from '../../postgres/driver.ts';
import { PIN_SEARCH_PATH } from '../../postgres/facts.ts';
import {
  ENCODING,
  ensureNotLookalike,
  ensureNotPglite,
  IS_DURABLE,
  notDurableError,
  PRODUCT,
  requireUtf8,
} from '../../postgres/platforms.ts';
import { type Schema, stepsSql, toSteps, versionSql } from '../../postgres/steps.ts';
import { compareVersion, retryWhileBusy } from '../../postgres/upgrade.ts';
import type { PostgresConnection } from './connection.ts';
import { SOURCES } from './sql/gen/sources.ts';

const CREATION_MS_MAX = 60_000;
const TABLES = '{meta,session,deadline,stripe,lock_request,record,tombstone,follower,stall}';

interface Facts {
  readonly pid: number;
  readonly version: number;
  readonly isDurable: boolean;
  readonly encoding: string;
  /** `role` and `database` are both quoted for SQL. */
  readonly role: string;
  readonly database: string;
  readonly hasSchema: boolean;
  /** The result of `versionSql`. */
  readonly schemaVersion: string | null;
  readonly canCreate: boolean;
  readonly canUse: boolean;
}

interface Preparation {
  readonly create?: boolean | undefined;
  readonly schema: string;
  readonly allowUnsafe: boolean;
  readonly signal: AbortSignal | undefined;
}

/** SQL expressions for the role that will own a new schema, and other roles that may use it. */
interface RolesSql {
  readonly owner?: string;
  readonly apps?: string;
}

/** Returns the schema name, or throws `invalid-argument` if it isn't valid. */
export function checkSchema(name: string): string {
  if (/^[a-z_][a-z0-9_]{0,62}$/.test(name) && !name.startsWith('pg_')) return name;
  throw invalidArgument(
    `"${name.slice(0, 70)}" isn't a valid schema name. Use up to 63 lowercase letters, digits, and underscores, and don't start with a digit or "pg_".`,
  );
}

export function backendSchema(name: string): Schema {
  const steps = toSteps(SOURCES).map((text) => text.replaceAll('holdfast.', `"${name}".`));
  return { name, steps };
}

/**
 * Returns SQL that makes one attempt to create or upgrade the schema. See `stepsSql` for the errors
 * it can raise. Roles that could already use the schema get access to its new objects too.
 */
export function tryInstallSql(schema: string, roles: RolesSql = {}): string {
  const { owner = 'null', apps = `'{}'` } = roles;
  const rightsSql = `declare
      app text;
    begin
      for app in select quote_ident(name) from unnest(${apps}::text[]) name
        union select case grantee when 0 then 'public' else grantee::regrole::text end from pg_class, aclexplode(relacl)
        where oid = '"${schema}".meta'::regclass and grantee <> relowner and has_schema_privilege(grantee, relnamespace, 'usage')
        group by grantee having array_agg(privilege_type) @> '{SELECT,INSERT,UPDATE,DELETE}'
      loop
        execute format('${grantsSql(schema, '%1$s')}', app);
      end loop;
    end;`;
  return stepsSql(backendSchema(schema), { ownerSql: owner, rightsSql });
}

/** Returns the statements that let a role use a schema it doesn't own. */
export function grantsSql(schema: string, role: string): string {
  return [
    `GRANT USAGE ON SCHEMA "${schema}" TO ${role};`,
    `GRANT SELECT, INSERT, UPDATE, DELETE ON ALL TABLES IN SCHEMA "${schema}" TO ${role};`,
    `GRANT EXECUTE ON ALL ROUTINES IN SCHEMA "${schema}" TO ${role};`,
  ].join(' ');
}

interface Prepared {
  readonly isDirect: boolean;
  readonly role: string;
}

/**
 * Checks the server and sets up the schema. Throws `unsupported`, `permission-denied`,
 * `deadline-exceeded`, or a connection error. With `create: false`, a missing schema throws
 * `not-found`.
 */
export function prepare(
  connection: PostgresConnection,
  preparation: Preparation,
): Promise<Prepared> {
  const { schema, signal } = preparation;
  const attempt = () => tryPrepare(connection, preparation);
  return retryWhileBusy(backendSchema(schema), attempt, { findState: sqlState, signal });
}

async function tryPrepare(
  connection: PostgresConnection,
  { schema, allowUnsafe, signal, create = true }: Preparation,
): Promise<Prepared> {
  const settings = `set transaction isolation level read committed; ${PIN_SEARCH_PATH}`;
  const run = (sql: string, limitMs?: number) =>
    connection.query(`${settings}; ${sql}`, { signal, limitMs });
  const product = (await connection.query(`select ${PRODUCT} as reply`, { signal }))!;
  ensureNotLookalike(product);
  ensureNotPglite(product);
  const facts: Facts = JSON.parse((await run(factsSql(schema)))!);
  // A pooler reports a made-up process ID at login, so the IDs only match on a direct connection.
  const isDirect = facts.pid === connection.reportedPid;
  if (!create && facts.schemaVersion === null)
    throw new HoldfastError(
      'not-found',
      `Database ${facts.database} isn't set up as a lock backend, because it has no schema ${schema}. Check the URL and the schema name.`,
    );
  checkServer(facts, allowUnsafe);
  const age = compareVersion(backendSchema(schema), facts.schemaVersion);
  checkRights(facts, schema);
  if (age === 'older') {
    if (!create)
      throw unsupported(
        `Schema ${schema} is older than this version of Holdfast. Use the same Holdfast version as your application.`,
      );
    await run(tryInstallSql(schema), CREATION_MS_MAX).catch((error: HoldfastError) => {
      throw explainFailedSteps(error, facts, schema);
    });
  }
  return { isDirect, role: facts.role };
}

/**
 * Returns a query that only reads the system catalog, so it doesn't need any privileges. It reads
 * the schema and its version in one snapshot, because another process may be creating them.
 */
function factsSql(schema: string): string {
  return `select json_build_object('pid', pg_backend_pid(), 'version', current_setting('server_version_num')::int,
    'isDurable', ${IS_DURABLE}, 'encoding', ${ENCODING},
    'role', quote_ident(current_user), 'database', quote_ident(current_database()), 'hasSchema', space is not null,
    'schemaVersion', ${versionSql(schema)},
    'canCreate', coalesce(has_schema_privilege(space, 'create') and has_schema_privilege(space, 'usage'),
      has_database_privilege(current_database(), 'create')),
    'canUse', has_schema_privilege(space, 'usage')
      and not exists (select from pg_proc where pronamespace = space and proname = 'serve'
        and not has_function_privilege(oid, 'execute'))
      and not exists (select from pg_class, unnest('{select,insert,update,delete}'::text[]) privilege
        where relnamespace = space and relname = any ('${TABLES}') and not has_table_privilege(oid, privilege))
  )::text as reply from (select (select oid from pg_namespace where nspname = '${schema}') as space) found`;
}

function checkServer({ version, isDurable, encoding }: Facts, allowUnsafe: boolean): void {
  if (version < 130_000)
    throw unsupported('This PostgreSQL version is too old. The lock backend requires 13 or newer.');
  requireUtf8(encoding);
  if (!isDurable && !allowUnsafe)
    throw notDurableError('{ backend: { allowUnsafe: true } } (or ?allowUnsafe=true in the URL)');
}

function checkRights(facts: Facts, schema: string): void {
  const { role, database, hasSchema } = facts;
  const hasTables = facts.schemaVersion !== null;
  if (hasTables ? facts.canUse : facts.canCreate) return;
  const toCreate = hasSchema
    ? `USAGE, CREATE ON SCHEMA "${schema}"`
    : `CREATE ON DATABASE ${database}`;
  const grants = hasTables ? grantsSql(schema, role) : `GRANT ${toCreate} TO ${role};`;
  const text = `Role ${role} doesn't have permission to ${hasTables ? 'use' : 'set up'} schema ${schema}. Ask an administrator to run: ${grants}`;
  throw new HoldfastError('permission-denied', text);
}

function explainFailedSteps(error: HoldfastError, facts: Facts, schema: string): HoldfastError {
  const { cause } = error;
  if (!facts.schemaVersion) {
    if (!/^42(P07|710|723)$/.test(sqlState(cause) ?? '')) return error;
    return unsupported(
      `Schema ${schema} already contains conflicting objects (${errorMessage(cause)}). Choose a different one with the "schema" option, or wait if it's being restored.`,
    );
  }
  if (error.code !== 'permission-denied') return error;
  const option = schema === 'holdfast' ? '' : ` --schema ${schema}`;
  const text = `Schema ${schema} is older than this version of Holdfast, and role ${facts.role} doesn't have permission to upgrade it. Run the output of \`holdfast sql${option}\` as a migration.`;
  return new HoldfastError('permission-denied', text, { cause });
}

function unsupported(message: string): HoldfastError {
  return new HoldfastError('unsupported', message);
}
