/**
 * The bridge to Prisma 8's client, `@prisma/orm-postgres`. It has nothing in common with the earlier
 * clients. Its *runtime* turns queries into SQL, and its *driver* sends them through a `pg` pool.
 */
import { EventEmitter } from 'node:events';
import { describeCause, invalidArgument } from '../../model/errors.ts';
import { classesOf } from '../../postgres/driver.ts';
import { closeExit } from '../context/scope.ts';
import type { Bridge } from './bridge.ts';
import { type Foreign, requireMembers, withMethods } from './foreign.ts';
import { chooseSender } from './senders.ts';

/** Returns undefined if the client has a single connection instead of a pool. */
export async function prisma8Bridge(db: Foreign): Promise<Bridge | undefined> {
  const runtime = await db.connect().catch(explainConnect);
  const { driver, Transaction } = await findDriver(db.stack, runtime);
  const { pool } = driver;
  if (!pool) return undefined;
  return {
    driver: 'pg',
    driverModule: classesOf(pool),
    pool,
    poolSize: pool.options?.max,
    reveal: () => pool,
    async acquire() {
      // Prisma runs this check through the pool before its first query, so do it before we hold a connection.
      await runtime.ensureSignatureChecked();
      const own = await driver.acquireConnection();
      const release = (isBroken: boolean) => (isBroken ? own.destroy() : own.release());
      return { connection: own.client, release };
    },
    wrap(client, transact) {
      async function beginTransaction(): Promise<object> {
        await client.query('begin');
        // The guard ends the transaction itself. Prisma would first wait for the callback's last
        // statement, which never returns on a dead connection.
        return Object.assign(new Transaction(client, driver.options), {
          commit: skip,
          rollback: skip,
        });
      }
      const connection = { beginTransaction, release: skip, destroy: skip };
      // `transaction` asks for its connection synchronously, so no other call can get this one.
      return withMethods(runtime, { ea_acquireRawConnection: async () => connection }, () =>
        db.transaction((tx: Foreign) => transact(tx), { timeout: null }),
      );
    },
    checkInternals() {
      requireMembers('Prisma', runtime, ['ensureSignatureChecked', 'ea_acquireRawConnection']);
      requireMembers('Prisma', driver, ['acquireClient', 'acquireConnection', 'options']);
    },
    closeExits: () => closeExit(pool, driver, 'acquireClient'),
    sendToPool: async (text) => await chooseSender(db)(text),
  };
}

async function skip(): Promise<void> {}

function explainConnect(cause: unknown): never {
  throw invalidArgument(
    `Prisma isn't connected to a database. Create the client with a \`url\`, or call its \`connect\` method first: ${describeCause(cause)}`,
  );
}

/**
 * Finds the driver that has the pool. The runtime only exposes a facade, which keeps that driver in a
 * private field. So we get Prisma's classes from a dummy connection, and catch the driver as the
 * `this` of a method that it inherits.
 */
async function findDriver(stack: Foreign, runtime: Foreign) {
  const client = Object.assign(new EventEmitter(), { connect: skip, query: skip });
  const dummy = stack.driver.create();
  await dummy.connect({ kind: 'pgClient', client });
  const transaction = await (await dummy.acquireConnection()).beginTransaction();
  let base = transaction;
  while (!Object.hasOwn(base, 'queryAll')) base = Object.getPrototypeOf(base);
  function queryAll(this: unknown): unknown {
    return this;
  }
  const driver = withMethods(base, { queryAll }, () => runtime.driver.queryAll());
  return { driver, Transaction: transaction.constructor };
}
