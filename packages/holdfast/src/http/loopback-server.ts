/** Serves a handler to the browsers of this machine. */
import { createServer, type Server } from 'node:http';
import { type Handler, toNodeHandler } from './node-handler.ts';

/** Any other name may be that of a site which has made it resolve to this machine (DNS rebinding). */
const LOOPBACK_HOST = /^(localhost|127\.0\.0\.1|\[::1\])(:\d{1,5})?$/i;

/** The caller lets it listen on loopback. */
export function loopbackServer(handler: Handler): Server {
  const respond = toNodeHandler(handler);
  return createServer((incoming, outgoing) => {
    const { host = '', origin = `http://${host}` } = incoming.headers;
    if (LOOPBACK_HOST.test(host) && origin === `http://${host}`) void respond(incoming, outgoing);
    else outgoing.writeHead(403).end('open this page as 127.0.0.1 or localhost\n');
  });
}
