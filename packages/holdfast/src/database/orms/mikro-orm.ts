/**
 * The bridge to MikroORM, which is built on Knex in version 6 and on Kysely in version 7. The
 * callback gets a fork with an empty identity map, because entities loaded before the lock was
 * acquired may be stale.
 */

import { captureContexts } from '../../base/node/async-context.ts';
import { controlError } from '../../guard/contract.ts';
import type { CallbackHooks } from '../callback-hooks.ts';
import type { Context } from '../context/contract.ts';
import { closeExit } from '../context/scope.ts';
import type { Bridge, Transact } from './bridge.ts';
import { transactWithEvents } from './callback.ts';
import { type Foreign, requireMembers, unsuitableLibrary } from './foreign.ts';
import { knexBridge } from './knex.ts';
import { bindKysely, kyselyBridge } from './kysely.ts';
import { ensureNoUnsavedEntities } from './mikro-orm-caller.ts';

const CONTROL: readonly PropertyKey[] = ['begin', 'commit', 'rollback'];
/** The connection methods that return the query builder in versions 6 and 7, respectively. */
const BUILDERS: readonly PropertyKey[] = ['getKnex', 'getClient'];

export async function mikroOrmBridge(em: Foreign): Promise<Bridge | undefined> {
  const source = em.getConnection('write');
  if (!em.execute || em.isInTransaction()) return undefined;
  await source.ensureConnection();
  const builder = source.getKnex ? knexBridge(source.getKnex()) : bridgeVersion7(em, source);
  const context: Context = {
    run: (transaction, callback) => runInContext(em, transaction?.tx ?? em.fork(), callback),
    isCurrent: (tx) => findCurrent(em) === tx,
    isInTransaction() {
      // An entity manager keeps its Knex or Kysely transaction even after it has finished.
      const tx = findCurrent(em).getTransactionContext();
      return Boolean(tx) && !(tx.isCompleted?.() ?? (tx.isCommitted || tx.isRolledBack));
    },
  };
  return {
    ...builder,
    tracksChanges: true,
    cachesRows: true,
    wrap: (connection, transact) =>
      builder.wrap(connection, (transaction, hooks) =>
        transactOnFork(
          { caller: em.getContext(false), em: forkInto(em, transaction) },
          transact,
          hooks,
        ),
      ),
    checkInternals() {
      builder.checkInternals();
      requireMembers('MikroORM', em, ['setTransactionContext', 'resetTransactionContext']);
      requireMembers('MikroORM', em.getComparator(), ['prepareEntity', 'matching']);
      requireMembers('MikroORM', em.getDriver(), ['replicas']);
      requireMembers('MikroORM', em.getEventManager(), ['dispatchEvent']);
      requireMembers('MikroORM', em.fork().getUnitOfWork(), [
        'getIdentityMap',
        'getPersistStack',
        'getRemoveStack',
      ]);
      if (!em.getSessionContext) return;
      requireMembers('MikroORM', em, ['getTransactionSessionContext']);
      requireMembers('MikroORM', source, ['applySessionContext']);
    },
    listHandles: (tx) => [tx.fork(), tx.getConnection(), tx.getKnex?.() ?? tx.getKysely()],
    findContext: () => context,
    closeExits() {
      builder.closeExits();
      // The fourth argument of `execute` is the transaction.
      for (const replica of em.getDriver().replicas)
        closeExit(builder.pool, replica, 'execute', (args) => !args[3]);
    },
  };
}

/**
 * Uses a controlled Kysely transaction (`startTransaction`), because MikroORM needs its savepoint
 * methods.
 */
function bridgeVersion7(em: Foreign, source: Foreign): Bridge {
  const db = source.getClient();
  return {
    ...kyselyBridge(db),
    poolSize: em.config.get('pool')?.max,
    reveal: source.getNativeClient?.bind(source),
    wrap: async (connection, transact) =>
      transact(await bindKysely(db, connection).startTransaction().execute()),
  };
}

/**
 * Forks the entity manager into a transaction. The fork keeps the transaction after it ends, so
 * that a late flush fails instead of writing through the pool.
 */
function forkInto(root: Foreign, transaction: Foreign): Foreign {
  const em = root.fork({ disableTransactions: false, cloneEventManager: true });
  em.setTransactionContext(transaction);
  return confine(em);
}

/**
 * Runs the transaction on the fork, and flushes before the commit. `hooks` come from the underlying
 * query builder's bridge.
 */
function transactOnFork(
  { caller, em }: { readonly caller: Foreign; readonly em: Foreign },
  transact: Transact,
  hooks: CallbackHooks = {},
): Promise<void> {
  const transaction = em.getTransactionContext();
  const uow = em.getUnitOfWork();
  const events = em.getEventManager();
  events.registerSubscriber({ beforeFlush: () => ensureNoUnsavedEntities(caller) });
  return transactWithEvents(em, transact, {
    notify: async (moment, step) =>
      events.dispatchEvent(`${moment.toLowerCase()}Transaction${step}`, { em, uow, transaction }),
    async around(callback) {
      ensureNoUnsavedEntities(caller);
      // Version 7 sets a role and variables for row-level security in each transaction.
      const session = em.getTransactionSessionContext?.();
      if (session) await em.getConnection().applySessionContext(transaction, session);
      const result = await (hooks.around?.(callback) ?? callback());
      await em.flush();
      return result;
    },
  });
}

/**
 * Keeps an entity manager and its forks inside their transaction. `begin` would replace the
 * transaction with one from the pool, and `commit` and `rollback` would drop it. We reject these on
 * the connection, because calls from injected managers end up there too.
 */
function confine(em: Foreign): Foreign {
  const { fork, getConnection } = em;
  const forbid = (name: string) => (): never => {
    throw controlError(name);
  };
  const get = (connection: Foreign, key: PropertyKey): unknown => {
    if (CONTROL.includes(key)) return forbid(`em.${String(key)}()`);
    // Without a transaction as its fourth argument, `execute` would use the pool.
    if (key === 'execute')
      return (...[query, values, method, transaction, ...rest]: unknown[]) =>
        connection.execute(
          query,
          values,
          method,
          transaction ?? em.getTransactionContext(),
          ...rest,
        );
    const value = connection[key];
    if (value && BUILDERS.includes(key)) return () => em.getTransactionContext();
    return typeof value === 'function' ? value.bind(connection) : value;
  };
  em.getConnection = (type: unknown) => new Proxy(getConnection.call(em, type), { get });
  em.resetTransactionContext = forbid('suspending the transaction');
  em.fork = (options: object) =>
    confine(fork.call(em, { ...options, keepTransactionContext: true }));
  return em;
}

/** Returns the entity manager that injected managers and repositories currently resolve to. */
function findCurrent(em: Foreign): Foreign {
  return em.fork({ useContext: true }).getContext(false);
}

/**
 * Runs the callback in a context where injected managers use `em`. Only `transactional` can create
 * such a context, so we call it with our existing fork and a stub connection that captures the
 * context instead of starting a transaction.
 */
function runInContext<T>(root: Foreign, em: Foreign, callback: () => T): T {
  const parent = root.fork({ disableTransactions: false });
  const { getConnection } = em;
  let resume: ReturnType<typeof captureContexts> | undefined;
  parent.fork = () => em;
  em.getConnection = () => ({
    transactional() {
      resume = captureContexts();
    },
  });
  parent.transactional(async () => {}).catch(() => {});
  em.getConnection = getConnection;
  if (!resume) throw unsuitableLibrary("MikroORM doesn't enter its transaction context");
  return resume(callback);
}
