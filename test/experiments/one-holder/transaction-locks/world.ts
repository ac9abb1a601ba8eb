/** Sets up the servers and processes for `prove transaction-locks`. */
import pg from 'pg';
import { type Postgres, startPgBouncer, startPostgres } from '#support/servers/postgres.ts';
import { startProxy, type TcpProxy } from '#support/servers/proxy.ts';
import type { Context } from '../../../../scripts/experiment.ts';
import type { Entry } from './audit.ts';
import { Fleet, ROUTES, type Worker } from './fleet.ts';

export interface World {
  readonly context: Context;
  readonly fleet: Fleet;
  /** Two workers per route. Adjacent workers use different routes. */
  readonly workers: readonly Worker[];
  /** Forwards connections to the current primary. */
  readonly proxy: TcpProxy;
  server: Postgres;
}

export async function openWorld(context: Context): Promise<World> {
  const server = await startPostgres();
  context.cleanup(() => server.stop());
  const proxy = await startProxy(server.port);
  context.cleanup(() => proxy.close());
  const pooler = await startPgBouncer(proxy, { poolSize: 8 });
  context.cleanup(() => pooler.stop());
  const direct = `postgres://postgres@127.0.0.1:${proxy.port}/postgres`;
  const fleet = new Fleet(context, {
    direct: [direct, direct],
    PgBouncer: [pooler.url.replace(/postgres$/, 'locks'), pooler.url],
  });
  await query({ server }, 'create table entry (name text, number int, job int)');
  await query({ server }, 'create index on entry (name, number)');
  const workers = await Promise.all([...ROUTES, ...ROUTES].map((route) => fleet.add(route)));
  return { context, fleet, workers, proxy, server };
}

export async function query<Row = Readonly<Record<string, unknown>>>(
  { server }: Pick<World, 'server'>,
  sql: string,
): Promise<Row[]> {
  const client = new pg.Client(server.url);
  await client.connect();
  try {
    return (await client.query(sql)).rows;
  } finally {
    await client.end();
  }
}

export function readEntries(world: World): Promise<Entry[]> {
  return query<Entry>(world, 'select * from entry');
}
