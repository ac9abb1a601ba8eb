/**
 * Stores the locks in the guarded database. A renewal can't wait for a pool that's full of
 * transactions, so the lock backend always has a connection to itself.
 */
import type { Connect } from '../../backend/mysql/connect.ts';
import { databaseError } from '../../backend/mysql/errors.ts';
import { isInstalled, PROPERTIES } from '../../backend/mysql/table.ts';
import { type RowOptions, URL_OPTIONS } from '../../backend/rows/open.ts';
import { waitAtMost } from '../../base/clock.ts';
import { CLEANUP_MS_MAX } from '../../client/serverless.ts';
import { invalidArgument } from '../../model/errors.ts';
import { checkOptions } from '../../model/options.ts';
import type { BuiltInAdapter } from '../adapter/built-in.ts';
import type { Server } from './driver.ts';
import { Reservation } from './reservation.ts';

type Additions = Pick<
  BuiltInAdapter<unknown>,
  'poolSize' | 'defaultBackend' | 'hasBackend' | 'close'
>;

/** Returns the adapter's members for the default backend. `poolSize` is what the backend leaves for the guard. */
export async function storeLocks(server: Server, poolSize: number): Promise<Additions> {
  const { driver, clock } = server;
  const hasBackend = () => driver.borrow(({ query }) => isInstalled(query)).catch(fail);
  if (driver.connect || poolSize < 2)
    return { poolSize, hasBackend, defaultBackend: backendOn(driver.connect) };
  const reservation = new Reservation(server);
  await reservation.take().catch(fail);
  return {
    poolSize: poolSize - 1,
    hasBackend,
    defaultBackend: backendOn(reservation.connect),
    close: () => waitAtMost(clock, CLEANUP_MS_MAX, reservation.release()),
  };
}

function backendOn(connect: Connect | undefined): NonNullable<Additions['defaultBackend']> {
  return {
    properties: PROPERTIES,
    async open(options) {
      checkOptions<RowOptions>(options, URL_OPTIONS);
      if (!connect)
        throw invalidArgument(
          'With Kysely or Prisma, locks need one pooled connection to themselves. Use a larger pool and `poolSize`, or set `locks` to your mysql:// URL.',
        );
      return await (await import('../../backend/mysql/open.ts')).openWith(connect, options);
    },
  };
}

function fail(error: unknown): never {
  throw databaseError(error);
}
