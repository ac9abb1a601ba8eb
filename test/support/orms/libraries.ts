/**
 * Implements the same few operations in each library that supports both PostgreSQL and MySQL. The
 * compiler checks them against `OrmTransaction`.
 */
import knex from 'knex';
import { type Dialect, Kysely, sql } from 'kysely';
import type { Foreign } from '../../../packages/holdfast/src/database/orms/foreign.ts';
import type {
  OrmClient,
  OrmTransaction,
} from '../../../packages/holdfast/src/database/orms/index.ts';
import { generatePrisma } from './prisma.ts';

export interface Sale {
  readonly seat: string;
  readonly customer: string;
}

/**
 * The operations that tests run on each library. You can also pass the client itself as `tx`. Lazy
 * queries are returned without being awaited.
 */
export interface Operations<Tx> {
  find(tx: Tx, seat: string): PromiseLike<readonly unknown[]>;
  sell(tx: Tx, sale: Sale): PromiseLike<unknown>;
  raw(tx: Tx, text: string): PromiseLike<unknown>;
  /** Runs a callback in a savepoint. Only present if the client supports nested transactions. */
  nest?(tx: Tx, callback: (inner: Tx) => Promise<void>): Promise<unknown>;
  /** Runs a transaction the way the application would, without Holdfast. */
  transact(callback: (tx: Tx) => Promise<void>): Promise<unknown>;
  close(): Promise<unknown>;
}

export interface Library<C = OrmClient> extends Operations<unknown> {
  readonly client: C;
}

function library<C extends OrmClient>(
  client: C,
  operations: Operations<OrmTransaction<C>>,
): Library<C> {
  return { client, ...operations };
}

const isMysql = (url: string) => url.startsWith('mysql:');

export function openKysely(dialect: Dialect): Library {
  const db = new Kysely<{ sales: Sale }>({ dialect });
  return library(db, {
    find: (tx, seat) => tx.selectFrom('sales').selectAll().where('seat', '=', seat).execute(),
    sell: (tx, sale) => tx.insertInto('sales').values(sale).execute(),
    raw: (tx, statement) => sql.raw(statement).execute(tx.withoutPlugins()),
    transact: (callback) => db.transaction().execute(callback),
    close: () => db.destroy(),
  });
}

export function openKnex(url: string, max: number): Library {
  const db = knex({
    client: isMysql(url) ? 'mysql2' : 'pg',
    connection: url,
    pool: { min: 0, max },
    log: { warn() {} },
  });
  return library(db, {
    find: (tx, seat) => tx('sales').where({ seat }),
    sell: (tx, sale) => tx('sales').insert(sale),
    raw: (tx, statement) => tx.raw(statement),
    nest: (tx, callback) => tx.transaction(callback),
    transact: (callback) => db.transaction(callback),
    close: () => db.destroy(),
  });
}

/**
 * Opens a Prisma client. It's untyped here because its types have to be generated, so `prove orms`
 * checks them instead.
 */
export async function openPrisma(adapter: { readonly provider: string }): Promise<Library> {
  const folder = generatePrisma(adapter.provider === 'mysql' ? 'mysql' : 'postgresql');
  const { Prisma, PrismaClient } = await import(`${folder}/client.ts`);
  const client = new PrismaClient({ adapter });
  const isVersion6 = Prisma.prismaVersion.client.startsWith('6.');
  return {
    client,
    find: (tx: Foreign, seat) => tx.sale.findMany({ where: { seat } }),
    sell: (tx: Foreign, data) => tx.sale.create({ data }),
    raw: (tx: Foreign, statement) => tx.$executeRawUnsafe(statement),
    ...(!isVersion6 && { nest: (tx: Foreign, callback) => tx.$transaction(callback) }),
    // Some tests keep a transaction open for longer than the default of five seconds.
    transact: (callback) => client.$transaction(callback, { timeout: 30_000 }),
    close: () => client.$disconnect(),
  };
}

export async function openTypeorm(url: string, poolSize: number) {
  const { DataSource, EntitySchema } = await import('typeorm');
  const sales = new EntitySchema<Sale & { id: number }>({
    name: 'sales',
    columns: {
      id: { type: Number, primary: true, generated: true },
      seat: { type: String },
      customer: { type: String },
    },
  });
  const source = await new DataSource({
    type: isMysql(url) ? 'mysql' : 'postgres',
    url,
    poolSize,
    entities: [sales],
  }).initialize();
  const opened = library(source, {
    find: (tx, seat) => tx.getRepository(sales).findBy({ seat }),
    sell: (tx, sale) => tx.getRepository(sales).save({ ...sale }),
    raw: (tx, statement) => tx.query(statement),
    nest: (tx, callback) => tx.transaction(callback),
    transact: (callback) => source.transaction(callback),
    close: () => source.destroy(),
  });
  return { ...opened, sales };
}

export async function openSequelize(url: string, max: number) {
  const { DataTypes, Sequelize, Transaction } = await import('sequelize');
  const db = new Sequelize(url, { pool: { max }, logging: false });
  const sales = db.define(
    'sales',
    { seat: DataTypes.TEXT, customer: DataTypes.TEXT },
    { timestamps: false },
  );
  const within = (transaction: unknown) =>
    transaction instanceof Transaction ? { transaction } : {};
  return library(db, {
    find: (tx, seat) => sales.findAll({ where: { seat }, ...within(tx) }),
    sell: (tx, sale) => sales.create({ ...sale }, within(tx)),
    raw: (tx, statement) => db.query(statement, within(tx)),
    nest: (transaction, callback) => db.transaction({ transaction }, callback),
    transact: (callback) => db.transaction(callback),
    close: () => db.close(),
  });
}

export async function openMikroOrm(clientUrl: string, max: number, dialect?: Dialect) {
  const { EntitySchema } = await import('@mikro-orm/core');
  const driver: unknown = await (isMysql(clientUrl)
    ? import('@mikro-orm/mysql')
    : import('@mikro-orm/postgresql'));
  const { MikroORM } = driver as typeof import('@mikro-orm/postgresql');
  const sales = new EntitySchema<{ id: number; seat: string; customer: string }>({
    name: 'sales',
    properties: {
      id: { type: 'number', primary: true },
      seat: { type: 'string' },
      customer: { type: 'string' },
    },
  });
  const orm = await MikroORM.init({
    clientUrl,
    entities: [sales],
    pool: { min: 0, max },
    ...(dialect && { driverOptions: dialect }),
    ensureDatabase: false,
    logger() {},
  });
  const managerOf = (tx: typeof orm.em) => (Object.is(tx, orm) ? orm.em.fork() : tx);
  // Some tests pass the transaction of another instance, which has its own schema.
  const salesOf = (tx: typeof orm.em) => tx.config.get('entities')[0] as typeof sales;
  const opened = library(orm, {
    find: (tx, seat) => managerOf(tx).find(sales, { seat }),
    sell: (tx, sale) => managerOf(tx).insert(salesOf(tx), { ...sale }),
    raw: (tx, statement) => managerOf(tx).execute(statement),
    nest: (tx, callback) => tx.transactional(callback),
    transact: (callback) => orm.em.fork().transactional(callback),
    close: () => orm.close(),
  });
  return { ...opened, sales };
}
