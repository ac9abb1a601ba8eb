/** Serves the HTTP lock API with the requesting user's permissions and tenant. */
import { connect } from 'holdfast';
import { lockApiHandler } from 'holdfast/http';
import { toProblem } from 'holdfast/internal';
import { etcdBackend } from '../../backend/backend.ts';
import { rpcError } from '../../wire/messages/status.ts';
import type { Backend } from '../backend.ts';
import { callerKv } from './caller-kv.ts';
import { type Exchange, respond } from './exchange.ts';
import type { Gateway } from './gateway.ts';

/** Estimated memory of a request with its client and its session. So the memory budget limits the waits. */
const REQUEST_BYTES = 262_144;
/** All acquires of a user share one turn, so that hundreds of waiters do not delay the renewal of their holder. */
const ACQUIRES = {};
const HEADERS = ['content-type', 'idempotency-key', 'origin'];

export function isLockPath(path: string): boolean {
  return /^\/v1\/locks(\/\w*)?$/.test(path);
}

export async function serveLocks(
  exchange: Exchange,
  gateway: Gateway,
  backend: Backend,
): Promise<void> {
  const response = await answer(exchange, gateway, backend).catch(toProblem);
  const { status, headers } = response;
  respond(exchange, { status, fields: Object.fromEntries(headers), body: await response.text() });
}

async function answer(exchange: Exchange, gateway: Gateway, backend: Backend): Promise<Response> {
  const { clock, log } = backend.options;
  // Calls continue after a disconnect, because we still have to remove the caller's lock request
  // from its queue.
  const calls = new AbortController();
  const member = exchange.target.startsWith('/v1/locks/acquire') ? ACQUIRES : undefined;
  const caller = gateway.callerOf(exchange, calls.signal, member);
  await caller.requireUser();
  if (!exchange.countRequestBytes(REQUEST_BYTES)) throw rpcError('tooManyRequests');
  const wait = backend.availability.link(exchange.signal);
  try {
    await using lockBackend = etcdBackend(callerKv(caller, backend.kv.capabilities), { clock });
    await using locks = await connect(lockBackend, {
      clock,
      log: (level, message) => level === 'error' && log?.(level, message, {}),
    });
    // The server authorizes each call of this client for its user.
    const handle = lockApiHandler(locks, { path: '/', authorize: () => true });
    return await handle(toRequest(exchange, wait.signal));
  } finally {
    wait.unlink();
    calls.abort();
  }
}

function toRequest(exchange: Exchange, signal: AbortSignal): Request {
  const headers = new Headers();
  for (const name of HEADERS) {
    const value = exchange.header(name);
    if (value !== undefined) headers.set(name, value);
  }
  // `Request` throws for some methods, such as TRACE. The handler refuses all others alike.
  const method = ['GET', 'POST'].includes(exchange.method) ? exchange.method : 'OPTIONS';
  const body = method === 'POST' ? exchange.body : null;
  return new Request(`http://server${exchange.target}`, {
    method,
    headers,
    body,
    duplex: 'half',
    signal,
  });
}
