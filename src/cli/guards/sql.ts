/** `holdfast sql`: prints the SQL objects that Holdfast needs in PostgreSQL. */
import { SEARCH_PATH } from '../../base/postgres.ts';
import { creationSql, FORMAT, grantsSql } from '../../engine/postgres/schema.ts';
import { literal } from '../../guard/postgres/literal.ts';
import { installSql, type Roles } from '../../guard/postgres/sql/schema.ts';
import { Command } from '../command.ts';

const addRole = (role: string, roles: readonly string[] = []): string[] => [...roles, role];

export const command = new Command('sql')
  .description(`print the schemas of the PostgreSQL engine and guard, for your migration tool

  holdfast sql --owner migrator --app app > holdfast.sql

Run the output as the owner, or as a member of that role. It needs no superuser. It can run again:
then it keeps all data, adds the new roles, and repairs rights that a restore has changed.`)
  .option('--owner <role>', 'the role that owns the schemas; default: the one that runs the output')
  .option('--app <role>', 'a role that may take locks and use the guard; can be repeated', addRole)
  .handle(async ({ owner, app }) => {
    console.log(`-- Made by "holdfast sql".\n${migrationSql({ owner, apps: app })};`);
    return 0;
  });

/** Returns one statement, so that any migration tool can run it. */
function migrationSql({ owner, apps = [] }: Roles): string {
  return `do $migration$
declare
  owner text := coalesce(${literal(owner)}, current_user::text);
  usual_path text := pg_catalog.current_setting('search_path');
  usual_role text := pg_catalog.current_setting('role');
  app text;
begin
  perform pg_catalog.set_config('search_path', '${SEARCH_PATH}', true);
  -- This comes first, because its lock makes concurrent runs take turns.
  ${installSql({ owner, apps })};
  if to_regnamespace('holdfast') is null then
    execute format('create schema if not exists holdfast authorization %I', owner);
  end if;
  perform set_config('role', owner, true);
  ${creationSql('holdfast')};
  -- Another role may have created the engine's schema by connecting.
  select tableowner into owner from pg_tables where schemaname = 'holdfast' and tablename = 'meta';
  foreach app in array array_remove(${literal(apps)}, owner) loop
    perform set_config('role', owner, true);
    if (select to_jsonb(m) ->> 'format' from holdfast.meta m limit 1) is distinct from '${FORMAT}' then
      raise 'the schema holdfast does not have format ${FORMAT}: use the version of holdfast that made it, or drop it';
    end if;
    execute format('${grantsSql('holdfast', '%1$I')}', app);
  end loop;
  perform set_config('role', usual_role, true), set_config('search_path', usual_path, true);
end
$migration$`;
}
