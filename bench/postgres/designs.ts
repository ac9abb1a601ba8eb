/**
 * The PostgreSQL locking designs that `bench postgres` compares. Two are leases, and two are
 * transactions that read and write under a lock.
 */
import { randomUUID } from 'node:crypto';
import { setTimeout as pause } from 'node:timers/promises';
import pg from 'pg';
import { createHoldfast } from '../../packages/holdfast/src/database/postgres/index.ts';
import { holdfast, type Locks, runWith, serveLoads } from '../support/lock-client.ts';

export const PROGRAM: string = import.meta.url;

export const TABLES = `create table lease_row (name text primary key, owner text not null, expires timestamptz not null);
  create table counter (name text primary key, n int not null)`;
export const TAKE_LEASE = `insert into lease_row as l values ($1, $2, now() + '10 s') on conflict (name)
  do update set owner = $2, expires = excluded.expires where l.expires < now()`;
export const RELEASE_LEASE = 'delete from lease_row where name = $1 and owner = $2';

const DESIGNS = { holdfast, 'lease row': leaseRow, withLock, advisory };
export type Design = keyof typeof DESIGNS;

/** A handwritten lease. It's durable, but it doesn't have fencing tokens or a queue. */
async function leaseRow(connectionString: string): Promise<Locks> {
  const pool = new pg.Pool({ connectionString, max: 16 });
  const owner = randomUUID();
  return {
    run: runWith(async (name) => {
      while (!(await pool.query(TAKE_LEASE, [name, owner])).rowCount)
        await pause(5 + Math.random() * 10);
      return () => pool.query(RELEASE_LEASE, [name, owner]);
    }),
    close: () => pool.end(),
  };
}

async function withLock(connectionString: string): Promise<Locks> {
  const pool = new pg.Pool({ connectionString, max: 16 });
  const holdfast = await createHoldfast(pool);
  return {
    run: (name, hold) => holdfast.withLock(name, (tx) => count(tx, name, hold)),
    close: () => holdfast.close().then(() => pool.end()),
  };
}

/** A handwritten transaction that takes an advisory lock. */
async function advisory(connectionString: string): Promise<Locks> {
  const pool = new pg.Pool({ connectionString, max: 16 });
  return {
    async run(name, hold) {
      const tx = await pool.connect();
      await tx.query('begin');
      await tx.query('select pg_advisory_xact_lock(hashtext($1))', [name]);
      await count(tx, name, hold);
      await tx.query('commit');
      tx.release();
    },
    close: () => pool.end(),
  };
}

/** Increments a counter with a separate read and write, which would lose updates without a lock. */
async function count(tx: pg.PoolClient, name: string, hold: () => Promise<void>): Promise<void> {
  const { rows } = await tx.query('select n from counter where name = $1', [name]);
  await hold();
  const save = 'insert into counter values ($1, $2) on conflict (name) do update set n = $2';
  await tx.query(save, [name, (rows[0]?.n ?? 0) + 1]);
}

if (process.argv[1] === import.meta.filename) serveLoads(DESIGNS);
