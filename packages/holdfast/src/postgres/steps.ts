/**
 * The SQL that creates and upgrades a schema of Holdfast. A schema is a list of steps, and a step consists of the `.sql`
 * files that start with its number. CONTRIBUTING.md has the rules for a new step.
 *
 * The function `holdfast_version` tells how many steps a schema has, and which was the last breaking one. It is not a
 * row, because a schema-only dump has no rows. No statement here contains a question mark, which some migration tools
 * take for a parameter.
 *
 * A statement that reads the catalogue sees a commit at once. But a connection looks up names in a cache, which the
 * committing transaction clears a moment later, before it releases its locks. The SQL here must be right in between.
 */
import { SEARCH_PATH } from './facts.ts';

export interface Schema {
  readonly name: string;
  /** The SQL of each step, in order. */
  readonly steps: readonly string[];
}

export interface Installation {
  /** An SQL expression for the role that owns a new schema. An existing schema keeps its owner. */
  readonly ownerSql?: string;
  /** A block of PL/pgSQL that sets the rights. It runs as the owner, after the steps. */
  readonly rightsSql?: string;
}

/**
 * Running processes queue behind a step that waits for a table, so the wait is short. It is also well below PostgreSQL's
 * `deadlock_timeout`, so that in a deadlock the step gives way.
 */
const LOCK_WAIT_MS = 200;
/** For how long an upgrade is tried again while its tables are in use. */
export const UPGRADE_MS_MAX = 30_000;

export const BUSY_ADVICE =
  'long transactions or another upgrade keep its tables locked. Nothing has changed: look for them in pg_stat_activity, and try again';

/** The line that marks a step as breaking. It lists the routines that older processes must no longer run. */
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
  return `a newer version of Holdfast has upgraded the schema ${name}, and this version cannot use it any more: upgrade the package holdfast in this program`;
}

/**
 * An expression for the text "select STEPS, BREAKING", or null without the schema. It reads only the catalogue, which needs
 * no rights, and is safe with any search path. A new schema counts as missing until the connection can look up its name.
 */
export function versionSql(name: string): string {
  return `(select prosrc from ${versionFunction(name)} and pg_catalog.to_regnamespace('"${name}"') is not null)`;
}

/** An expression for the oid of the role that owns the objects of the schema, or null without them. */
export function ownerSql(name: string): string {
  return `(select proowner from ${versionFunction(name)})`;
}

function versionFunction(name: string): string {
  return `pg_catalog.pg_proc where proname operator(pg_catalog.=) 'holdfast_version'
    and pronamespace operator(pg_catalog.=) (select oid from pg_catalog.pg_namespace where nspname operator(pg_catalog.=) '${name}')`;
}

/**
 * One statement that applies the missing steps, all or none. Errors: SQLSTATE 55P03 if it should be tried again, HF007 if
 * the schema has an unknown breaking step, 42501 if the role may not act as the owner.
 */
export function stepsSql(schema: Schema, installation: Installation = {}): string {
  const { name, steps } = schema;
  const lastBreaking = steps.findLastIndex((step) => BREAKING.test(step)) + 1;
  return `do $steps$
declare
  usual_path text := pg_catalog.current_setting('search_path');
  usual_role text := pg_catalog.current_setting('role');
  usual_wait text := pg_catalog.current_setting('lock_timeout');
  owner text := coalesce(${installation.ownerSql ?? 'null'}, current_user::text);
  applied integer := 0;
  breaking integer := 0;
  retired record;
begin
  perform pg_catalog.set_config('search_path', '${SEARCH_PATH}', true);
  perform set_config('lock_timeout', '${LOCK_WAIT_MS}', true);
  ${takeTurnSql(name)}
  if to_regprocedure('"${name}".holdfast_version()') is not null then
    -- This locks the function, and so waits until the last upgrade has cleared the old version from the cache.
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
    -- This version would revoke the rights on objects that it does not know.
    raise warning 'the schema ${name} is newer than this SQL, so its rights are left as they are';
  else
    ${installation.rightsSql ?? 'null;'}
  end if;
  -- The caller may have a transaction, which continues.
  perform set_config('role', usual_role, true), set_config('lock_timeout', usual_wait, true),
    set_config('search_path', usual_path, true);
exception when deadlock_detected then
  raise lock_not_available using message = sqlerrm;
end
$steps$`;
}

/** Creates the schema, becomes its owner, and keeps other upgrades out until the transaction ends. */
function takeTurnSql(name: string): string {
  return `begin
    -- "if not exists" would need the right to create schemas, even if an administrator has prepared this one.
    if not exists (select from pg_namespace where nspname = '${name}') then
      execute format('create schema "${name}" authorization %I', owner);
    end if;
    perform set_config('role', coalesce(pg_get_userbyid(${ownerSql(name)}), owner), true);
    -- A second transaction that creates this name waits for the first. Any role could hold an advisory lock instead.
    create function "${name}".holdfast_upgrading() returns void language sql as '';
    drop function "${name}".holdfast_upgrading();
  exception when unique_violation or duplicate_schema or invalid_schema_name then
    raise lock_not_available using message = 'another process has just created the schema ${name}';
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

/** Makes routines answer with advice. So running processes learn of a breaking step without ever asking for the version. */
function retireSql(name: string, list: string): string {
  const routines = list.match(/\w+/g) ?? [];
  return `for retired in
      select oid, routine, prokind from unnest('{${routines}}'::name[]) routine
      left join pg_proc on proname = routine and pronamespace = '"${name}"'::regnamespace
    loop
      if retired.oid is null then raise 'a breaking step names the unknown routine %', retired.routine; end if;
      execute format('create or replace %s "${name}".%I(%s) %s language plpgsql as %L',
        case retired.prokind when 'p' then 'procedure' else 'function' end, retired.routine,
        pg_get_function_arguments(retired.oid), 'returns ' || pg_get_function_result(retired.oid),
        $body$begin raise exception using errcode = 'HF007', message = '${tooNewMessage(name)}'; end$body$);
    end loop;`;
}

/**
 * For migration tools, which run a statement only once: repeats statements while their tables are in use. A failed
 * attempt releases all its locks. Processes pause on their own side instead, where they occupy no connection of a pooler.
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
        raise lock_not_available using message = 'cannot upgrade a schema of Holdfast: ${BUSY_ADVICE}';
      end if;
    end;
    perform pg_catalog.pg_sleep(pg_catalog.random());
  end loop;
end
$retries$`;
}
