/** Sets up Holdfast the same way in every process of the demo. */
import { createHoldfast } from 'holdfast/postgres';
import pg from 'pg';
import type { Settings } from './settings.ts';

/**
 * Much shorter than the default of 10 seconds, so that you don't have to wait long for a takeover.
 */
export const TTL_SECONDS = 3;

export async function connect(holder: string, { databasePort, locks }: Settings) {
  // All connections to PGlite share one session, so a larger pool wouldn't help. Only use query
  // parameters inside a transaction, because outside one, its socket server can mix up the
  // parameters of different clients.
  const pool = new pg.Pool({ host: '127.0.0.1', port: databasePort, user: 'postgres', max: 1 });
  pool.on('error', () => {}); // The panel reports it if the database dies.
  const holdfast = await createHoldfast(pool, {
    holder,
    locks,
    ttl: `${TTL_SECONDS}s`,
    retention: '1h',
    allowUnsafe: true, // PGlite runs with fsync off. Never set this in production.
    log: () => {},
  });
  return { pool, holdfast };
}

export type DatabaseClients = Awaited<ReturnType<typeof connect>>;
