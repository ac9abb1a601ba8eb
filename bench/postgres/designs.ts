/** Three ways to lock a name in PostgreSQL. */
import { randomUUID } from 'node:crypto';
import { setTimeout as pause } from 'node:timers/promises';
import pg from 'pg';
import { holdfast, type Locks, serveLoads } from '../support/lock-client.ts';

export const PROGRAM: string = import.meta.url;

export const LEASE_TABLE =
  'create table lease_row (name text primary key, owner text not null, expires timestamptz not null)';
const TAKE_LEASE = `insert into lease_row as l values ($1, $2, now() + '10 s') on conflict (name)
  do update set owner = $2, expires = excluded.expires where l.expires < now()`;

const DESIGNS = { holdfast, leaseRow, advisory };
export type Design = keyof typeof DESIGNS;

/** Durable, but without a token or a queue. */
async function leaseRow(connectionString: string): Promise<Locks> {
  const pool = new pg.Pool({ connectionString, max: 16 });
  const owner = randomUUID();
  return {
    async take(name) {
      while (!(await pool.query(TAKE_LEASE, [name, owner])).rowCount)
        await pause(5 + Math.random() * 10);
      return () =>
        pool.query('delete from lease_row where name = $1 and owner = $2', [name, owner]);
    },
    close: () => pool.end(),
  };
}

/** Not durable, without a token, and not for poolers. */
async function advisory(connectionString: string): Promise<Locks> {
  const pool = new pg.Pool({ connectionString, max: 16 });
  return {
    async take(name) {
      const client = await pool.connect();
      await client.query('select pg_advisory_lock(hashtext($1))', [name]);
      return () =>
        client
          .query('select pg_advisory_unlock(hashtext($1))', [name])
          .finally(() => client.release());
    },
    close: () => pool.end(),
  };
}

if (process.argv[1] === import.meta.filename) serveLoads(DESIGNS);
