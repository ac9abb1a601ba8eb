/** Sets up Holdfast the same way in every process of the demo. */
import { createHoldfast } from 'holdfast/postgres';
import pg from 'pg';
import { type Addresses, TTL_SECONDS } from './settings.ts';

export async function connect(holder: string, { databasePort }: Addresses) {
  // PGlite runs one transaction at a time, so a larger pool wouldn't help. It has no logins either,
  // and the user name only tells the pooler whose connection this is.
  const pool = new pg.Pool({ host: '127.0.0.1', port: databasePort, user: holder, max: 1 });
  pool.on('error', () => {}); // The page reports it if the database dies.
  const holdfast = await createHoldfast(pool, {
    holder,
    ttl: `${TTL_SECONDS}s`,
    retention: '1h',
    allowUnsafe: true, // PGlite runs with fsync off. Never set this in production.
    log: () => {},
  });
  return { pool, holdfast };
}

export type DatabaseClients = Awaited<ReturnType<typeof connect>>;
