/** `holdfast migrate`: runs a migration tool under a lock, so that a paused migrator cannot run another statement. */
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
  .description(`run a migration tool for PostgreSQL, one replica at a time

  holdfast migrate -- npx knex migrate:latest
  holdfast migrate --env DIRECT_URL -- npx drizzle-kit migrate

The tool must read the database's address from the environment, where it finds that of a local proxy. If this process is paused
and another one takes over, the tool's connections are ended, and new ones are refused. The exit code is that of the tool.

This command is for your own migrations. For Holdfast's own schema, see holdfast sql.`)
  .takesProgram('-- <command...>')
  .option('--env <name>', 'the variable with the URL of the database', 'DATABASE_URL')
  .option('--session-proxy', 'that URL is of a proxy that keeps each connection on one backend')
  .option('--url <url>', 'where the lock is (default: HOLDFAST_URL, or the database itself)')
  .option('--wait-timeout <duration>', 'give up if another migration still runs after this time')
  .option(...TTL_OPTION)
  .handle(async ({ program, env, sessionProxy, url, waitTimeout, ttl }) => {
    if (program.length === 0)
      throw invalidArgument('name the tool after "--": holdfast migrate -- COMMAND');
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
        printMessage('holdfast: the migration was ended, because its lock was lost');
      return exitCode;
    },
    onUnfinished: () =>
      printMessage(
        'holdfast: the previous migration did not finish. If the tool now stops, undo what the last step has done outside a transaction, then follow the advice of the tool',
      ),
    onRejected: ({ message }) => printInBackground(`holdfast: ${message}`),
  });
}

function urlIn(variable: string): string {
  const url = process.env[variable];
  if (url && parseDatabaseUrl(url)) return url;
  throw invalidArgument(
    `expected postgres://USER@HOST/DATABASE in ${variable}: export it, or name another variable with --env`,
  );
}

/** The shell has expanded `$DATABASE_URL` before it pointed at the proxy. */
function ensureNoUrlArgument(program: readonly string[]): void {
  if (!program.some((word) => /postgres(ql)?:\/\//.test(word))) return;
  throw invalidArgument(
    `a URL in the command would bypass the fence: write sh -c 'TOOL "$DATABASE_URL"', in single quotes`,
  );
}
