/** What both processes of the experiment `orms` have: each client, directly and through PgBouncer. */
import {
  guardPostgres,
  type PostgresGuard,
} from '../../../packages/holdfast/src/guard/postgres/index.ts';
import { type Client, HoldfastError } from '../../../packages/holdfast/src/index.ts';
import { ORMS, type Orm } from '../../support/orms/clients.ts';

export const IDLE_MS = 4_000;

export interface Shop {
  readonly name: string;
  readonly orm: Orm;
  readonly db: PostgresGuard<unknown>;
}

export async function openShops(hf: Client, direct: string, pooled: string): Promise<Shop[]> {
  const shops: Shop[] = [];
  for (const [client, open] of Object.entries(ORMS)) {
    for (const url of [direct, pooled]) {
      const orm = await open(url, 3);
      const db = await guardPostgres(orm.client, { hf, idleTimeout: IDLE_MS });
      shops.push({ name: url === direct ? client : `${client}, PgBouncer`, orm, db });
    }
  }
  return shops;
}

export interface Booking {
  readonly seat: string;
  readonly customer: string;
  /** Runs between the read and the write. */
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
