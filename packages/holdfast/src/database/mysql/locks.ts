/**
 * Stores the locks in the guarded database. A renewal can't wait for a pool that's full of
 * transactions, so the lock backend always has a connection to itself.
 */
import type { Connect } from '../../backend/mysql/connect.ts';
import { databaseError } from '../../backend/mysql/errors.ts';
import { isInstalled, PROPERTIES } from '../../backend/mysql/table.ts';
import { URL_OPTIONS } from '../../backend/rows/open.ts';
import { endOf } from '../../base/abort.ts';
import { ConcurrencyLimit } from '../../model/concurrency-limit.ts';
import { invalidArgument } from '../../model/errors.ts';
import { checkOptions } from '../../model/options.ts';
import type { BuiltInAdapter } from '../adapter/built-in.ts';
import type { Driver, Server } from './driver.ts';
import { Session } from './store.ts';

export function storeLocks(
  server: Server,
  poolSize: number,
): Pick<BuiltInAdapter<unknown>, 'defaultBackend' | 'hasBackend'> {
  const { driver } = server;
  async function open(options: object) {
    checkOptions(options, URL_OPTIONS);
    if (!driver.connect && poolSize < 2)
      throw invalidArgument(
        'With Kysely or Prisma, locks need one pooled connection to themselves. Use a larger pool and `poolSize`, or set `locks` to your mysql:// URL.',
      );
    const { openWith } = await import('../../backend/mysql/open.ts');
    return await openWith(driver.connect ?? reserveConnection(server), options);
  }
  return {
    defaultBackend: { properties: PROPERTIES, open },
    hasBackend: () =>
      driver
        .borrow(({ query }) => isInstalled(query))
        .catch((error) => Promise.reject(databaseError(error))),
  };
}

/** Returns how many pooled connections are left for everything but the lock backend. */
export function countUnreserved(driver: Driver, poolSize: number): number {
  return driver.connect || poolSize < 2 ? poolSize : poolSize - 1;
}

/** Kysely and Prisma hide their settings, so we keep one of their pooled connections instead of opening our own. */
function reserveConnection(server: Server): Connect {
  return (signal) =>
    new Promise((resolve, reject) => {
      const borrowing = server.driver.borrow(async (connection) => {
        const session = new Session(server, connection);
        const turns = new ConcurrencyLimit(1);
        resolve((text) => turns.run(() => session.use((query) => query(text)), signal));
        await new Promise<void>((release) => endOf({ signal }).onEnd(release));
        await session.end();
      });
      borrowing.catch(reject);
    });
}
