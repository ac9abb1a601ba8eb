/** The bridge to Knex. */
import { closeExit } from '../context/scope.ts';
import type { Bridge } from './bridge.ts';
import { forbidEnd } from './callback.ts';
import { type Foreign, requireMembers } from './foreign.ts';

export function knexBridge(knex: Foreign): Bridge {
  const { client } = knex;
  return {
    driver: (['pg', 'mysql2'] as const).find((name) => name === client.driverName),
    driverModule: client.driver,
    pool: client,
    poolSize: client.pool?.max,
    async reveal() {
      const { connectionConfigProvider: provide, connectionSettings } = client;
      if (!provide) return connectionSettings;
      // Connection providers usually supply expiring passwords, so ask again for each connection.
      return { ...(await provide()), password: async () => (await provide()).password };
    },
    async acquire() {
      const connection = await client.acquireConnection();
      const release = (isBroken: boolean): void => {
        if (isBroken) {
          connection.__knex__disposed = 'its transaction could not be rolled back';
          client.destroyRawConnection(connection).catch(() => {});
        }
        client.releaseConnection(connection);
      };
      return { connection, release };
    },
    wrap: (connection, transact) =>
      knex.transaction(
        (tx: Foreign) =>
          transact(
            tx,
            forbidEnd(() => tx.isCompleted()),
          ),
        { connection },
      ),
    checkInternals: () =>
      requireMembers('Knex', client, [
        'acquireConnection',
        'releaseConnection',
        'destroyRawConnection',
      ]),
    closeExits: () => closeExit(client, client, 'acquireConnection'),
    sendToPool: (text) => knex.raw(text),
  };
}
