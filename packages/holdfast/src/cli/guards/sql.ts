/** `holdfast sql`: prints the steps that create and upgrade the schemas of Holdfast in PostgreSQL. */

import * as backend from '../../backend/postgres/schema.ts';
import { literal } from '../../database/postgres/literal.ts';
import { type Roles, tryInstallSql } from '../../database/postgres/sql/schema.ts';
import { ownerSql, versionSql, withRetriesSql } from '../../postgres/steps.ts';
import { Command } from '../command.ts';
import { printDocument } from '../output.ts';

const addRole = (role: string, roles: readonly string[] = []): string[] => [...roles, role];

export const command = new Command('sql')
  .description(`print the schemas of the PostgreSQL backend and guard, for your migration tool

  holdfast sql --owner migrator --app app > holdfast.sql

Run the output as the owner, or as a member of that role. It needs no superuser. It can run again:
then it keeps all data, applies only the steps that are missing, adds the new roles, and repairs
rights that a restore has changed.`)
  .option('--owner <role>', 'the role that owns the schemas; default: the one that runs the output')
  .option('--app <role>', 'a role that may take locks and use the guard; can be repeated', addRole)
  .option('--schema <name>', "the backend's schema, as in its option `schema`; default: holdfast")
  .handle(async ({ owner, app, schema = 'holdfast' }) => {
    const sql = migrationSql(backend.checkSchema(schema), { owner, apps: app });
    printDocument(`-- Made by "holdfast sql".\n${sql};`);
    return 0;
  });

/** Returns one statement, so that any migration tool can run it. */
function migrationSql(schema: string, { owner, apps = [] }: Roles): string {
  const steps = backend.backendSchema(schema).steps.length;
  return withRetriesSql(`${tryInstallSql({ owner, apps })};
-- An application may have created the backend's schema by connecting. Its role is only needed if there is work to do.
if pg_catalog.starts_with(${versionSql(schema)}, 'select ${steps},') is not true
  or pg_catalog.cardinality(pg_catalog.array_remove(${literal(apps)}, pg_catalog.pg_get_userbyid(${ownerSql(schema)})::text)) operator(pg_catalog.>) 0
then
  ${backend.tryInstallSql(schema, { owner: literal(owner), apps: literal(apps) })};
end if`);
}
