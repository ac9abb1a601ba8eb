/**
 * The bridge to Sequelize. The callback gets a `Transaction`, which also becomes the current
 * transaction under `Sequelize.useCLS`.
 */

import type { Bridge } from './bridge.ts';
import { forbidEnd } from './callback.ts';
import { type Foreign, requireMembers } from './foreign.ts';
import { closeExits, findContext } from './sequelize-cls.ts';

const DRIVERS: Readonly<Record<string, Bridge['driver']>> = {
  postgres: 'pg',
  mysql: 'mysql2',
};

export function sequelizeBridge(sequelize: Foreign): Bridge {
  const manager = sequelize.connectionManager;
  return {
    driver: DRIVERS[sequelize.getDialect()],
    driverModule: manager.lib,
    pool: manager,
    poolSize: (manager.pool.write ?? manager.pool).maxSize,
    tracksChanges: true,
    // Reread the password for each connection, because a hook may supply passwords that expire.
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
      try {
        // The guard skips the SQL that `tx.commit()` sends, so calling it only runs the hooks.
        await transact(
          tx,
          forbidEnd(() => tx.finished, { afterCommit: () => tx.commit() }),
        );
      } catch (error) {
        if (!tx.finished) await tx.rollback();
        throw error;
      }
    },
    checkInternals() {
      requireMembers('Sequelize', manager, [
        'getConnection',
        'releaseConnection',
        'destroyConnection',
      ]);
      requireMembers('Sequelize', new sequelize.Sequelize.Transaction(sequelize), [
        'name',
        'savepoints',
      ]);
      // `_cls` only exists after `useCLS`, so check for the method that reads it instead.
      requireMembers('Sequelize', sequelize.Sequelize, ['_clsRun']);
    },
    findContext: () => findContext(sequelize),
    closeExits: () => closeExits(sequelize),
    sendToPool: (text) => sequelize.query(text, { transaction: null }),
  };
}

async function readSettings(sequelize: Foreign): Promise<Foreign> {
  const config = { ...sequelize.config, ...sequelize.config.replication?.write };
  await sequelize.runHooks('beforeConnect', config);
  const { host, port, database, username: user, password, dialectOptions } = config;
  return { ...dialectOptions, host, port, database, user, password };
}
