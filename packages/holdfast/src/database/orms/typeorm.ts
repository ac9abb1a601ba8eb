/** The bridge to a TypeORM `DataSource`. The callback gets a query runner's `EntityManager`. */
import { invalidArgument } from '../../model/errors.ts';
import { closeExit } from '../context/scope.ts';
import type { Bridge } from './bridge.ts';
import { transactWithEvents } from './callback.ts';
import { type Foreign, requireMembers } from './foreign.ts';

const DRIVERS: Readonly<Record<string, Bridge['driver']>> = {
  postgres: 'pg',
  mysql: 'mysql2',
  mariadb: 'mysql2',
};

const EXITS = ['obtainMasterConnection', 'obtainSlaveConnection'];

/** `getCustomRepository` exists only before version 1. */
const REPOSITORY_METHODS = [
  'getRepository',
  'getTreeRepository',
  'withRepository',
  'getCustomRepository',
];

export function typeormBridge(source: Foreign): Bridge {
  if (!source.isInitialized)
    throw invalidArgument(
      "The TypeORM data source isn't initialized. Await dataSource.initialize() before calling createHoldfast().",
    );
  const { driver, options } = source;
  const pool = driver.master ?? driver.pool ?? driver;
  return {
    driver: DRIVERS[options.type],
    driverModule: driver.postgres,
    pool,
    poolSize: options.extra?.max ?? options.extra?.connectionLimit ?? options.poolSize,
    tracksChanges: true,
    reveal: () => pool,
    async acquire() {
      const lent = await driver.obtainMasterConnection();
      const [connection, release] = Array.isArray(lent) ? lent : [lent, () => lent.release()];
      return { connection, release };
    },
    async wrap(connection, transact) {
      const runner = source.createQueryRunner('master');
      runner.connect = async () => connection;
      for (const method of REPOSITORY_METHODS) pinResults(runner.manager, method, runner);
      // Avoid `startTransaction`, which would notify subscribers before the token check.
      await runner.query('START TRANSACTION');
      Object.assign(runner, { isTransactionActive: true, transactionDepth: 1 });
      await transactWithEvents(runner.manager, transact, {
        notify(moment, step) {
          // Subscribers use these fields to tell whether the whole transaction ended or just a
          // savepoint.
          if (moment === 'After' && step !== 'Start')
            Object.assign(runner, { isTransactionActive: false, transactionDepth: 0 });
          return runner.broadcaster.broadcast(`${moment}Transaction${step}`);
        },
      }).finally(() => {
        // From now on, lazy relations on the callback's entities load through the pool.
        runner.isReleased = true;
      });
    },
    checkInternals() {
      requireMembers('TypeORM', driver, EXITS);
      requireMembers('TypeORM', source.createQueryRunner('master'), [
        'isTransactionActive',
        'transactionDepth',
        'isReleased',
        'broadcaster.broadcast',
      ]);
    },
    // A made-up entity name works, because a repository doesn't look up its entity until a query
    // needs it.
    listHandles: (tx) => [
      tx.getRepository('holdfast'),
      tx.getTreeRepository('holdfast').extend({}),
      tx.withRepository(source.createEntityManager().getRepository('holdfast')),
    ],
    closeExits() {
      for (const method of EXITS) closeExit(pool, driver, method);
    },
    sendToPool(text) {
      const runner = source.createQueryRunner('master');
      return runner.query(text).finally(() => runner.release());
    },
  };
}

/**
 * Pins the repositories that a method returns to this query runner. Some libraries replace
 * `manager` on the repository prototype with a getter, which would pick the pool or the caller's
 * transaction instead.
 */
function pinResults(owner: Foreign, method: string, runner: Foreign): void {
  const create = owner[method];
  if (!create) return;
  hide(owner, method, (...args: unknown[]) => {
    const repository = create.apply(owner, args);
    hide(repository, 'manager', runner.manager);
    hide(repository, 'queryRunner', runner);
    if (!Object.hasOwn(repository, 'extend')) pinResults(repository, 'extend', runner);
    return repository;
  });
}

/**
 * Defines a non-enumerable property, so that `withRepository` doesn't copy it to another
 * transaction's repository.
 */
function hide(owner: object, name: string, value: unknown): void {
  Object.defineProperty(owner, name, {
    value,
    enumerable: false,
    configurable: true,
    writable: true,
  });
}
