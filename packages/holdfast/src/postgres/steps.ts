/**
 * Generates the SQL that installs and upgrades Holdfast's schemas. A schema is a list of numbered
 * steps, and each step consists of the `.sql` files that start with its number. CONTRIBUTING.md
 * explains how to add one.
 *
 * The `holdfast_version` function returns how many steps have been applied and which was the last
 * breaking one. It's a function rather than a row so that it survives a schema-only dump. None of
 * this SQL may contain a question mark, because some migration tools treat it as a bind parameter.
 *
 * A catalog query sees another transaction's commit immediately, but name lookups go through a
 * cache. The committing transaction invalidates that cache slightly later, just before it releases
 * its locks. This SQL has to work correctly during that window.
 */
import { SEARCH_PATH } from './facts.ts';

export interface Schema {
  readonly name: string;
  /** The SQL of each step, in order. */
  readonly steps: readonly string[];
}

export interface Installation {
  /**
   * A SQL expression for the role that will own a new schema. An existing schema keeps its owner.
   */
  readonly ownerSql?: string;
  /** A PL/pgSQL block that sets privileges. It runs as the owner, after the steps. */
  readonly rightsSql?: string;
}

/**
 * How long a step waits for a table lock. It's short because running processes queue up behind the
 * step. It's also well below PostgreSQL's `deadlock_timeout`, so in a deadlock, the step is the one
 * that backs off.
 */
const LOCK_WAIT_MS = 200;
/** How long to keep retrying an upgrade while its tables are in use. */
export const UPGRADE_MS_MAX = 30_000;

export const BUSY_ADVICE =
  'its tables are locked by long-running transactions or another upgrade. Nothing was changed. Look for those transactions in pg_stat_activity, and then try again.';

/** Matches a migration's `Breaking:` line, which lists the routines that older processes must no longer run. */
const BREAKING = /^-- Breaking:(.*)$/m;

/** Joins the files that share a number, such as `001a-tables.sql` and `001b-tokens.sql`, into one step. They must be sorted by name. */
export function toSteps(files: Readonly<Record<string, string>>): string[] {
  const steps = new Map<number, string>();
  for (const [name, text] of Object.entries(files)) {
    const number = Number.parseInt(name, 10);
    steps.set(number, steps.has(number) ? `${steps.get(number)}\n${text}` : text);
  }
  return [...steps.values()];
}

export function tooNewMessage(name: string): string {
  // This is embedded in SQL string literals, so it must not contain an apostrophe.
  return `A newer version of Holdfast has upgraded the schema ${name}, and this version can no longer use it. Upgrade the holdfast package in this application.`;
}

/**
 * Returns an expression that evaluates to the string "select STEPS, BREAKING", or null if the
 * schema is missing. It only reads the catalog, so it doesn't need privileges and is safe with any
 * search path. A new schema counts as missing until the connection can resolve its name.
 */
export function versionSql(name: string): string {
  return `(select prosrc from ${versionFunction(name)} and pg_catalog.to_regnamespace('"${name}"') is not null)`;
}

/**
 * Returns an expression for the OID of the role that owns the schema's objects, or null if they
 * don't exist.
 */
export function ownerSql(name: string): string {
  return `(select proowner from ${versionFunction(name)})`;
}

function versionFunction(name: string): string {
  return `pg_catalog.pg_proc where proname operator(pg_catalog.=) 'holdfast_version'
    and pronamespace operator(pg_catalog.=) (select oid from pg_catalog.pg_namespace where nspname operator(pg_catalog.=) '${name}')`;
}

/**
 * Returns a single statement that applies all missing steps atomically. It raises SQLSTATE 55P03 if
 * it should be retried, HF007 if the schema has an unknown breaking step, and 42501 if the role
 * can't act as the owner.
 */
