/** Creates or upgrades the schema, and checks that a database can serve as backend. */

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
  /** Both are quoted for SQL. */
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

/** SQL expressions for the name of a new schema's owner, and for the names of further roles that may use it. */
interface RolesSql {
  readonly owner?: string;
  readonly apps?: string;
}

/** Errors: `invalid-argument`. */
export function checkSchema(name: string): string {
  if (/^[a-z_][a-z0-9_]{0,62}$/.test(name) && !name.startsWith('pg_')) return name;
  throw invalidArgument(
    `"${name.slice(0, 70)}" cannot be a schema: lower-case letters, digits and _, at most 63`,
  );
}

export function backendSchema(name: string): Schema {
  const steps = toSteps(SOURCES).map((text) => text.replaceAll('holdfast.', `"${name}".`));
  return { name, steps };
}

/**
 * One attempt to create or upgrade the schema, with the errors of `stepsSql`. Roles that
 * could use the schema before can also use its new objects.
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

/** The statements that let a role use a schema that it does not own. */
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

/** Errors: `unsupported`, `permission-denied`, `deadline-exceeded`, and those of the connection. */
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
  // A pooler makes up the process id that it reports at the login.
  const isDirect = facts.pid === connection.reportedPid;
  if (!create && facts.schemaVersion === null)
    throw new HoldfastError(
      'not-found',
      `the database ${facts.database} keeps no locks: it has no schema ${schema}`,
    );
  checkServer(facts, allowUnsafe);
  const age = compareVersion(backendSchema(schema), facts.schemaVersion);
  checkRights(facts, schema);
  if (age === 'older') {
    if (!create)
      throw unsupported(
        `the schema ${schema} is older than this version: use that of your application`,
      );
    await run(tryInstallSql(schema), CREATION_MS_MAX).catch((error: HoldfastError) => {
      throw explainFailedSteps(error, facts, schema);
    });
  }
  return { isDirect, role: facts.role };
}

/**
 * Reads only the catalogue, which needs no rights. The schema comes from the same snapshot as its version, because another
 * process may be creating both.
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
  if (version < 130_000) throw unsupported('this PostgreSQL is too old: use 13 or newer');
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
  const text = `the role ${role} may not ${hasTables ? 'use' : 'set up'} the schema ${schema}. Let an administrator run: ${grants}`;
  throw new HoldfastError('permission-denied', text);
}

function explainFailedSteps(error: HoldfastError, facts: Facts, schema: string): HoldfastError {
  const { cause } = error;
  if (!facts.schemaVersion) {
    if (!/^42(P07|710|723)$/.test(sqlState(cause) ?? '')) return error;
    return unsupported(
      `the schema ${schema} has other contents (${errorMessage(cause)}): choose another one with the option "schema", or wait if it is being restored`,
    );
  }
  if (error.code !== 'permission-denied') return error;
  const option = schema === 'holdfast' ? '' : ` --schema ${schema}`;
  const text = `the schema ${schema} is older than this version, and the role ${facts.role} may not upgrade it: run the output of \`holdfast sql${option}\` as a migration`;
  return new HoldfastError('permission-denied', text, { cause });
}

function unsupported(message: string): HoldfastError {
  return new HoldfastError('unsupported', message);
}
