/** Serves the web console with the requesting user's permissions. */

import { type Clock, HoldfastError, LockClient } from 'holdfast';
import { CONSOLE_HEADER, consoleSite, EMPTY, findStores, utf8 } from 'holdfast/internal';
import { etcdBackend } from '../../backend/backend.ts';
import type { Kv } from '../../kv/contract.ts';
import { type Exchange, type Page, page, respond } from './exchange.ts';

const PATH = '/console/';
const METHODS = ['GET', 'HEAD', 'POST'];

export function isConsolePath(path: string): boolean {
  return /^\/console(\/[\w-]+)*(\/|\.\w+)?$/.test(path);
}

export function redirectToConsole(): Page {
  return {
    status: 302,
    fields: { location: PATH, 'content-type': 'text/plain' },
    body: `The console is at ${PATH}\n`,
  };
}

/** `kv` is the store as this user sees it. */
export async function serveConsole(exchange: Exchange, kv: Kv, clock: Clock): Promise<void> {
  if (!METHODS.includes(exchange.method))
    return respond(exchange, page(405, 'text/plain', 'Method Not Allowed\n'));
  await using backend = etcdBackend(kv, { clock });
  let locks: LockClient | undefined;
  const handle = consoleSite(PATH, {
    storesFor(namespace) {
      // The session of an action ends before its first renewal.
      locks = new LockClient(backend, {
        namespace,
        clock,
        holder: 'console',
        ttl: '1m',
        log: () => {},
      });
      return findStores(locks);
    },
    about: { isServer: true, label: exchange.header('host') ?? 'server' },
    mayChange: (key) => mayWrite(kv, key),
  });
  const response = await handle(toRequest(exchange)).finally(() => locks?.close());
  const body = await response.text();
  respond(exchange, {
    status: response.status,
    fields: Object.fromEntries(response.headers),
    body,
  });
}

function toRequest(exchange: Exchange): Request {
  const { method, target, signal } = exchange;
  const headers = new Headers();
  for (const name of [CONSOLE_HEADER, 'sec-fetch-site']) {
    const value = exchange.header(name);
    if (value !== undefined) headers.set(name, value);
  }
  return new Request(`http://server${target}`, { method, headers, signal });
}

/** Sends a write that the server authorizes, and whose comparison is never true. */
async function mayWrite(kv: Kv, name: string): Promise<boolean> {
  const key = utf8(name);
  try {
    await kv.txn({
      compare: [{ key, target: 'version', result: '<', value: 0 }],
      success: [{ type: 'put', key, value: EMPTY }],
    });
    return true;
  } catch (error) {
    if (HoldfastError.is(error, 'permission-denied')) return false;
    throw error;
  }
}
