/**
 * `holdfast migrate`: runs a migration tool under a lock, so that a migrator that has been replaced
 * can't run any more statements.
 */
import type { Grant } from '../../client/grant.ts';
import { checkDatabase, type Database } from '../../guard/migration/database.ts';
import { parseDatabaseUrl } from '../../guard/migration/environment.ts';
import { guardMigration } from '../../guard/migration/guard.ts';
import { invalidArgument } from '../../model/errors.ts';
import { openClient, TTL_OPTION } from '../client-options.ts';
import { Command } from '../command.ts';
import { EXIT } from '../exit-codes.ts';
import { CommandRunner } from '../locks/command-runner.ts';
import { printInBackground, printMessage } from '../output.ts';

export const command = new Command('migrate')
  .description(`Run a PostgreSQL migration tool on one replica at a time

  holdfast migrate -- npx knex migrate:latest
  holdfast migrate --env DIRECT_URL -- npx drizzle-kit migrate

Your tool must read the database URL from an environment variable, because Holdfast points that variable at a local proxy. If
this process freezes and another replica takes over, the tool's connections are terminated and new ones are rejected. The command
exits with the tool's exit code.

This command is for your own migrations. To install Holdfast's schemas, see holdfast sql.`)
  .takesProgram('-- <command...>')
  .option('--env <name>', 'Environment variable that holds the database URL', 'DATABASE_URL')
  .option(
    '--session-proxy',
    'Confirm that the database URL points to a proxy that pins each connection to one PostgreSQL session',
  )
  .option('--url <url>', 'Lock backend to use (default: HOLDFAST_URL, or the database itself)')
  .option(
    '--wait-timeout <duration>',
    'Give up if another migration is still running after this long',
  )
  .option(...TTL_OPTION)
  .handle(async ({ program, env, sessionProxy, url, waitTimeout, ttl }) => {
    if (program.length === 0)
      throw invalidArgument(
        'Missing the migration tool. Put it after "--", as in holdfast migrate -- COMMAND.',
      );
    const database = { url: urlIn(env), hasSessionProxy: sessionProxy === true };
    ensureNoUrlArgument(program);
    const name = `migrations/${await checkDatabase(database)}`;
    using runner = new CommandRunner(program);
    const signal = runner.stopping;
    try {
      const locks = url ?? process.env.HOLDFAST_URL ?? database.url;
      await using lockClient = await openClient(
        { url: locks, waitTimeout, ttl },
        { backend: { signal } },
      );
      return await migrate(
        database,
        await lockClient.acquire(name, { waitTimeout, signal }),
        runner,
      );
    } catch (error) {
      if (signal.aborted && runner.exitCode) return runner.exitCode;
      throw error;
    }
  });

function migrate(database: Database, grant: Grant, runner: CommandRunner): Promise<number> {
  return guardMigration(database, grant.toJSON(), {
    signal: runner.stopping,
    async run(changes) {
      await runner.run(grant, changes);
      const { exitCode = EXIT.lost } = runner;
      if (exitCode === EXIT.lost)
        printMessage('holdfast: The migration was terminated because its lock was lost.');
      return exitCode;
    },
    onUnfinished: () =>
      printMessage(
        "holdfast: The previous migration didn't finish. If your migration tool won't continue, undo whatever the last step did outside a transaction, then follow the tool's instructions.",
      ),
    onRejected: ({ message }) => printInBackground(`holdfast: ${message}`),
  });
}

function urlIn(variable: string): string {
  const url = process.env[variable];
  if (url && parseDatabaseUrl(url)) return url;
  throw invalidArgument(
    `Expected postgres://USER@HOST/DATABASE in ${variable}. Export that variable, or choose a different one with --env.`,
  );
}

/**
 * Rejects a database URL in the command's arguments, because it would bypass the proxy. The shell
 * expands `$DATABASE_URL` before we can point that variable at the proxy.
 */
function ensureNoUrlArgument(program: readonly string[]): void {
  if (!program.some((word) => /postgres(ql)?:\/\//.test(word))) return;
  throw invalidArgument(
    `A database URL in the command would bypass the fencing proxy. Use sh -c 'TOOL "$DATABASE_URL"' instead, including the single quotes.`,
  );
}
