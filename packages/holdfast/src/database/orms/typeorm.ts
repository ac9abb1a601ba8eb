/** The bridge to a `DataSource` of TypeORM. The work gets the `EntityManager` of a query runner. */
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
    throw invalidArgument('await dataSource.initialize() before you open the guard');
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
      // `startTransaction` would call the subscribers before the guard has fenced.
      await runner.query('START TRANSACTION');
      Object.assign(runner, { isTransactionActive: true, transactionDepth: 1 });
      await transactWithEvents(runner.manager, transact, {
        notify(moment, step) {
          // Subscribers tell the end of a transaction from that of a savepoint by these fields.
          if (moment === 'After' && step !== 'Start')
            Object.assign(runner, { isTransactionActive: false, transactionDepth: 0 });
          return runner.broadcaster.broadcast(`${moment}Transaction${step}`);
        },
      }).finally(() => {
        // Lazy relations of the work's entities then load through the pool.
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
    // A repository looks for its entity only when a query needs it.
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
 * Keeps the repositories that a method returns on this runner. Libraries replace `manager` in the prototype of all
 * repositories with a getter, which would choose the pool or the caller's transaction.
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

/** `withRepository` would copy an enumerable property to the repository of another transaction. */
function hide(owner: object, name: string, value: unknown): void {
  Object.defineProperty(owner, name, {
    value,
    enumerable: false,
    configurable: true,
    writable: true,
  });
}