export function stepsSql(schema: Schema, installation: Installation = {}): string {
  const { name, steps } = schema;
  const lastBreaking = steps.findLastIndex((step) => BREAKING.test(step)) + 1;
  return `do $steps$
declare
  usual_path text := pg_catalog.current_setting('search_path');
  saved_role text := pg_catalog.current_setting('role');
  saved_timeout text := pg_catalog.current_setting('lock_timeout');
  owner text := coalesce(${installation.ownerSql ?? 'null'}, current_user::text);
  applied integer := 0;
  breaking integer := 0;
  retired record;
begin
  perform pg_catalog.set_config('search_path', '${SEARCH_PATH}', true);
  perform set_config('lock_timeout', '${LOCK_WAIT_MS}', true);
  ${takeTurnSql(name)}
  if to_regprocedure('"${name}".holdfast_version()') is not null then
    -- Commenting locks the function, so this waits until the previous upgrade has invalidated the
    -- cached version.
    comment on function "${name}".holdfast_version() is null;
    select * into applied, breaking from "${name}".holdfast_version();
  end if;
  if breaking > ${steps.length} then
    raise exception using errcode = 'HF007', message = '${tooNewMessage(name)}';
  end if;
${steps.map((_, at) => stepSql(schema, at + 1)).join('\n')}
  if applied < ${steps.length} then
    create or replace function "${name}".holdfast_version(out steps integer, out breaking integer)
    language sql as 'select ${steps.length}, ${lastBreaking}';
  end if;
  if applied > ${steps.length} then
    -- This version would revoke privileges on objects that were added later.
    raise warning 'The schema ${name} is newer than this SQL, so its privileges were left unchanged.';
  else
    ${installation.rightsSql ?? 'null;'}
  end if;
  -- Restore the settings, because the caller may have more to do in this transaction.
  perform set_config('role', saved_role, true), set_config('lock_timeout', saved_timeout, true),
    set_config('search_path', usual_path, true);
exception when deadlock_detected then
  raise lock_not_available using message = sqlerrm;
end
$steps$`;
}

/**
 * Creates the schema, switches to its owner, and blocks other upgrades until the transaction ends.
 */
function takeTurnSql(name: string): string {
  return `begin
    -- "create schema if not exists" requires the create privilege even if an administrator already
    -- created the schema.
    if not exists (select from pg_namespace where nspname = '${name}') then
      execute format('create schema "${name}" authorization %I', owner);
    end if;
    perform set_config('role', coalesce(pg_get_userbyid(${ownerSql(name)}), owner), true);
    -- This acts as a mutex, because a second transaction that creates the same function waits for
    -- the first. An advisory lock would let any role block upgrades.
    create function "${name}".holdfast_upgrading() returns void language sql as '';
    drop function "${name}".holdfast_upgrading();
  exception when unique_violation or duplicate_schema or invalid_schema_name then
    raise lock_not_available using message = 'Another process just created the schema ${name}.';
  end;`;
}

function stepSql({ name, steps }: Schema, number: number): string {
  const text = steps[number - 1]!;
  const retired = BREAKING.exec(text)?.[1];
  const run = `execute $step$\n${text}$step$;`;
  const statements = retired === undefined ? [run] : [lockSql(name), run, retireSql(name, retired)];
  return `  -- ${name}, step ${number}
  if applied < ${number} then
    ${statements.join('\n    ')}
  end if;`;
}

/** Waits for the running transactions of older processes, so that none of them spans a breaking step. */
function lockSql(name: string): string {
  return `execute (select 'lock table ' || string_agg(oid::regclass::text, ', ' order by oid) from pg_class
      where relnamespace = '"${name}"'::regnamespace and relkind = 'r');`;
}

/**
 * Replaces retired routines with stubs that raise an error asking for an upgrade. That way, running
 * processes find out about a breaking step without polling the version.
 */
function retireSql(name: string, list: string): string {
  const routines = list.match(/\w+/g) ?? [];
  return `for retired in
      select oid, routine, prokind from unnest('{${routines}}'::name[]) routine
      left join pg_proc on proname = routine and pronamespace = '"${name}"'::regnamespace
    loop
      if retired.oid is null then raise 'A breaking step lists the unknown routine %.', retired.routine; end if;
      execute format('create or replace %s "${name}".%I(%s) %s language plpgsql as %L',
        case retired.prokind when 'p' then 'procedure' else 'function' end, retired.routine,
        pg_get_function_arguments(retired.oid), 'returns ' || pg_get_function_result(retired.oid),
        $body$begin raise exception using errcode = 'HF007', message = '${tooNewMessage(name)}'; end$body$);
    end loop;`;
}

/**
 * Wraps statements in a loop that retries while their tables are in use. Each failed attempt
 * releases all of its locks. This is for migration tools, which only run a statement once. Holdfast
 * itself retries on the client, so that it doesn't tie up a pooler's connection while it waits.
 */
export function withRetriesSql(statements: string): string {
  return `do $retries$
declare
  deadline timestamptz := pg_catalog.clock_timestamp() operator(pg_catalog.+) interval '${UPGRADE_MS_MAX} ms';
begin
  loop
    begin
      ${statements};
      return;
    exception when lock_not_available then
      if pg_catalog.clock_timestamp() operator(pg_catalog.>) deadline then
        raise lock_not_available using message = 'Failed to upgrade a Holdfast schema because ${BUSY_ADVICE}';
      end if;
    end;
    perform pg_catalog.pg_sleep(pg_catalog.random());
  end loop;
end
$retries$`;
}
