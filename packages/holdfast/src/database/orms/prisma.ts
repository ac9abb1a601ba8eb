/** Builds on Prisma's interactive transactions, because Prisma doesn't expose its connections. */
import type { Context } from '../context/contract.ts';
import { closeExit, findTransaction, runInScope } from '../context/scope.ts';
import { type Foreign, requireMembers } from './foreign.ts';

/**
 * The guard has its own timeouts. Prisma's defaults of 2 and 5 seconds would expire while we're
 * still waiting for a paused holder.
 */
const NO_LIMITS = { maxWait: 2 ** 31 - 1, timeout: 2 ** 31 - 1 };
const closedEngines = new WeakSet<object>();

/**
 * Runs a transaction in which every operation on `tx` goes through `intercept`. Only raw queries
 * come with SQL text.
 */
export function transactWithPrisma<T>(
  prisma: Foreign,
  intercept: (text: string | undefined, send: () => Promise<unknown>) => Promise<unknown>,
  run: (tx: Foreign) => Promise<T>,
): Promise<T> {
  const $allOperations = ({ args, query }: Foreign) =>
    intercept(args?.strings?.join(' ') ?? args?.sql ?? args?.[0]?.sql ?? args?.[0], async () =>
      query(args),
    );
  const begin = () => prisma.$extends({ query: { $allOperations } }).$transaction(run, NO_LIMITS);
  // Leave the current scope, because the guard also starts transactions from inside callbacks, for
  // nested calls and to cancel statements.
  return runInScope(prisma._engine, undefined, begin);
}

/**
 * Returns a context that rejects queries that bypass the callback's transaction. It's only used if
 * transactions are implicit or the client has extensions. An extension can redirect a call on `tx`
 * to the base client, as the usual soft-delete recipe does.
 */
export function findPrismaContext(prisma: Foreign, isImplicit: boolean): Context | undefined {
  if (!prisma?.$extends) return undefined;
  const internals = ['_extensions.isEmpty', '_engine.transaction', '_requestHandler.request'];
  requireMembers('Prisma', prisma, internals);
  if (!isImplicit && prisma._extensions.isEmpty()) return undefined;
  // All extended copies of a client share these two objects.
  const { _engine: engine, _requestHandler: handler } = prisma;
  if (!closedEngines.has(engine)) {
    closeExit(
      engine,
      engine,
      'transaction',
      ([action, , options]) => action === 'start' && !options?.newTxId,
    );
    closeExit(engine, handler, 'request', ([{ transaction }]) => transaction?.kind !== 'itx');
  }
  closedEngines.add(engine);
  return {
    run: (transaction, callback) => runInScope(engine, transaction, callback),
    isCurrent: (tx) => findTransaction(engine)?.tx === tx,
    isInTransaction: () => false,
  };
}
