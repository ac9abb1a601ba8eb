/** The Web Locks API (`navigator.locks`) across processes and machines. Its errors are those that the standard names. */

import type { LockRequest, PrefixQuery } from '../../backend/contract.ts';
import { readPages } from '../../backend/pages.ts';
import { abortable, onAbort } from '../../base/abort.ts';
import { deferred } from '../../base/deferred.ts';
import { refProcess, unrefProcess } from '../../base/node/system.ts';
import type { LockClient } from '../../client/client.ts';
import type { ClientContext } from '../../client/context.ts';
import type { Grant } from '../../client/grant.ts';
import { withLimits } from '../../client/limits.ts';
import { withOutcome } from '../../model/errors.ts';
import type { Token } from '../../model/token.ts';
import { checkClient } from '../check-client.ts';
import { unescapeName } from '../names.ts';
import { stolenError, take, type WebLockRequest } from './take.ts';

/** @beta */
export type WebLockMode = 'exclusive' | 'shared';

/** @beta */
export interface WebLockOptions {
  readonly mode?: WebLockMode | undefined;
  /** The callback gets `null` if the lock is not free. */
  readonly ifAvailable?: boolean | undefined;
  /** Takes the lock from its holders, ahead of all waiters. Their requests reject with an `AbortError`. */
  readonly steal?: boolean | undefined;
  /** Cancels the wait. It has no effect once the callback runs. */
  readonly signal?: AbortSignal | undefined;
}

/** @beta */
export interface WebLock {
  readonly name: string;
  readonly mode: WebLockMode;
  readonly token: Token;
  /** Aborts when the lock is stolen, lost or released. */
  readonly signal: AbortSignal;
  /** The argument for `withFence` of a guard with `kind: 'read-write-lock'`. */
  readonly grant: Grant;
}

/** @beta */
export interface WebLockInfo {
  readonly name: string;
  readonly mode: WebLockMode;
  /** The holder name of the client, by default `host:pid`, and `host:pid:thread` in a worker thread. */
  readonly clientId: string;
}

/** @beta */
export interface LockManager {
  request<T>(name: string, callback: (lock: WebLock) => T): Promise<Awaited<T>>;
  request<T>(
    name: string,
    options: WebLockOptions & { readonly ifAvailable?: false },
    callback: (lock: WebLock) => T,
  ): Promise<Awaited<T>>;
  request<T>(
    name: string,
    options: WebLockOptions,
    callback: (lock: WebLock | null) => T,
  ): Promise<Awaited<T>>;
  /** Lists the locks of the client's namespace, in all processes. */
  query(): Promise<{ held: WebLockInfo[]; pending: WebLockInfo[] }>;
}

/** The standard gives `query` no signal, so it has a limit. */
const QUERY_MS_MAX = 10_000;

/** Returns a lock manager. A name means the same lock as in `locks.withLock(name)` and `locks.readWriteLock(name)`. @beta */
export function webLocks(locks: LockClient): LockManager {
  checkClient(locks);
  // A query must show all earlier requests, so it waits for those that have not reached the backend.
  const arrivals = new Set<Promise<void>>();
  return {
    async request(name: string, ...rest: unknown[]) {
      const [options, callback] = rest.length < 2 ? [{}, ...rest] : rest;
      if (typeof callback !== 'function')
        throw new TypeError('expected a callback as the last argument');
      const request = parseRequest(`${name}`, options ?? {});
      const { promise, resolve } = deferred<void>();
      arrivals.add(promise);
      void promise.then(() => arrivals.delete(promise));
      const grant = await take(locks.context, request, resolve).finally(resolve);
      return await (grant ? hold(grant, request, (lock) => callback(lock)) : callback(null));
    },
    query: () =>
      withLimits(locks.context, { waitTimeout: QUERY_MS_MAX }, async (signal) => {
        await abortable(Promise.all(arrivals), signal);
        return await listLocks(locks.context, signal);
      }),
  };
}

function parseRequest(name: string, options: WebLockOptions): WebLockRequest {
  const { mode = 'exclusive', ifAvailable = false, steal = false, signal } = options;
  const notSupported = (text: string) => new DOMException(text, 'NotSupportedError');
  if (mode !== 'exclusive' && mode !== 'shared')
    throw new TypeError("mode: expected 'exclusive' or 'shared'");
  if (signal !== undefined && !(signal instanceof AbortSignal))
    throw new TypeError('signal: expected an AbortSignal');
  if (name.startsWith('-')) throw notSupported('names that begin with "-" are reserved');
  if (steal && mode === 'shared') throw notSupported('steal needs the mode "exclusive"');
  if ([steal, ifAvailable, signal].filter(Boolean).length > 1)
    throw notSupported('use only one of steal, ifAvailable and signal');
  return { name, mode, ifAvailable, steal, signal };
}

/** Runs the callback, and releases the lock. As the standard demands, a stolen lock rejects without awaiting the callback. */
async function hold(
  grant: Grant,
  { name, mode, signal: cancelled }: WebLockRequest,
  callback: (lock: WebLock) => unknown,
): Promise<unknown> {
  const { token, signal } = grant;
  const stolen = new AbortController();
  onAbort(signal, () => grant.lossReason === 'broken' && stolen.abort(stolenError(name)));
  // The process must keep running, because the callback may be waiting for nothing but its signal.
  refProcess();
  grant.onEnd(unrefProcess);
  try {
    cancelled?.throwIfAborted();
    grant.ensureHeld();
    const running = Promise.resolve(callback({ name, mode, token, signal, grant }));
    const result = await abortable(running, stolen.signal);
    if (!grant.held) throw withOutcome(signal.reason, 'unknown');
    return result;
  } finally {
    await grant.release();
  }
}

async function listLocks(
  { backend, requests, namespace }: ClientContext,
  signal: AbortSignal,
): ReturnType<LockManager['query']> {
  const [held, pending]: [WebLockInfo[], WebLockInfo[]] = [[], []];
  const read = (query: PrefixQuery) =>
    requests.retry((limit) => backend.queues(query, limit), signal);
  for await (const queues of readPages(read, namespace)) {
    for (const { name, holders, waiters } of queues) {
      if (name.includes('.holdfast/')) continue;
      const describe = ({ mode, holder, session }: LockRequest): WebLockInfo => ({
        name: unescapeName(name.slice(namespace.length)),
        mode: mode === 'exclusive' ? mode : 'shared',
        clientId: holder ?? session,
      });
      held.push(...holders.map(describe));
      pending.push(...waiters.map(describe));
    }
  }
  return { held, pending };
}
