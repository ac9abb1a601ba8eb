/**
 * Patches one copy of `pg` so that each query is sent with its caller's scope. The patch stays in
 * place after the guard closes. By then only interrupted callbacks still have a scope, and removing
 * the patch would let them write again.
 */

import { type Foreign, requireMembers } from '../../database/orms/foreign.ts';
import { HoldfastError } from '../../model/errors.ts';
import { OWN_CONNECTION } from '../../postgres/driver.ts';
import { runWithTraces } from '../bypass.ts';
import { bindToScope, currentScope, runInScope, SCOPE, type Scope } from '../scope.ts';
import { WatchedClient } from './client.ts';

/** Prisma's runtime sets these globals when it loads, even in a bundle. */
const PRISMA_GLOBALS = ['NODE_CLIENT', 'DEBUG_COLORS'];
const IS_PRISMA_HOOKED = Symbol.for('holdfast.follow.prisma');

/**
 * Fencing only relies on private methods. Tracers and spies replace the public ones and may restore
 * them later, which would remove our patch. Throws `unsupported` if a method is missing.
 */
export function hookPg({ Client, Pool }: Foreign): void {
  requireMembers('pg', Client, ['Query.prototype.prepare']);
  hookClients(Client);
  hookPools(Pool);
}

function hookClients({ prototype, Query }: Foreign): void {
  const clients = new WeakMap<object, WatchedClient>();
  // `pg` calls this method after queuing a query, and whenever the connection is ready for the next
  // one.
  patch(prototype, '_pulseQueryQueue', (client, sendNext) => {
    if (client[OWN_CONNECTION]) return sendNext();
    if (!clients.has(client)) clients.set(client, new WatchedClient(client, Query));
    return clients.get(client)!.advance(sendNext);
  });
  // Connect without a scope, because a socket keeps the async context it was opened in even when it
  // serves other requests.
  patch(prototype, '_connect', (_, connect, [callback]) => {
    const bound = bindToScope(currentScope(), callback);
    return runInScope(undefined, () => connect(bound));
  });
}

/**
 * Preserves each waiter's scope. A pool would otherwise call it back in another request's context,
 * such as the request that released a connection.
 */
function hookPools({ prototype }: Foreign): void {
  const bindWaiter = (waiter: Foreign): void => {
    waiter.callback = bindToScope(
      SCOPE in waiter ? waiter[SCOPE] : currentScope(),
      waiter.callback,
    );
  };
  // `connect` calls this before it queues a waiter.
  patch(prototype, '_isFull', ({ _pendingQueue: queue }, isFull) => {
    if (queue.push === Array.prototype.push) queue.push = pushWithScope;
    return isFull();
  });
  patch(prototype, '_acquireClient', (_, lend, args) => {
    bindWaiter(args[1]);
    return lend(...args);
  });
  patch(prototype, 'newClient', (_, open, [waiter]) => {
    bindWaiter(waiter);
    return runInScope(undefined, () => open(waiter));
  });
  patch(prototype, 'query', (_, query, args) => runWithTraces(() => query(...args)));
}

function pushWithScope(this: object[], waiter: Foreign): number {
  waiter[SCOPE] = currentScope();
  return Array.prototype.push.call(this, waiter);
}

/**
 * Preserves each request's scope. Prisma batches requests, and would otherwise send them all in the
 * first one's context. Throws `unsupported` if its internals have changed.
 */
export function hookPrisma(prisma: Foreign): void {
  const loaders = ['singleLoader', 'batchLoader'];
  const paths = loaders.map((name) => `_requestHandler.dataloader.options.${name}`);
  requireMembers('Prisma', prisma, paths);
  const scopes = new WeakMap<object, Scope | undefined>();
  const load: Replacement = (_, original, [given]) => {
    const requests = [given].flat();
    // Outside a transaction, Prisma only batches reads, and they can come from different callers.
    const isShared = requests.length > 1 && !requests[0].transaction;
    return runInScope(isShared ? undefined : scopes.get(requests[0]), () => original(given));
  };
  patch(prisma._requestHandler.dataloader, 'request', (dataloader, original, [request]) => {
    for (const name of loaders) patch(dataloader.options, name, load);
    return runWithTraces(() => {
      scopes.set(request, currentScope());
      return original(request);
    });
  });
  Reflect.set(globalThis, IS_PRISMA_HOOKED, true);
}

/**
 * Throws `unsupported` if Prisma is loaded but not patched. Its batching is only reachable through
 * a `PrismaClient`, so a guard that's opened on the pool can't patch it.
 */
export function ensureNoUnhookedPrisma(): void {
  if (IS_PRISMA_HOOKED in globalThis || !PRISMA_GLOBALS.every((name) => name in globalThis)) return;
  const text =
    "This process uses Prisma, which would send one caller's writes in another caller's async context. Open the first guard that has `{ follow: followQueries() }` on the PrismaClient instead of its pool.";
  throw new HoldfastError('unsupported', text);
}

type Replacement = (self: Foreign, original: Foreign, args: Foreign[]) => unknown;

/**
 * Replaces a method on the object or prototype that defines it. This happens only once, even with
 * several copies of Holdfast.
 */
function patch(object: Foreign, method: string, replacement: Replacement): void {
  const flag = Symbol.for(`holdfast.follow.${method}`);
  if (object[flag]) return;
  requireMembers('its driver', object, [method]);
  let owner = object;
  while (method in (Object.getPrototypeOf(owner) ?? {})) owner = Object.getPrototypeOf(owner);
  const original = owner[method];
  Object.defineProperty(owner, flag, { value: true });
  owner[method] = function (this: unknown, ...args: unknown[]) {
    return replacement(this, original.bind(this), args);
  };
}
