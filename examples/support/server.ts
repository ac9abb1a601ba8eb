/** Runs `holdfast serve` until the example ends. */
import type { Context } from '../../scripts/experiment.ts';
import { type Serving, serving } from '../../test/support/servers/holdfast.ts';

export async function startServer(context: Context, engine = 'memory:'): Promise<Serving> {
  const server = await serving(['--engine', engine]);
  context.cleanup(async () => {
    server.child.kill('SIGKILL');
    await server.ended;
  });
  return server;
}
