/** The bridge to Sequelize. The work gets a `Transaction`, which is also that of its context under `Sequelize.useCLS`. */
import type { DriverBridge } from './bridge.ts';
import type { Foreign } from './foreign.ts';

const DRIVERS: Readonly<Record<string, DriverBridge['driver']>> = {
  postgres: 'pg',
  mysql: 'mysql2',
};

export function sequelizeBridge(sequelize: Foreign): DriverBridge {
  const manager = sequelize.connectionManager;
  return {
    driver: DRIVERS[sequelize.getDialect()],
    pool: manager,
    poolSize: (manager.pool.write ?? manager.pool).maxSize,
    tracksChanges: true,
    // A hook may supply passwords that expire.
    reveal: async () => ({
      ...(await readSettings(sequelize)),
      password: async () => (await readSettings(sequelize)).password,
    }),
    async acquire() {
      const connection = await manager.getConnection({ type: 'write' });
      const release = (isBroken: boolean) =>
        isBroken
          ? manager.destroyConnection(connection).catch(() => {})
          : manager.releaseConnection(connection);
      return { connection, release };
    },
    async wrap(connection, transact) {
      const value = {
        getConnection: () => connection,
        releaseConnection() {},
        destroyConnection() {},
      };
      const tx = await Object.create(sequelize, { connectionManager: { value } }).transaction({
        isolationLevel: null,
      });
      const context = sequelize.Sequelize._cls;
      try {
        await transact(tx, {
          around: (work) => (context ? runInContext(context, tx, work) : work()),
          // The guard skips this statement, so only the hooks run.
          afterCommit: () => tx.commit(),
        });
      } catch (error) {
        if (!tx.finished) await tx.rollback();
        throw error;
      }
    },
  };
}

function runInContext<T>(context: Foreign, tx: object, work: () => T): T {
  let result: T | undefined;
  context.run(() => {
    context.set('transaction', tx);
    result = work();
  });
  return result as T;
}

async function readSettings(sequelize: Foreign): Promise<Foreign> {
  const config = { ...sequelize.config, ...sequelize.config.replication?.write };
  await sequelize.runHooks('beforeConnect', config);
  const { host, port, database, username: user, password, dialectOptions } = config;
  return { ...dialectOptions, host, port, database, user, password };
}
