/**
 * Fences a PostgreSQL migration tool by terminating earlier migrators' connections and routing the
 * tool through a proxy.
 */
import { abortable } from '../../base/abort.ts';
import { type HoldfastError, invalidArgument } from '../../model/errors.ts';
import { type Database, withConnection } from './database.ts';
import { environmentThroughProxy } from './environment.ts';
import { forgetBackends, type Migrator, takeOver } from './mark.ts';
import { MigrationProxy } from './proxy.ts';

interface Tool {
  /** Runs the tool with these changes to the environment. Returns its exit code. */
  run(changes: NodeJS.ProcessEnv): Promise<number>;
  /** Cancels the wait for statements that the tool left running. */
  readonly signal: AbortSignal;
  /** Called before `run` if the previous migration did not finish. */
  onUnfinished(): void;
  /**
   * Called for each connection that the proxy rejects, because some tools fail without saying why.
   */
  onRejected(error: HoldfastError): void;
}

/** Returns the tool's exit code. If it isn't 0, the migration counts as unfinished. */
export async function guardMigration(
  database: Database,
  migrator: Migrator,
  tool: Tool,
): Promise<number> {
  if (await withConnection(database, ({ client }) => takeOver(client, migrator)))
    tool.onUnfinished();
  using proxy = new MigrationProxy(database, migrator, tool.onRejected);
  const address = { port: await proxy.listen(), password: proxy.password };
  const exitCode = await tool.run(
    environmentThroughProxy(process.env, new URL(database.url), address),
  );
  if (exitCode !== 0) return exitCode;
  if (!proxy.wasUsed) {
    throw invalidArgument(
      "The migration tool never connected through the proxy, so it wasn't fenced. Configure it to read the database URL from the environment.",
    );
  }
  await abortable(proxy.finish(), tool.signal);
  await withConnection(database, ({ client }) => forgetBackends(client, migrator));
  return 0;
}
