/** Creates the schema, and checks that a database can serve as engine. */
import { SEARCH_PATH } from '../../base/postgres.ts';
import { errorMessage, HoldfastError, invalidArgument } from '../../model/errors.ts';
import type { Connection } from './connection.ts';
import { sqlState } from './faults.ts';
import { SOURCES } from './sql/gen/sources.ts';

/** The version of tables and functions. Earlier versions were never released. */
export const FORMAT = 5;
const CREATION_MS_MAX = 60_000;
const TABLES = '{meta,session,deadline,stripe,claim,record,tombstone,follower,stall}';

interface Facts {
  readonly pid: number;
  readonly version: number;
  readonly fsync: string;
  readonly encoding: string;
  /** Both are quoted for SQL. */
  readonly role: string;
  readonly database: string;
  readonly hasSchema: boolean;
  readonly hasTables: boolean;
  readonly canCreate: boolean;
  readonly canUse: boolean;
}

interface Preparation {
  readonly schema: string;
  readonly allowUnsafe: boolean;
  readonly signal: AbortSignal | undefined;
}

/** Errors: `invalid-argument`. */
export function checkSchema(name: string): string {
  if (/^[a-z_][a-z0-9_]{0,62}$/.test(name) && !name.startsWith('pg_')) return name;
  throw invalidArgument(
    `"${name.slice(0, 70)}" cannot be a schema: lower-case letters, digits and _, at most 63`,
  );
}

/** The statement that creates the schema. It does nothing if another process has done so. It expects `SEARCH_PATH`. */
export function creationSql(schema: string): string {
  const sources = Object.values(SOURCES).join('\n').replaceAll('holdfast.', `"${schema}".`);
  return `do $create$
begin
  perform pg_advisory_xact_lock(hashtext('holdfast ${schema} format'));
  -- Read from the catalogue itself: this session's cache of it may be older than the lock.
  if not exists (select from pg_tables where schemaname = '${schema}' and tablename = 'meta') then
    -- "if not exists" needs the right to create schemas, even if an administrator has prepared this one.
    if to_regnamespace('"${schema}"') is null then create schema if not exists "${schema}"; end if;
    execute $sources$${sources}$sources$;
    insert into "${schema}".meta (format, authority, history, incarnation, checked_start, checked_table)
    values (${FORMAT}, "${schema}".random_name(), "${schema}".random_name(), "${schema}".incarnation(),
      pg_postmaster_start_time(), '"${schema}".meta'::regclass);
  end if;
end $create$`;
}

/** The statements that let a role use a schema that it does not own. */
export function grantsSql(schema: string, role: string): string {
  return [
    `GRANT USAGE ON SCHEMA "${schema}" TO ${role};`,
    `GRANT SELECT, INSERT, UPDATE, DELETE ON ALL TABLES IN SCHEMA "${schema}" TO ${role};`,
    `GRANT EXECUTE ON ALL ROUTINES IN SCHEMA "${schema}" TO ${role};`,
  ].join(' ');
}

/** Errors: `unsupported`, `permission-denied`, and those of the connection. */
export async function prepare(
  connection: Connection,
  { schema, allowUnsafe, signal }: Preparation,
): Promise<{ readonly isDirect: boolean; readonly role: string }> {
  const settings = `set transaction isolation level read committed; set local search_path = ${SEARCH_PATH}`;
  const run = (sql: string, limitMs?: number) =>
    connection.query(`${settings}; ${sql}`, { signal, limitMs });
  const facts: Facts = JSON.parse((await run(factsSql(schema)))!);
  // A pooler makes up the process id that it reports at the login.
  const isDirect = facts.pid === connection.reportedPid;
  checkServer(facts, allowUnsafe);
  checkRights(facts, schema);
  if (!facts.hasTables) {
    await run(creationSql(schema), CREATION_MS_MAX).catch((error: HoldfastError) => {
      if (!/^42(P07|710|723)$/.test(sqlState(error.cause) ?? '')) throw error;
      throw foreignSchemaError(schema, errorMessage(error.cause));
    });
  }
  const formatSql = `select to_jsonb(m) ->> 'format' as reply from "${schema}".meta m limit 1`;
  checkFormat(Number(await run(formatSql)), schema);
  return { isDirect, role: facts.role };
}

/** Reads only the catalogue, which needs no rights. */
function factsSql(schema: string): string {
  return `select json_build_object('pid', pg_backend_pid(), 'version', current_setting('server_version_num')::int,
    'fsync', current_setting('fsync'), 'encoding', current_setting('server_encoding'),
    'role', quote_ident(current_user), 'database', quote_ident(current_database()), 'hasSchema', space is not null,
    'hasTables', exists (select from pg_class where relnamespace = space and relname = 'meta'),
    'canCreate', coalesce(has_schema_privilege(space, 'create') and has_schema_privilege(space, 'usage'),
      has_database_privilege(current_database(), 'create')),
    'canUse', has_schema_privilege(space, 'usage')
      and not exists (select from pg_proc where pronamespace = space and proname = 'serve'
        and not has_function_privilege(oid, 'execute'))
      and not exists (select from pg_class, unnest('{select,insert,update,delete}'::text[]) privilege
        where relnamespace = space and relname = any ('${TABLES}') and not has_table_privilege(oid, privilege))
  )::text as reply from to_regnamespace('"${schema}"') space`;
}

function checkServer({ version, fsync, encoding }: Facts, allowUnsafe: boolean): void {
  if (version < 130_000) throw unsupported('this PostgreSQL is too old: use 13 or newer');
  if (encoding !== 'UTF8')
    throw unsupported(
      `this database has the encoding ${encoding}: create one with ENCODING 'UTF8'`,
    );
  if (fsync === 'on' || allowUnsafe) return;
  throw unsupported(
    'this PostgreSQL runs with fsync off, so a power cut could undo acknowledged changes: turn fsync on, or open with allowUnsafe for a test',
  );
}

function checkRights(facts: Facts, schema: string): void {
  const { role, database, hasSchema, hasTables } = facts;
  if (hasTables ? facts.canUse : facts.canCreate) return;
  const toCreate = hasSchema
    ? `USAGE, CREATE ON SCHEMA "${schema}"`
    : `CREATE ON DATABASE ${database}`;
  const grants = hasTables ? grantsSql(schema, role) : `GRANT ${toCreate} TO ${role};`;
  const text = `the role ${role} may not ${hasTables ? 'use' : 'set up'} the schema ${schema}. Let an administrator run: ${grants}`;
  throw new HoldfastError('permission-denied', text);
}

function checkFormat(format: number, schema: string): void {
  if (format === FORMAT) return;
  if (!format) throw foreignSchemaError(schema, 'its table "meta" names no format');
  const advice =
    format > FORMAT
      ? 'upgrade holdfast'
      : 'no release had it; drop the schema or choose another one, then run holdfast adopt';
  throw unsupported(
    `the schema ${schema} has format ${format}, and this version needs ${FORMAT}: ${advice}`,
  );
}

function foreignSchemaError(schema: string, reason: string): HoldfastError {
  return unsupported(
    `the schema ${schema} has other contents (${reason}): choose another one with the option "schema", or wait if it is being restored`,
  );
}

function unsupported(message: string): HoldfastError {
  return new HoldfastError('unsupported', message);
}
