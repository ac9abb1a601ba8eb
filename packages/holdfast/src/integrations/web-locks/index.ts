/**
 * Implements the Web Locks API (`navigator.locks`) across processes and machines, with the errors
 * that the standard specifies.
 */

import type { LockRequest, PrefixQuery } from '../../backend/contract.ts';
import { readPages } from '../../backend/pages.ts';
import { abortable, onAbort } from '../../base/abort.ts';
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
  /** If the lock is taken, calls the callback with `null` instead of waiting. */
  readonly ifAvailable?: boolean | undefined;
  /**
   * Takes the lock from its holders, ahead of all waiters. The holders' requests reject with an
   * `AbortError`.
   */
  readonly steal?: boolean | undefined;
  /** Cancels the wait. It has no effect once the callback runs. */
  readonly signal?: AbortSignal | undefined;
}

/** @beta */
export interface WebLock {
  readonly name: string;
  readonly mode: WebLockMode;
  readonly token: Token;
  /** Aborts when the lock is stolen, lost, or released. */
  readonly signal: AbortSignal;
  /** Pass this to `withFence` on a guard that's configured with `kind: 'read-write-lock'`. */
  readonly grant: Grant;
}

/** @beta */
export interface WebLockInfo {
  readonly name: string;
  readonly mode: WebLockMode;
  /**
   * The client's holder name, which defaults to `host:pid`, or `host:pid:thread` in a worker
   * thread.
   */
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
  /** Lists the held and pending locks in the client's namespace, across all processes. */
  query(): Promise<{ held: WebLockInfo[]; pending: WebLockInfo[] }>;
}

/** The standard doesn't let callers cancel `query`, so it has a fixed timeout. */
const QUERY_MS_MAX = 10_000;

/**
 * Returns a lock manager like `navigator.locks` that works across processes. A name refers to the
 * same lock as in `locks.withLock(name)` and `locks.readWriteLock(name)`.
 * @beta
 */
export function webLocks(locks: LockClient): LockManager {
  checkClient(locks);
  // A query must include all earlier requests, so it waits for any that haven't reached the backend
  // yet.
  const arrivals = new Set<Promise<void>>();
  return {
    async request(name: string, ...rest: unknown[]) {
      const [options, callback] = rest.length < 2 ? [{}, ...rest] : rest;
      if (typeof callback !== 'function')
        throw new TypeError('The last argument must be a callback.');
      const request = parseRequest(`${name}`, options ?? {});
      const { promise, resolve } = Promise.withResolvers<void>();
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
  if (name.startsWith('-')) throw notSupported('Lock names that start with "-" are reserved.');
  if (steal && mode === 'shared')
    throw notSupported('The steal option only works in "exclusive" mode.');
  if ([steal, ifAvailable, signal].filter(Boolean).length > 1)
    throw notSupported("The steal, ifAvailable, and signal options can't be combined.");
  return { name, mode, ifAvailable, steal, signal };
}

/**
 * Runs the callback and releases the lock. As the standard requires, this rejects without waiting
 * for the callback if the lock is stolen.
 */
async function hold(
  grant: Grant,
  { name, mode, signal: cancelled }: WebLockRequest,
  callback: (lock: WebLock) => unknown,
): Promise<unknown> {
  const { token, signal } = grant;
  const stolen = new AbortController();
  onAbort(signal, () => grant.lossReason === 'broken' && stolen.abort(stolenError(name)));
  // Keep the process alive, because the callback may only be waiting for its signal.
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
