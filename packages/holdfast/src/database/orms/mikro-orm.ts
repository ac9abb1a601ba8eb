/**
 * The bridge to MikroORM, which stands on Knex in version 6 and on Kysely in version 7. The work gets a fork with an empty
 * identity map, because entities that were loaded before the lock may be out of date.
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
/** The methods of a connection that return its query builder, in versions 6 and 7. */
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
      // A manager keeps its transaction of Knex or Kysely after the end.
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

/** MikroORM needs the savepoints of a transaction that is controlled by hand. */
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

/** The fork keeps its ended transaction, so that a late flush fails. Without one, it would write through the pool. */
function forkInto(root: Foreign, transaction: Foreign): Foreign {
  const em = root.fork({ disableTransactions: false, cloneEventManager: true });
  em.setTransactionContext(transaction);
  return confine(em);
}

/** `hooks` are those of the query builder. */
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
 * Keeps a manager and its forks in their transaction. `begin` would replace it with one from the pool, and `commit` and
 * `rollback` would drop it. These are refused at the connection, which also gets the calls of injected managers.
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

/** The manager that injected managers and repositories use at this moment. */
function findCurrent(em: Foreign): Foreign {
  return em.fork({ useContext: true }).getContext(false);
}

/**
 * Only `transactional` makes injected managers use a fork. Here it is given a fork that exists already, and a
 * connection that only notes the async context in which the transaction would begin.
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
  if (!resume) throw unsuitableLibrary('MikroORM does not enter its context');
  return resume(callback);
}
