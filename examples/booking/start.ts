// Starts three replicas on this machine. In production, your platform does this.
import { fork } from 'node:child_process';
import { randomBytes } from 'node:crypto';
import { once } from 'node:events';
import pg from 'pg';
import { startTemporaryPostgres } from './postgres.ts';
import { CREATE_TABLES } from './schema.ts';

if (process.env.DATABASE_URL) console.log('PostgreSQL: the database in DATABASE_URL');
const DATABASE_URL = process.env.DATABASE_URL || startTemporaryPostgres();
const ADMIN_PASSWORD = process.env.ADMIN_PASSWORD || randomBytes(9).toString('base64url');
if (!process.env.ADMIN_PASSWORD) console.log(`Console: user admin, password ${ADMIN_PASSWORD}`);

const pool = new pg.Pool({ connectionString: DATABASE_URL });
await pool.query(CREATE_TABLES);
await pool.end();

const replicas = (process.env.PORTS ?? '3001,3002,3003').split(',').map((PORT, i) => {
  const env = { ...process.env, DATABASE_URL, ADMIN_PASSWORD, PORT, REPLICA: `replica-${i + 1}` };
  return fork(new URL('./server.ts', import.meta.url), { env });
});

function stop(): void {
  for (const replica of replicas) replica.kill();
}
process.on('SIGINT', stop).on('SIGTERM', stop).on('SIGHUP', stop);
const exits = await Promise.all(replicas.map((replica) => once(replica, 'exit')));
process.exitCode = exits.some(([code]) => code) ? 1 : 0;
