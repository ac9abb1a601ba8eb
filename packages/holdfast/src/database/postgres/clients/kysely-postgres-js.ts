/**
 * Runs a Kysely transaction on postgres.js. `kysely-postgres-js` borrows its connections with
 * `sql.reserve`, which never reports a lost connection in postgres.js 3. So we start the transaction
 * with our own postgres.js driver, and put Kysely on top of it (ADR 258).
 */

import { HoldfastError } from '../../../model/errors.ts';
import type { KyselyBridge } from '../../orms/bridge.ts';
import { type Foreign, withMethods } from '../../orms/foreign.ts';
import type { Driver } from '../gate.ts';
import { checkedConnection } from './kysely.ts';
import { postgresJsDriver } from './postgres-js.ts';

/** Returns undefined if `db` has a different dialect. */
export async function kyselyPostgresJsDriver(
  db: Foreign,
  { wrap, pool }: KyselyBridge,
): Promise<Driver | undefined> {
  const { dialect, config, driver: runtime } = findFrozen('dialect', () => db.withoutPlugins());
  const { postgres, onReserveConnection } = findFrozen('postgres', () => dialect?.createDriver());
  if (!postgres) return undefined;
  if (!postgres.begin)
    throw new HoldfastError(
      'unsupported',
      "Holdfast can't reach the postgres.js instance under Kysely, because the dialect was given a function. Pass the instance itself, as in new PostgresJSDialect({ postgres: postgres(url) }).",
    );
  // `db.destroy()` only closes the pool if Kysely has started its driver, which our transactions don't do.
  await runtime.init();
  const Kysely = db.withoutPlugins().constructor;
  const driver = postgresJsDriver(postgres, (tx, transact, gate) => {
    // A second instance turns `tx` into a Kysely connection, with the application's logger.
    const own = new Kysely({
      dialect: new dialect.constructor({ postgres: poolOf(tx) }),
      log: config.log,
    });
    return own.getExecutor().provideConnection((reserved: Foreign) => {
      const connection = checkedConnection(reserved, gate);
      const around = async <T>(callback: () => Promise<T>): Promise<T> => {
        await onReserveConnection?.(connection);
        return await callback();
      };
      return wrap(connection, (transaction) => transact(transaction, { around }));
    });
  });
  // Implicit transactions recognize Kysely's queries by the bridge's `pool`.
  return { ...driver, pool };
}

/** Returns a stand-in for a postgres.js instance, whose only connection is this transaction. */
function poolOf({ unsafe }: Foreign): object {
  return Object.assign(() => {}, { reserve: async () => ({ unsafe, release() {} }) });
}

/**
 * Returns the first object with this key that `create` freezes, or an empty object. Kysely and its
 * dialects keep their settings in private fields, but their constructors pass them to
 * `Object.freeze` first.
 */
function findFrozen(key: string, create: () => unknown): Foreign {
  if (Object.isFrozen(Object)) return {};
  const { freeze } = Object;
  const frozen: Foreign[] = [];
  const record = (object: object) => {
    frozen.push(object);
    return freeze(object);
  };
  withMethods(Object, { freeze: record }, create);
  return frozen.find((object) => object?.[key]) ?? {};
}
