/**
 * The bridge to MikroORM, which stands on Knex in version 6 and on Kysely in version 7. The work gets a fork with an empty
 * identity map, because entities that were loaded before the lock may be out of date.
 */
import { controlError } from '../../guard/contract.ts';
import type { Bridge, KyselyBridge, Transact } from './bridge.ts';
import type { Foreign } from './foreign.ts';
import { knexBridge } from './knex.ts';
import { bindKysely, kyselyBridge } from './kysely.ts';
import { transactWithEvents } from './work.ts';

const CONTROL: readonly PropertyKey[] = ['begin', 'commit', 'rollback'];

export async function mikroOrmBridge(em: Foreign): Promise<Bridge | undefined> {
  const source = em.getConnection('write');
  if (!em.execute || em.isInTransaction()) return undefined;
  await source.ensureConnection();
  const builder = source.getKnex ? knexBridge(source.getKnex()) : bridgeVersion7(em, source);
  return {
    ...builder,
    tracksChanges: true,
    wrap: (connection, transact) =>
      builder.wrap(connection, (transaction) => transactOnFork(em, transaction, transact)),
  };
}

/** MikroORM needs the savepoints of a transaction that is controlled by hand. */
function bridgeVersion7(em: Foreign, source: Foreign): KyselyBridge {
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
function transactOnFork(root: Foreign, transaction: Foreign, transact: Transact): Promise<void> {
  const parent = root.fork({ disableTransactions: false });
  const em = parent.fork({ cloneEventManager: true });
  em.setTransactionContext(transaction);
  confine(em);
  const uow = em.getUnitOfWork();
  return transactWithEvents(em, transact, {
    notify: async (moment, step) =>
      em
        .getEventManager()
        .dispatchEvent(`${moment.toLowerCase()}Transaction${step}`, { em, uow, transaction }),
    around: (work) => runInContext(parent, em, work),
    async refresh() {
      // Within `transactional`, injected managers use a further fork with its own identity map.
      const current = em.fork({ useContext: true }).getContext(false);
      const managers = new Set(current.isInTransaction() ? [current, em] : [em]);
      for (const manager of managers) await manager.flush();
      for (const manager of managers)
        for (const entity of manager.getUnitOfWork().getIdentityMap().values())
          await manager.refresh(entity);
    },
  });
}

/**
 * Keeps a manager and its forks in their transaction. `begin` would replace it with one from the pool, and `commit` and
 * `rollback` would drop it. These are refused at the connection, which also gets the calls of injected managers.
 */
function confine(em: Foreign): Foreign {
  const { fork, getConnection } = em;
  const refuse = (name: string) => (): never => {
    throw controlError(name);
  };
  const get = (connection: Foreign, key: PropertyKey): unknown => {
    if (CONTROL.includes(key)) return refuse(`em.${String(key)}()`);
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
    return typeof value === 'function' ? value.bind(connection) : value;
  };
  em.getConnection = (type: unknown) => new Proxy(getConnection.call(em, type), { get });
  em.resetTransactionContext = refuse('suspending the transaction');
  em.fork = (options: object) =>
    confine(fork.call(em, { ...options, keepTransactionContext: true }));
  return em;
}

/**
 * Only `transactional` makes injected entity managers and repositories use a fork. It also flushes. Here it is given the
 * fork and the transaction that exist already.
 */
async function runInContext<T>(parent: Foreign, em: Foreign, work: () => Promise<T>): Promise<T> {
  const transaction = em.getTransactionContext();
  const { getConnection } = em;
  const transactional = async (run: Foreign, { sessionContext }: Foreign) => {
    em.getConnection = getConnection;
    if (sessionContext) await em.getConnection().applySessionContext(transaction, sessionContext);
    return await run(transaction);
  };
  em.getConnection = () => ({ transactional });
  parent.fork = () => em;
  return await parent.transactional(() => {
    delete parent.fork;
    // MikroORM hands the entities to the parent afterwards.
    parent.setTransactionContext(transaction);
    return work();
  });
}
