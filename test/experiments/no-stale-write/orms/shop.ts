/** Opens each client with its guard. Both processes in `prove orms` use this setup. */

import { ORMS, type Orm } from '#support/orms/clients.ts';
import { MYSQL_ORMS } from '#support/orms/mysql-clients.ts';
import { createHoldfast as createMysqlHoldfast } from '../../../../packages/holdfast/src/database/mysql/index.ts';
import {
  createHoldfast as createPostgresHoldfast,
  type Holdfast,
} from '../../../../packages/holdfast/src/database/postgres/index.ts';
import type { HoldfastOptions } from '../../../../packages/holdfast/src/index.ts';
import { HoldfastError, type LockClient } from '../../../../packages/holdfast/src/index.ts';

export interface Shop {
  readonly name: string;
  readonly orm: Orm;
  readonly holdfast: Holdfast<unknown>;
}

/**
 * Returns the clients for a database URL. The cast is safe because the proof only uses features
 * that PostgreSQL and MySQL have in common.
 */
export function clientsOf(url: string): typeof ORMS {
  return url.startsWith('mysql:') ? (MYSQL_ORMS as typeof ORMS) : ORMS;
}

export function openHoldfast(
  url: string,
  { client }: Orm,
  options: HoldfastOptions,
): Promise<Holdfast<unknown>> {
  return (
    url.startsWith('mysql:')
      ? (createMysqlHoldfast as unknown as typeof createPostgresHoldfast)
      : createPostgresHoldfast
  )(client, options);
}

/** Opens each client on each URL. The second URL, if there is one, points to PgBouncer. */
export async function openShops(
  locks: LockClient,
  clients: readonly string[],
  urls: readonly string[],
): Promise<Shop[]> {
  const shops: Shop[] = [];
  for (const client of clients) {
    // Behind PgBouncer, Kysely needs postgres.js 4. Version 3 either hangs without `fetch_types`, or
    // crashes with it while the database is down.
    for (const url of client === 'Kysely on postgres.js 3' ? urls.slice(0, 1) : urls) {
      // The pool needs four connections: one for the guarded transaction, one for its control, and
      // two that Holdfast keeps free.
      const orm = await clientsOf(url)[client]!(url, 4);
      const holdfast = await openHoldfast(url, orm, { locks });
      shops.push({ name: url === urls[0] ? client : `${client}, PgBouncer`, orm, holdfast });
    }
  }
  return shops;
}

export interface Booking {
  readonly seat: string;
  readonly customer: string;
  /** A callback that runs after checking that the seat is available, and before selling it. */
  readonly meanwhile?: () => unknown;
}

export async function book(
  orm: Orm,
  tx: unknown,
  { meanwhile, ...sale }: Booking,
): Promise<string> {
  if ((await orm.find(tx, sale.seat)).length > 0) return 'taken';
  await meanwhile?.();
  await orm.sell(tx, sale);
  return 'sold';
}

export function describeFailure(error: unknown): string {
  return HoldfastError.is(error) ? `${error.code}, ${error.outcome}` : String(error);
}
