/** The interactive transactions of Prisma, which lends no connection. */
import type { Context } from '../context/contract.ts';
import { closeExit, findTransaction, runInScope } from '../context/scope.ts';
import { type Foreign, requireMembers } from './foreign.ts';

/** The guard has limits of its own. Those of Prisma, 2 s and 5 s, would end the wait for a paused holder too early. */
const NO_LIMITS = { maxWait: 2 ** 31 - 1, timeout: 2 ** 31 - 1 };
const closedEngines = new WeakSet<object>();

/** Each operation of `tx` goes through `intercept`. Only raw queries have a text. */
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
  // The guard begins transactions within work, too: for a nested call, or to cancel a statement.
  return runInScope(prisma._engine, undefined, begin);
}

/**
 * Refuses what the work sends past its transaction, if the client has extensions or if transactions are implicit. An
 * extension can turn a call on `tx` into one on the base client, as the usual primitive for soft deletes does.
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
