/** `holdfast sql`: prints the SQL objects that Holdfast needs in PostgreSQL. */
import { installSql } from '../../guard/postgres/sql/schema.ts';
import { Command } from '../command.ts';

const addRole = (role: string, roles: readonly string[] = []): string[] => [...roles, role];

export const command = new Command('sql')
  .description(`print the schema of the PostgreSQL guard, for your migration tool

  holdfast sql --owner migrator --app app > holdfast.sql

Run the output as the owner, or as a member of that role. It needs no superuser. It can run again:
then it keeps all data, adds the new roles, and repairs rights that a restore has changed.`)
  .option('--owner <role>', 'the role that owns the schema; default: the one that runs the output')
  .option('--app <role>', 'a role that may use the guard; can be repeated', addRole)
  .handle(async ({ owner, app }) => {
    console.log(`-- Made by "holdfast sql".\n${installSql({ owner, apps: app })};`);
    return 0;
  });
