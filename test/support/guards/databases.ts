/**
 * Guard suite subjects that store their data in PostgreSQL, plus a PostgreSQL adapter that
 * implements every optional method.
 */
import pg from 'pg';
import type { DatabaseAdapter } from '../../../packages/holdfast/src/database/adapter/contract.ts';
import { adapterSource } from '../../../packages/holdfast/src/database/adapter/dialect.ts';
import { Database } from '../../../packages/holdfast/src/database/database.ts';
import { buildHoldfast } from '../../../packages/holdfast/src/database/holdfast.ts';
import { createHoldfast } from '../../../packages/holdfast/src/database/postgres/index.ts';
import { rejectTransactionControl } from '../../../packages/holdfast/src/database/postgres/transaction-control.ts';
import { withConnection } from '../../../packages/holdfast/src/guard/migration/database.ts';
import { acceptBackend, takeOver } from '../../../packages/holdfast/src/guard/migration/mark.ts';
import type { Holdfast, HoldfastOptions } from '../../../packages/holdfast/src/index.ts';
import type {
  GuardFixture,
  GuardSubject,
} from '../../../packages/holdfast/src/testing/guard/subject.ts';

export interface Sql {
  query(text: string, values?: unknown[]): Promise<pg.QueryResult>;
}

export function pgAdapter(pool: pg.Pool): DatabaseAdapter<Sql> {
  const lock =
    'insert into marks values ($1) on conflict (key) do update set mark = marks.mark returning mark';
  const save = 'insert into marks values ($1, $2) on conflict (key) do update set mark = $2';
  const list = 'select * from marks where key > $1 order by key limit $2';
  return {
    name: 'pg',
    pool,
    poolSize: pool.options.max,
    async transaction(body, { ensureOpen, signal, waitMs, idleMs }) {
      const client = await pool.connect();
      const disconnect = () => void client.end();
      const lost = Promise.withResolvers<never>();
      lost.promise.catch(disconnect);
      client.on('error', lost.reject);
      signal.addEventListener('abort', disconnect);
      try {
        await client.query(
          `begin; set local lock_timeout = ${waitMs}; set local idle_in_transaction_session_timeout = ${idleMs};
          set local client_connection_check_interval = 100`,
        );
        const working = body({
          async query(text, values) {
            ensureOpen();
            rejectTransactionControl(text);
            return await client.query(text, values);
          },
        });
        await Promise.race([working, lost.promise]);
        await client.query('select 1; commit');
      } catch (error) {
        await client.query('rollback').catch(disconnect);
        throw error;
      } finally {
        signal.removeEventListener('abort', disconnect);
        client.off('error', lost.reject).release();
      }
    },
    lockMark: async (tx, key) => (await tx.query(lock, [key])).rows[0].mark,
    saveMark: (tx, key, mark) => tx.query(save, [key, mark]),
    readMark: async (tx, key) =>
      (await tx.query('select mark from marks where key = $1', [key])).rows[0]?.mark,
    keepAlive: (tx) => tx.query(''),
    rejectWrites: (tx) => tx.query('set transaction read only'),
    listMarks: async (tx, after, limit) => (await tx.query(list, [after, limit])).rows,
    deleteMark: (tx, key) => tx.query('delete from marks where key = $1', [key]),
  };
}

export async function readNote(tx: Sql, name: string): Promise<string | undefined> {
  return (await tx.query('select value from notes where name = $1', [name])).rows[0]?.value;
}

export function writeNote(tx: Sql, name: string, value: string): Promise<unknown> {
  return tx.query('insert into notes values ($1, $2) on conflict (name) do update set value = $2', [
    name,
    value,
  ]);
}

/** Opens a pool after removing all data and high-water marks from the database. */
export async function openEmptyDatabase(url: string, max = 10): Promise<pg.Pool> {
  const pool = new pg.Pool({ connectionString: url, max }).on('error', () => {});
  await pool.query(`drop schema if exists holdfast_guard, holdfast_migration cascade;
    drop table if exists marks, notes;
    create table marks (key varchar(64) primary key, mark text);
    create table notes (name text primary key, value text)`);
  return pool;
}

async function createFixture(
  url: string,
  opener: (pool: pg.Pool) => GuardFixture<Sql>['open'],
): Promise<GuardFixture<Sql>> {
  const pool = await openEmptyDatabase(url);
  return {
    open: opener(pool),
    read: readNote,
    write: writeNote,
    commit: (tx) => tx.query('commit'),
    close: () => pool.end(),
  };
}

export function guardWithoutProbe(
  adapter: DatabaseAdapter<Sql>,
  options: HoldfastOptions,
): Holdfast<Sql> {
  return buildHoldfast(new Database(adapterSource(adapter), options));
}

/**
 * A guard suite subject for a database adapter. It skips the startup probe, so that the suite
 * itself has to find any planted bug.
 */
export function adapterSubject(
  url: () => string,
  adapt: typeof pgAdapter = pgAdapter,
): GuardSubject<Sql> {
  return {
    create: () =>
      createFixture(url(), (pool) => async (options) => guardWithoutProbe(adapt(pool), options)),
  };
}

export function postgresSubject(url: () => string): GuardSubject<Sql> {
  return {
    create: () => createFixture(url(), (pool) => (options) => createHoldfast(pool, options)),
  };
}

/**
 * The callback gets a connection that passed the same token check that the proxy applies to a
 * migration tool's connections.
 */
export function migrationSubject(url: () => string): GuardSubject<Sql> {
  const open: GuardFixture<Sql>['open'] = async () => ({
    withFence: (grant, callback) =>
      withConnection({ url: url(), hasSessionProxy: false }, async (connection) => {
        const migrator = JSON.parse(`${grant}`);
        await takeOver(connection.client, migrator);
        await acceptBackend(connection, migrator);
        return await callback(connection.client);
      }),
    close: async () => {},
  });
  const ownLock = "`holdfast migrate` acquires the lock itself, and doesn't accept other grants";
  const program = 'the migration runs in another program, which the command starts and stops';
  return {
    create: () => createFixture(url(), () => open),
    lacks: {
      withLock: ownLock,
      verification: ownLock,
      lifetime: program,
      signal: program,
      names: 'a database has one high-water mark for all its migrations',
      rollback: 'the migration tool owns its transactions',
      reports: 'the command prints its rejections',
    },
  };
}
