/** The bridge to a `DataSource` of TypeORM. The work gets the `EntityManager` of a query runner. */
import { invalidArgument } from '../../model/errors.ts';
import type { DriverBridge } from './bridge.ts';
import type { Foreign } from './foreign.ts';
import { transactWithEvents } from './work.ts';

const DRIVERS: Readonly<Record<string, DriverBridge['driver']>> = {
  postgres: 'pg',
  mysql: 'mysql2',
  mariadb: 'mysql2',
};

export function typeormBridge(source: Foreign): DriverBridge {
  if (!source.isInitialized)
    throw invalidArgument('await dataSource.initialize() before you open the guard');
  const { driver, options } = source;
  const pool = driver.master ?? driver.pool ?? driver;
  return {
    driver: DRIVERS[options.type],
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
  };
}
