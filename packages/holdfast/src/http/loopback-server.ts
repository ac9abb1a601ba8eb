/** Serves a handler to browsers on this machine. */
import { createServer, type Server } from 'node:http';
import { type Handler, toNodeHandler } from './node-handler.ts';

/**
 * Any other hostname could belong to a site that made it resolve to this machine (DNS rebinding).
 */
const LOOPBACK_HOST = /^(localhost|127\.0\.0\.1|\[::1\])(:\d{1,5})?$/i;

/** The caller must make the server listen on a loopback address. */
export function loopbackServer(handler: Handler): Server {
  const respond = toNodeHandler(handler);
  return createServer((incoming, outgoing) => {
    const { host = '', origin = `http://${host}` } = incoming.headers;
    if (LOOPBACK_HOST.test(host) && origin === `http://${host}`) void respond(incoming, outgoing);
    else outgoing.writeHead(403).end('Open this page at 127.0.0.1 or localhost.\n');
  });
}
