/**
 * Implements the same few operations with each client's query API. The compiler checks them against
 * `TransactionOf`.
 */
import { PrismaPg } from '@prisma/adapter-pg';
import { eq } from 'drizzle-orm';
import { drizzle } from 'drizzle-orm/node-postgres';
import { type PgDatabase, type PgQueryResultHKT, pgTable, text } from 'drizzle-orm/pg-core';
import { drizzle as drizzleOnPostgresJs } from 'drizzle-orm/postgres-js';
import { PostgresDialect } from 'kysely';
import { PostgresJSDialect } from 'kysely-postgres-js';
import postgres from 'postgres';
import postgres4 from 'postgres4';
import type {
  PostgresClient,
  TransactionOf,
} from '../../../packages/holdfast/src/database/postgres/index.ts';
import { openPool } from './database.ts';
import {
  type Library,
  type Operations,
  openKnex,
  openKysely,
  openMikroOrm,
  openPrisma,
  openSequelize,
  openTypeorm,
} from './libraries.ts';
import type { Prisma8Options } from './prisma-8.ts';

export type Orm = Library<PostgresClient>;

function orm<C extends PostgresClient>(client: C, operations: Operations<TransactionOf<C>>): Orm {
  return { client, ...operations };
}

const sales = pgTable('sales', { seat: text(), customer: text() });

function drizzleOrm(db: PgDatabase<PgQueryResultHKT> & { $client: { end(): Promise<void> } }): Orm {
  return orm(db, {
    find: (tx, seat) => tx.select().from(sales).where(eq(sales.seat, seat)),
    sell: (tx, sale) => tx.insert(sales).values(sale),
    raw: (tx, statement) => tx.execute(statement),
    nest: (tx, callback) => tx.transaction(callback),
    transact: (callback) => db.transaction(callback),
    close: () => db.$client.end(),
  });
}

async function openPrisma8(options: Prisma8Options): Promise<Orm> {
  const { createPrisma8, toPlan } = await import('./prisma-8.ts');
  const db = createPrisma8(options);
  return orm(db, {
    find: (tx, seat) => tx.orm.public.Sale.where({ seat }).all(),
    sell: (tx, sale) => tx.orm.public.Sale.create(sale),
    raw: (tx, statement) => tx.execute(toPlan(tx, statement)),
    nest: (tx, callback) => tx.transaction(callback),
    transact: (callback) => db.transaction(callback),
    close: () => db.close(),
  });
}

/**
 * PgBouncer doesn't support prepared statements before version 1.21. With `fetch_types` on,
 * postgres.js crashes the process if PgBouncer accepts a connection while the database is down.
 */
const POSTGRES_JS = { prepare: false, fetch_types: false, onnotice: () => {} };
const openPostgresJs = (url: string, max: number) => postgres(url, { ...POSTGRES_JS, max });
const openPostgresJs4 = (url: string, max: number) => postgres4(url, { ...POSTGRES_JS, max });
/** This keeps `fetch_types` on, because postgres.js 3 otherwise hangs when Kysely reserves a new connection. */
const openPostgresJs3ForKysely = (url: string, max: number) =>
  postgres(url, { ...POSTGRES_JS, max, fetch_types: true });
const dialectOn = (client: unknown) => new PostgresJSDialect({ postgres: client as postgres.Sql });

function openKyselyOn(client: Pick<postgres.Sql, 'end'>): Orm {
  return { ...openKysely(dialectOn(client)), close: () => client.end({ timeout: 0 }) };
}

type OpenOrm = (url: string, max: number) => Orm | Promise<Orm>;

/** `max` is the size of the pool. */
export const ORMS: Readonly<Record<string, OpenOrm>> = {
  pg(url, max) {
    const pool = openPool(url, { max });
    return orm(pool, {
      find: async (tx, seat) =>
        (await tx.query('select * from sales where seat = $1', [seat])).rows,
      sell: (tx, { seat, customer }) =>
        tx.query('insert into sales (seat, customer) values ($1, $2)', [seat, customer]),
      raw: (tx, statement) => tx.query(statement),
      async transact(callback) {
        const tx = await pool.connect();
        await tx.query('begin');
        await callback(tx)
          .then(() => tx.query('commit'))
          .finally(() => tx.release(true));
      },
      close: () => pool.end(),
    });
  },
  'postgres.js 3'(url, max) {
    const client = openPostgresJs(url, max);
    return orm(client, {
      find: (tx, seat) => tx`select * from sales where seat = ${seat}`,
      sell: (tx, sale) => tx`insert into sales ${tx(sale)}`,
      raw: (tx, statement) => tx.unsafe(statement),
      nest: (tx, callback) => tx.savepoint(callback),
      transact: (callback) => client.begin(callback),
      close: () => client.end({ timeout: 0 }),
    });
  },
  'postgres.js 4'(url, max) {
    const client = openPostgresJs4(url, max);
    return orm(client, {
      find: (tx, seat) => tx`select * from sales where seat = ${seat}`,
      sell: (tx, sale) => tx`insert into sales ${tx(sale)}`,
      raw: (tx, statement) => tx.unsafe(statement),
      nest: (tx, callback) => tx.begin(callback),
      transact: (callback) => client.begin(callback),
      close: () => client.end({ timeout: 0 }),
    });
  },
  Drizzle: (url, max) => drizzleOrm(drizzle(openPool(url, { max }))),
  'Drizzle on postgres.js 3'(url, max) {
    const client = openPostgresJs(url, max);
    return { ...drizzleOrm(drizzleOnPostgresJs(client)), close: () => client.end({ timeout: 0 }) };
  },
  Kysely: (url, max) => openKysely(new PostgresDialect({ pool: openPool(url, { max }) })),
  'Kysely on postgres.js 3': (url, max) => openKyselyOn(openPostgresJs3ForKysely(url, max)),
  'Kysely on postgres.js 4': (url, max) => openKyselyOn(openPostgresJs4(url, max)),
  Knex: openKnex,
  Prisma: (connectionString, max) => openPrisma(new PrismaPg({ connectionString, max })),
  // Pass a pool, because PgBouncer 1.18 rejects the connections that Prisma opens for a `url`.
  async 'Prisma 8'(url, max) {
    const pool = openPool(url, { max });
    const opened = await openPrisma8({ pg: pool });
    return { ...opened, close: () => opened.close().then(() => pool.end()) };
  },
  TypeORM: openTypeorm,
  Sequelize: openSequelize,
  MikroORM: openMikroOrm,
};

/** MikroORM can use postgres.js through `kysely-postgres-js`, but `createHoldfast` doesn't accept it. */
export const POSTGRES_JS_ORMS: Readonly<Record<string, OpenOrm>> = {
  'MikroORM on postgres.js 3': (url, max) =>
    openMikroOrm(url, max, dialectOn(openPostgresJs3ForKysely(url, max))),
  'MikroORM on postgres.js 4': (url, max) =>
    openMikroOrm(url, max, dialectOn(openPostgresJs4(url, max))),
};

export const openPrisma8OnUrl: OpenOrm = (url, max) => openPrisma8({ url, poolOptions: { max } });

export const openDrizzleOnPostgresJs4: OpenOrm = (url, max) =>
  drizzleOrm(drizzleOnPostgresJs(openPostgresJs4(url, max) as never));
