/**
 * Patches one copy of `pg`, so that each query is sent with the scope of the code that has made it. The patch stays after
 * the guard's `close`, when only interrupted work still has a scope. Without the patch, that work could write again.
 */

import { type Foreign, requireMembers } from '../../database/orms/foreign.ts';
import { HoldfastError } from '../../model/errors.ts';
import { OWN_CONNECTION } from '../../postgres/driver.ts';
import { runWithTraces } from '../bypass.ts';
import { bindToScope, currentScope, runInScope, SCOPE, type Scope } from '../scope.ts';
import { WatchedClient } from './client.ts';

/** The runtime of Prisma sets these when it is loaded, also in a bundle. */
const PRISMA_GLOBALS = ['NODE_CLIENT', 'DEBUG_COLORS'];
const IS_PRISMA_HOOKED = Symbol.for('holdfast.follow.prisma');

/**
 * Tracers and spies replace the public methods, and may restore them later, which would remove a patch on top of theirs.
 * So the fence depends only on private ones. Errors: `unsupported`.
 */
export function hookPg({ Client, Pool }: Foreign): void {
  requireMembers('pg', Client, ['Query.prototype.prepare']);
  hookClients(Client);
  hookPools(Pool);
}

function hookClients({ prototype, Query }: Foreign): void {
  const clients = new WeakMap<object, WatchedClient>();
  // `pg` calls this method after it has queued a query, and when the connection is ready for the next.
  patch(prototype, '_pulseQueryQueue', (client, sendNext) => {
    if (client[OWN_CONNECTION]) return sendNext();
    if (!clients.has(client)) clients.set(client, new WatchedClient(client, Query));
    return clients.get(client)!.advance(sendNext);
  });
  // A socket keeps the context in which it was opened, although it will serve other requests.
  patch(prototype, '_connect', (_, connect, [callback]) => {
    const bound = bindToScope(currentScope(), callback);
    return runInScope(undefined, () => connect(bound));
  });
}

/** A pool calls a waiter back in the context of another request, such as the one that has released a connection. */
function hookPools({ prototype }: Foreign): void {
  const bindWaiter = (waiter: Foreign): void => {
    waiter.callback = bindToScope(
      SCOPE in waiter ? waiter[SCOPE] : currentScope(),
      waiter.callback,
    );
  };
  // `connect` asks this before it queues a waiter.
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

/** Prisma collects the requests of one run, and would send them all in the context of the first. Errors: `unsupported`. */
export function hookPrisma(prisma: Foreign): void {
  const loaders = ['singleLoader', 'batchLoader'];
  const paths = loaders.map((name) => `_requestHandler.dataloader.options.${name}`);
  requireMembers('Prisma', prisma, paths);
  const scopes = new WeakMap<object, Scope | undefined>();
  const load: Replacement = (_, original, [given]) => {
    const requests = [given].flat();
    // Outside a transaction, Prisma merges only reads, which may be those of different callers.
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

/** Only a client of Prisma leads to its batches, so a guard on its pool cannot hook them. Errors: `unsupported`. */
export function ensureNoUnhookedPrisma(): void {
  if (IS_PRISMA_HOOKED in globalThis || !PRISMA_GLOBALS.every((name) => name in globalThis)) return;
  const text =
    'this process uses Prisma, which would send the writes of one caller in the context of another. Open the first guard with { follow: followQueries() } on the PrismaClient, and not on its pool';
  throw new HoldfastError('unsupported', text);
}

type Replacement = (self: Foreign, original: Foreign, args: Foreign[]) => unknown;

/** Replaces a method in the object or prototype that defines it, once for all copies of Holdfast. */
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
