/** PostgreSQL and MySQL fixtures, with default settings and a user who only owns one database. */
import { createConnection, createPool, type RowDataPacket } from 'mysql2/promise';
import { ORMS, openPrisma8OnUrl } from '#support/orms/clients.ts';
import { asRole, customersOf, openPool } from '#support/orms/database.ts';
import type { Library } from '#support/orms/libraries.ts';
import { CREATE_SALES, MYSQL_ORMS } from '#support/orms/mysql-clients.ts';
import { startMysql } from '#support/servers/mysql.ts';
import { startPostgres } from '#support/servers/postgres.ts';
import { createHoldfast as createMysqlHoldfast } from '../../../packages/holdfast/src/database/mysql/index.ts';
import { createHoldfast as createPostgresHoldfast } from '../../../packages/holdfast/src/database/postgres/index.ts';
import type { OpenClient, Server } from './pair.ts';
import { nothing } from './scene.ts';

type Opened = Library<unknown> & { readonly options?: object };
type OpenLibrary = (url: string, poolSize: number) => Opened | Promise<Opened>;

const CREATE_COUNTERS = 'create table counters (name varchar(50) primary key, n int)';
const insertCounters = (names: readonly string[]) =>
  `insert into counters values ${names.map((name) => `('${name}', 0)`)}`;

export const POSTGRES_CLIENTS: Record<string, OpenClient> = toClients({
  ...ORMS,
  'Prisma 8 on a URL': openPrisma8OnUrl,
});

export function toClients(
  libraries: Readonly<Record<string, OpenLibrary>>,
): Record<string, OpenClient> {
  return Object.fromEntries(
    Object.entries(libraries).map(([name, open]) => [name, toClient(open)]),
  );
}

export function toClient(open: OpenLibrary): OpenClient {
  return async (url, poolSize) => {
    const orm = await open(url, poolSize);
    const isMysql = url.startsWith('mysql:');
    const raw = async (tx: unknown, text: string) => await orm.raw(tx, text);
    const cutMysql = async (tx: unknown, seat: string) => {
      await raw(tx, `do get_lock('${seat}', 0)`);
      const second = await createConnection(url);
      await second.query(`kill is_used_lock('${seat}')`).finally(() => second.end());
    };
    return {
      pool: orm.client,
      guard(given) {
        const [client, options] = [orm.client as never, { ...orm.options, ...given, poolSize }];
        return isMysql
          ? createMysqlHoldfast(client, options)
          : createPostgresHoldfast(client, options);
      },
      sell: orm.sell,
      countSales: async (tx, seat) => (await orm.find(tx, seat)).length,
      raise: (tx, name) => raw(tx, `update counters set n = n + 1 where name = '${name}'`),
      sleep: (tx) => raw(tx, isMysql ? 'do sleep(60)' : 'select pg_sleep(60)::text'),
      cut: isMysql
        ? cutMysql
        : (tx) => raw(tx, 'select pg_terminate_backend(pg_backend_pid())').catch(nothing),
      raw,
      // Prisma prepares raw statements, and MySQL cannot prepare `savepoint`.
      nest: isMysql && '$transaction' in Object(orm.client) ? orm.nest : undefined,
      transact: orm.transact,
      close: orm.close,
    };
  };
}

export async function startPostgresShop(): Promise<Server> {
  const server = await startPostgres();
  await server.psql('create role app login; alter database postgres owner to app');
  const url = asRole(server.url, 'app');
  const pool = openPool(url, { max: 2 });
  await pool.query(
    `create table sales (id serial primary key, seat text, customer text); ${CREATE_COUNTERS}`,
  );
  return {
    url,
    locks: url,
    openDriver: toClient(ORMS.pg!),
    readCustomers: (seat) => customersOf(pool, seat),
    addCounters: (names) => pool.query(insertCounters(names)),
    stop: () => pool.end().finally(() => server.stop()),
  };
}

/** Starts MariaDB, or MySQL if `HOLDFAST_TEST_MYSQL` asks for it, as it does in `prove orms`. */
export async function startMysqlShop(): Promise<Server> {
  const server = await startMysql(
    process.env.HOLDFAST_TEST_MYSQL === 'MySQL' ? 'MySQL' : 'MariaDB',
  );
  const pool = createPool({ uri: server.url, multipleStatements: true });
  await pool.query(`${CREATE_SALES}; ${CREATE_COUNTERS}`);
  const select = 'select customer from sales where seat = ? order by id';
  return {
    url: server.userUrl,
    openDriver: toClient(MYSQL_ORMS.mysql2!),
    readCustomers: async (seat) =>
      (await pool.query<RowDataPacket[]>(select, [seat]))[0].map(({ customer }) => customer),
    addCounters: (names) => pool.query(insertCounters(names)),
    stop: () => pool.end().finally(() => server.stop()),
  };
}
