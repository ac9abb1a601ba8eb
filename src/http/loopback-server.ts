/** Serves a handler to the browsers of this machine. Requests have no bodies. */
import { createServer, type IncomingMessage, type Server, type ServerResponse } from 'node:http';
import { Readable } from 'node:stream';
import { pipeline } from 'node:stream/promises';
import type { Handler } from './console.ts';

/** Any other name may be that of a site which has made it resolve to this machine (DNS rebinding). */
const LOOPBACK_HOST = /^(localhost|127\.0\.0\.1|\[::1\])(:\d{1,5})?$/i;

/** The caller lets it listen on loopback. */
export function loopbackServer(handler: Handler): Server {
  return createServer((incoming, outgoing) => {
    const { host = '', origin = `http://${host}` } = incoming.headers;
    if (LOOPBACK_HOST.test(host) && origin === `http://${host}`)
      answer(handler, incoming, outgoing).catch(() => outgoing.destroy());
    else outgoing.writeHead(403).end('open this page as 127.0.0.1 or localhost\n');
  });
}

async function answer(
  handler: Handler,
  { method = 'GET', url, headers }: IncomingMessage,
  outgoing: ServerResponse,
): Promise<void> {
  const left = new AbortController();
  outgoing.once('close', () => left.abort());
  const init = { method, headers: headers as Record<string, string>, signal: left.signal };
  const response = await handler(new Request(`http://${headers.host}${url}`, init));
  outgoing.writeHead(response.status, Object.fromEntries(response.headers));
  await pipeline(response.body ? Readable.fromWeb(response.body) : [], outgoing);
}
