/** MySQL clients for the guard tests, with the same operations as the PostgreSQL clients. */
import { PrismaMariaDb } from '@prisma/adapter-mariadb';
import { eq } from 'drizzle-orm';
import { mysqlTable, text } from 'drizzle-orm/mysql-core';
import { drizzle } from 'drizzle-orm/mysql2';
import { MysqlDialect } from 'kysely';
import { createPool, type RowDataPacket } from 'mysql2/promise';
import type {
  MysqlClient,
  MysqlTransaction,
} from '../../../packages/holdfast/src/database/mysql/index.ts';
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

export type MysqlOrm = Library<MysqlClient>;

function orm<C extends MysqlClient>(
  client: C,
  operations: Operations<MysqlTransaction<C>>,
): MysqlOrm {
  return { client, ...operations };
}

export const CREATE_SALES =
  'create table sales (id int auto_increment primary key, seat varchar(200), customer text)';
const sales = mysqlTable('sales', { seat: text(), customer: text() });

export const MYSQL_ORMS: Readonly<
  Record<string, (url: string, poolSize: number) => MysqlOrm | Promise<MysqlOrm>>
> = {
  mysql2(uri, connectionLimit) {
    const pool = createPool({ uri, connectionLimit, multipleStatements: true });
    return orm(pool, {
      find: async (tx, seat) =>
        (await tx.query<RowDataPacket[]>('select * from sales where seat = ?', [seat]))[0],
      sell: (tx, { seat, customer }) =>
        tx.execute('insert into sales (seat, customer) values (?, ?)', [seat, customer]),
      raw: (tx, statement) => tx.query(statement),
      async transact(callback) {
        const tx = await pool.getConnection();
        await tx.beginTransaction();
        await callback(tx)
          .then(() => tx.commit())
          .finally(() => tx.destroy());
      },
      close: () => pool.end(),
    });
  },
  Drizzle(uri, connectionLimit) {
    const db = drizzle(createPool({ uri, connectionLimit }));
    return orm(db, {
      find: (tx, seat) => tx.select().from(sales).where(eq(sales.seat, seat)),
      sell: (tx, sale) => tx.insert(sales).values(sale),
      raw: (tx, statement) => tx.execute(statement),
      nest: (tx, callback) => tx.transaction(callback),
      transact: (callback) => db.transaction(callback),
      close: () => db.$client.end(),
    });
  },
  Kysely: (uri, connectionLimit) =>
    openKysely(new MysqlDialect({ pool: createPool({ uri, connectionLimit }).pool as never })),
  Knex: openKnex,
  Prisma(url, connectionLimit) {
    const { hostname: host, port, username: user, pathname } = new URL(url);
    return openPrisma(
      new PrismaMariaDb({
        host,
        port: Number(port),
        user,
        database: pathname.slice(1),
        connectionLimit,
      }),
    );
  },
  TypeORM: openTypeorm,
  Sequelize: openSequelize,
  MikroORM: openMikroOrm,
};
