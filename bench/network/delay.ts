/** Compiles and starts the latency proxy in delay.c. */
import { execFileSync } from 'node:child_process';
import { join } from 'node:path';
import { COMMAND_MS_MAX, freePort, startDaemon, subdirectory } from '#support/servers/daemon.ts';
import type { Context } from '../../scripts/experiment.ts';

/**
 * Starts a proxy for the `target` port that adds `delayMs` to each round trip. Returns the proxy's
 * port.
 */
export async function startDelay(
  context: Context,
  target: number,
  delayMs: number,
): Promise<number> {
  const directory = subdirectory(context.scratch, `delay-${target}`);
  const command = join(directory, 'delay');
  execFileSync('cc', ['-O2', '-o', command, 'bench/network/delay.c'], { timeout: COMMAND_MS_MAX });
  const port = await freePort();
  const args = [port, target, delayMs * 1_000].map(String);
  const proxy = await startDaemon({ command, args, port, directory });
  context.cleanup(() => proxy.stop());
  return port;
}
