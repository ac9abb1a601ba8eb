/** Parses the network addresses that command options take. */
import { once } from 'node:events';
import type { Server } from 'node:net';
import { HoldfastError, invalidArgument } from '../model/errors.ts';

/** Parses `HOST:PORT` or just a port. IPv6 addresses must be in brackets. */
export function hostAndPort(option: string, value: string): { host?: string; port: number } {
  const match = /^(?:(\[[0-9a-fA-F:]+\]|[^:]*):)?(\d{1,5})$/.exec(value);
  const port = Number(match?.[2]);
  if (!match || port > 65_535) {
    throw invalidArgument(`--${option} must be HOST:PORT, got "${value}".`);
  }
  const host = match[1]?.replace(/^\[|\]$/g, '');
  return { ...(host ? { host } : {}), port };
}

/** Starts the server and returns its address. Throws `unavailable` if it can't listen there. */
export async function listenAt(
  server: Server,
  where = '127.0.0.1:0',
  option = 'listen',
): Promise<string> {
  const { host = '127.0.0.1', port } = hostAndPort(option, where);
  server.listen(port, host);
  await once(server, 'listening').catch((cause: Error) => {
    throw new HoldfastError('unavailable', `Couldn't listen on ${where}: ${cause.message}`, {
      cause,
    });
  });
  const shown = host.includes(':') ? `[${host}]` : host;
  return `${shown}:${(server.address() as { port: number }).port}`;
}
