/** The same few operations in the query language of each client. The compiler checks them against `TransactionOf`. */
import { PrismaPg } from '@prisma/adapter-pg';
import { eq } from 'drizzle-orm';
import { drizzle } from 'drizzle-orm/node-postgres';
import { type PgDatabase, type PgQueryResultHKT, pgTable, text } from 'drizzle-orm/pg-core';
import { drizzle as drizzleOnPostgresJs } from 'drizzle-orm/postgres-js';
import knex from 'knex';
import { Kysely, PostgresDialect, sql } from 'kysely';
import postgres from 'postgres';
import postgres4 from 'postgres4';
import type { Foreign } from '../../../packages/holdfast/src/guard/orms/foreign.ts';
import type {
  PostgresClient,
  TransactionOf,
} from '../../../packages/holdfast/src/guard/postgres/index.ts';
import { openPool } from './database.ts';
import { generatePrisma } from './prisma.ts';

interface Sale {
  readonly seat: string;
  readonly customer: string;
}

/** Each also takes the client itself. Queries that the client sends only when they are awaited are returned as they are. */
interface Operations<Tx> {
  find(tx: Tx, seat: string): PromiseLike<readonly unknown[]>;
  sell(tx: Tx, sale: Sale): PromiseLike<unknown>;
  raw(tx: Tx, text: string): PromiseLike<unknown>;
  /** A savepoint, if the client has nested transactions. */
  nest?(tx: Tx, work: (inner: Tx) => Promise<void>): Promise<unknown>;
  /** A transaction that the application begins itself. */
  transact(work: (tx: Tx) => Promise<void>): Promise<unknown>;
  close(): Promise<unknown>;
}

export interface Orm extends Operations<unknown> {
  readonly client: PostgresClient;
}

function orm<C extends PostgresClient>(client: C, operations: Operations<TransactionOf<C>>): Orm {
  return { client, ...operations };
}

const sales = pgTable('sales', { seat: text(), customer: text() });

function drizzleOrm(db: PgDatabase<PgQueryResultHKT> & { $client: { end(): Promise<void> } }): Orm {
  return orm(db, {
    find: (tx, seat) => tx.select().from(sales).where(eq(sales.seat, seat)),
    sell: (tx, sale) => tx.insert(sales).values(sale),
    raw: (tx, statement) => tx.execute(statement),
    nest: (tx, work) => tx.transaction(work),
    transact: (work) => db.transaction(work),
    close: () => db.$client.end(),
  });
}

/**
 * PgBouncer has no prepared statements before version 1.21. With `fetch_types`, postgres.js ends the process if PgBouncer
 * accepts a connection while the database is down.
 */
const openPostgresJs = (url: string, max: number) =>
  postgres(url, { max, prepare: false, fetch_types: false, onnotice: () => {} });

/** `max` is the size of the pool. */
export const ORMS: Readonly<Record<string, (url: string, max: number) => Orm | Promise<Orm>>> = {
  pg(url, max) {
    const pool = openPool(url, { max });
    return orm(pool, {
      find: async (tx, seat) => (await tx.query('select from sales where seat = $1', [seat])).rows,
      sell: (tx, { seat, customer }) =>
        tx.query('insert into sales (seat, customer) values ($1, $2)', [seat, customer]),
      raw: (tx, statement) => tx.query(statement),
      async transact(work) {
        const tx = await pool.connect();
        await tx.query('begin');
        await work(tx)
          .then(() => tx.query('commit'))
          .finally(() => tx.release(true));
      },
      close: () => pool.end(),
    });
  },
  'postgres.js'(url, max) {
    const client = openPostgresJs(url, max);
    return orm(client, {
      find: (tx, seat) => tx`select id from sales where seat = ${seat}`,
      sell: (tx, sale) => tx`insert into sales ${tx(sale)}`,
      raw: (tx, statement) => tx.unsafe(statement),
      nest: (tx, work) => tx.savepoint(work),
      transact: (work) => client.begin(work),
      close: () => client.end({ timeout: 0 }),
    });
  },
  'postgres.js 4'(url, max) {
    const client = postgres4(url, { max, prepare: false, fetch_types: false, onnotice: () => {} });
    return orm(client, {
      find: (tx, seat) => tx`select id from sales where seat = ${seat}`,
      sell: (tx, sale) => tx`insert into sales ${tx(sale)}`,
      raw: (tx, statement) => tx.unsafe(statement),
      nest: (tx, work) => tx.begin(work),
      transact: (work) => client.begin(work),
      close: () => client.end({ timeout: 0 }),
    });
  },
  Drizzle: (url, max) => drizzleOrm(drizzle(openPool(url, { max }))),
  'Drizzle on postgres.js'(url, max) {
    const client = openPostgresJs(url, max);
    return { ...drizzleOrm(drizzleOnPostgresJs(client)), close: () => client.end({ timeout: 0 }) };
  },
  Kysely(url, max) {
    const dialect = new PostgresDialect({ pool: openPool(url, { max }) });
    const db = new Kysely<{ sales: Sale }>({ dialect });
    return orm(db, {
      find: (tx, seat) => tx.selectFrom('sales').selectAll().where('seat', '=', seat).execute(),
      sell: (tx, sale) => tx.insertInto('sales').values(sale).execute(),
      raw: (tx, statement) => sql.raw(statement).execute(tx.withoutPlugins()),
      transact: (work) => db.transaction().execute(work),
      close: () => db.destroy(),
    });
  },
  Knex(url, max) {
    const db = knex({ client: 'pg', connection: url, pool: { min: 0, max }, log: { warn() {} } });
    return orm(db, {
      find: (tx, seat) => tx('sales').where({ seat }),
      sell: (tx, sale) => tx('sales').insert(sale),
      raw: (tx, statement) => tx.raw(statement),
      nest: (tx, work) => tx.transaction(work),
      transact: (work) => db.transaction(work),
      close: () => db.destroy(),
    });
  },
  /** Its types exist only after the generation. `prove orms` checks them. */
  async Prisma(connectionString, max) {
    const { PrismaClient } = await import(`${generatePrisma()}/client.ts`);
    const client = new PrismaClient({ adapter: new PrismaPg({ connectionString, max }) });
    return {
      client,
      find: (tx: Foreign, seat) => tx.sale.findMany({ where: { seat } }),
      sell: (tx: Foreign, data) => tx.sale.create({ data }),
      raw: (tx: Foreign, statement) => tx.$executeRawUnsafe(statement),
      nest: (tx: Foreign, work) => tx.$transaction(work),
      transact: (work) => client.$transaction(work),
      close: () => client.$disconnect(),
    };
  },
};
