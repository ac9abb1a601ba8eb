/**
 * Type tests, which are checked by the compiler. Prisma 7's types have to be generated, so
 * `prove orms` covers those.
 */
import type { NodePgDatabase } from 'drizzle-orm/node-postgres';
import type { PostgresJsDatabase } from 'drizzle-orm/postgres-js';
import type { Knex } from 'knex';
import type { Kysely, Transaction } from 'kysely';
import type pg from 'pg';
import type postgres from 'postgres';
import { expectTypeOf, it } from 'vitest';
import type { Prisma8 } from '#support/orms/prisma-8.ts';
import type { Holdfast, PostgresClient, TransactionOf } from '../index.ts';

type Tables = { sales: { seat: string } };
type OfDrizzle<D extends NodePgDatabase<Tables> | PostgresJsDatabase<Tables>> = Parameters<
  Parameters<D['transaction']>[0]
>[0];

it("the callback gets the client's own transaction type", () => {
  expectTypeOf<TransactionOf<pg.Pool>>().toEqualTypeOf<pg.PoolClient>();
  expectTypeOf<TransactionOf<postgres.Sql>>().toEqualTypeOf<postgres.TransactionSql>();
  expectTypeOf<TransactionOf<Kysely<Tables>>>().toEqualTypeOf<Transaction<Tables>>();
  expectTypeOf<TransactionOf<Knex>>().toEqualTypeOf<Knex.Transaction>();
  type OnPg = NodePgDatabase<Tables>;
  expectTypeOf<TransactionOf<OnPg>>().toEqualTypeOf<OfDrizzle<OnPg>>();
  type OnPostgresJs = PostgresJsDatabase<Tables>;
  expectTypeOf<TransactionOf<OnPostgresJs>>().toEqualTypeOf<OfDrizzle<OnPostgresJs>>();
  type OfPrisma8 = Parameters<Parameters<Prisma8['transaction']>[0]>[0];
  expectTypeOf<TransactionOf<Prisma8>>().toEqualTypeOf<OfPrisma8>();
  expectTypeOf<OfPrisma8>().not.toExtend<PostgresClient>();
  expectTypeOf<pg.Client>().not.toExtend<PostgresClient>();
});

it('the result of `withIdempotencyKey` has the type that it would have after a JSON round trip', () => {
  const always = (holdfast: Holdfast<unknown>) =>
    holdfast.withLock('a', async () => 1, { waitTimeout: '1s' });
  const once = (holdfast: Holdfast<unknown>) =>
    holdfast.withIdempotencyKey('a', async () => ({ at: new Date() }));
  expectTypeOf(always).returns.toEqualTypeOf<Promise<number>>();
  expectTypeOf(once).returns.toEqualTypeOf<Promise<{ at: string }>>();
});
