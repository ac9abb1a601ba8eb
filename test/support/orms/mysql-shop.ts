/**
 * Starts one server with a `sales` table for a test file. Setting `HOLDFAST_TEST_MYSQL` picks the
 * server product and enables every client.
 */
import { randomUUID } from 'node:crypto';
import { createPool, type Pool, type PoolOptions, type RowDataPacket } from 'mysql2/promise';
import { afterAll, beforeAll, beforeEach, onTestFinished } from 'vitest';
import { openMemoryBackend } from '../../../packages/holdfast/src/backend/memory.ts';
import { connect, type LockClient } from '../../../packages/holdfast/src/client/client.ts';
import { createHoldfast } from '../../../packages/holdfast/src/database/mysql/index.ts';
import { installed } from '../servers/daemon.ts';
import { type Mysql, startMysql } from '../servers/mysql.ts';
import { CREATE_SALES, MYSQL_ORMS } from './mysql-clients.ts';

export const product = process.env.HOLDFAST_TEST_MYSQL as 'MariaDB' | 'MySQL' | undefined;
/** The clients to test. Unless a product is set, that's one client for each driver. */
export const clients = product ? Object.keys(MYSQL_ORMS) : ['mysql2', 'Kysely', 'Prisma'];
export const lacking = !installed('mariadbd');
export let server: Mysql;
export let admin: Pool;
export let locks: LockClient;

export function useShop(): void {
  if (lacking) return;
  beforeAll(async () => {
    server = await startMysql(product);
    admin = createPool({ uri: server.url, multipleStatements: true });
    await admin.query(CREATE_SALES);
    locks = await connect(openMemoryBackend());
  }, 120_000);
  afterAll(async () => {
    await Promise.all([locks?.close(), admin?.end()]);
    await server?.stop();
  });
  beforeEach(async () => void (await admin.query('delete from sales')));
}

export async function crashServer(): Promise<void> {
  server = await server.kill().then(server.restart);
}

export async function select(text: string): Promise<RowDataPacket[]> {
  return (await admin.query<RowDataPacket[]>(text))[0];
}

export async function customers(): Promise<string[]> {
  return (await select('select customer from sales order by id')).map((row) => row.customer);
}

/**
 * Returns three successive grants for a new lock. They're serialized, so they never notice that
 * they were released, like a frozen process's grant.
 */
export async function takeGrants() {
  const lock: string = randomUUID();
  const take = () => locks.withLock(lock, String);
  return { lock, old: await take(), next: await take(), last: await take() };
}

/**
 * Creates a pool for the unprivileged user and a Holdfast instance on it, and closes both when the
 * test ends. Each query waits for `intercept` before it's sent.
 */
export async function guardPool(options: PoolOptions = {}, intercept?: (text: string) => unknown) {
  const pool = createPool({ uri: server.userUrl, ...options });
  pool.pool.on('connection', (connection) => {
    if (!intercept) return;
    connection.query = new Proxy(connection.query, {
      async apply(query, self, args) {
        await intercept(args[0].sql ?? args[0]);
        Reflect.apply(query, self, args);
      },
    });
  });
  onTestFinished(() => pool.end().catch(() => {}));
  const holdfast = await createHoldfast(pool, { locks });
  onTestFinished(() => holdfast.close({ drain: 0 }));
  return { pool, holdfast };
}
