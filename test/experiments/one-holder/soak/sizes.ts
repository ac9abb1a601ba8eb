/** Asks PostgreSQL and Redis how much they store, and how many clients they have. */
import { Redis } from 'ioredis';
import pg from 'pg';

export interface Size {
  readonly bytes: number;
  /** The number of rows in PostgreSQL, or of hash fields and sorted set members in Redis. */
  readonly entries: number;
  /** The number of client connections, not counting our own. */
  readonly connections: number;
}

export function measureBackend(url: string): Promise<Size> {
  return url.startsWith('postgres:') ? measureSchema(url, 'holdfast') : measureRedis(url);
}

/**
 * Measures a schema. Its size comes from the files on disk, so it includes indexes and dead rows.
 */
export async function measureSchema(url: string, schema: string): Promise<Size> {
  const client = await connectPostgres(url);
  const ask = async (sql: string): Promise<number> => Number((await client.query(sql)).rows[0].n);
  try {
    const { rows: tables } = await client.query<{ name: string; bytes: string }>(
      `select oid::regclass as name, pg_total_relation_size(oid) as bytes from pg_class
       where relkind = 'r' and relnamespace = $1::regnamespace`,
      [schema],
    );
    // Don't count the rows in `stripe`, which fills slowly up to a fixed 16,384 rows and would look
    // like a leak. Its bytes still count.
    const counts = tables
      .filter(({ name }) => !name.endsWith('.stripe'))
      .map(({ name }) => `(select count(*) from ${name})`);
    return {
      bytes: tables.reduce((sum, { bytes }) => sum + Number(bytes), 0),
      entries: await ask(`select ${counts.join(' + ')} as n`),
      connections: await ask(
        `select count(*) - 1 as n from pg_stat_activity where backend_type = 'client backend'`,
      ),
    };
  } finally {
    await client.end();
  }
}

export async function connectPostgres(url: string): Promise<pg.Client> {
  const client = new pg.Client(url).on('error', () => {});
  await client.connect();
  return client;
}

async function measureRedis(url: string): Promise<Size> {
  const client = new Redis(url, { retryStrategy: () => null }).on('error', () => {});
  try {
    let [bytes, entries] = [0, 0];
    for (const key of await client.keys('*')) {
      bytes += Number(await client.call('MEMORY', 'USAGE', key, 'SAMPLES', 0));
      const isHash = (await client.type(key)) === 'hash';
      entries += await (isHash ? client.hlen(key) : client.zcard(key));
    }
    const clients = Number(/connected_clients:(\d+)/.exec(await client.info('clients'))![1]);
    return { bytes, entries, connections: clients - 1 };
  } finally {
    client.disconnect();
  }
}
