/**
 * A database for the `holdfast.follow` tests, with default settings and an application role that
 * isn't a superuser.
 */

import { execFileSync } from 'node:child_process';
import { randomUUID } from 'node:crypto';
import { createRequire } from 'node:module';
import { join } from 'node:path';
import type pg from 'pg';
import { afterAll, beforeAll, beforeEach, onTestFinished } from 'vitest';
import { asRole, customersOf, openPool, prepareShop } from '#support/orms/database.ts';
import { type Postgres, startPostgres } from '#support/servers/postgres.ts';
import {
  createHoldfast,
  type Holdfast,
  type PostgresHoldfastOptions,
} from '../../../packages/holdfast/src/database/postgres/index.ts';
import { type CanFollow, followQueries } from '../../../packages/holdfast/src/follow/index.ts';
import { connect, type LockClient } from '../../../packages/holdfast/src/index.ts';
import { SOURCE_FLAGS } from '../../../scripts/source.mjs';

export type Guard = Holdfast<unknown>;
export const FAILURE = new Error('the work has failed');
export const STALE = { code: 'stale-token', outcome: 'unknown' };
export const INSERT = 'insert into sales (seat, customer) values ($1, $2)';

export class Shop {
  server!: Postgres;
  owner!: pg.Pool;
  url!: string;
  locks!: LockClient;
  /** A guard without the `follow` option, which stands in for another process. */
  other!: Guard;
  /** The name of both the lock and the seat. It's different for each test. */
  seat!: string;
  warnings: { message: string; stack?: unknown }[] = [];

  openPool(settings: pg.PoolConfig = {}, url = this.url): pg.Pool {
    const pool = openPool(url, { max: 4, ...settings });
    onTestFinished(() => pool.end());
    return pool;
  }

  openPoolOf(copy: typeof pg): pg.Pool {
    const pool = new copy.Pool({ connectionString: this.url });
    onTestFinished(() => pool.end());
    return pool;
  }

  async open(
    { follow = followQueries(), ...options }: PostgresHoldfastOptions = {},
    pool = this.openPool(),
  ) {
    const holdfast = await createHoldfast(pool, { locks: this.locks, ...options, follow });
    onTestFinished(() => holdfast.close());
    const sell = (customer: string, through: pg.Pool | pg.ClientBase = pool) =>
      through.query(INSERT, [this.seat, customer]);
    return { holdfast, pool, sell };
  }

  async openWithoutFollow(pool = this.openPool()) {
    const holdfast = await createHoldfast(pool, { locks: this.locks });
    onTestFinished(() => holdfast.close());
    return holdfast;
  }

  sales(): Promise<string[]> {
    return customersOf(this.owner, this.seat);
  }

  /**
   * Follows a serialized grant. Like a paused process, the callback never finds out about
   * `replace`, so only the database can reject its writes.
   */
  async followUnaware<T>(
    db: CanFollow,
    work: (replace: () => Promise<void>) => PromiseLike<T>,
  ): Promise<T> {
    const { seat: lock, other } = this;
    const grant = await this.locks.acquire(lock);
    const replace = async (): Promise<void> => {
      await grant.release();
      await other.outside(() => other.withLock(lock, (tx) => (tx as pg.Client).query('select')));
    };
    try {
      return await db.follow({ grant: String(grant) }, () => work(replace), { lock });
    } finally {
      await grant.release();
    }
  }

  /** Runs a callback whose holder is replaced before its first statement. */
  followReplaced<T>(db: CanFollow, work: () => PromiseLike<T>): Promise<T> {
    return this.followUnaware(db, (replace) => replace().then(work));
  }
}

export function useShop(locks: 'a directory' | 'the same database' = 'a directory'): Shop {
  const shop = new Shop();
  let otherPool: pg.Pool;
  beforeAll(async () => {
    shop.server = await startPostgres();
    shop.url = asRole(shop.server.url, 'app');
    const sql = ['packages/holdfast/src/cli/main.ts', 'sql', '--owner', 'migrator', '--app', 'app'];
    const migration = String(execFileSync(process.execPath, [...SOURCE_FLAGS, ...sql]));
    shop.owner = await prepareShop(shop.server, migration);
    await shop.owner.query(`
      create function sell(seat text) returns int language sql as $$ insert into sales (seat, customer) values (seat, 'function') returning 1 $$;
      create procedure sell_after_commit(seat text) language plpgsql as $$ begin commit; perform sell(seat); end $$`);
    shop.locks = await connect(
      locks === 'a directory' ? join(shop.server.directory, 'locks') : shop.url,
      {
        log: (level, message, { stack }) =>
          level === 'warn' && shop.warnings.push({ message, stack }),
      },
    );
    otherPool = openPool(shop.url);
    shop.other = (await createHoldfast(otherPool, { locks: shop.locks })) as Guard;
  });
  beforeEach(() => {
    shop.seat = randomUUID();
    shop.warnings = [];
  });
  afterAll(async () => {
    await shop.other?.close();
    await shop.locks?.close();
    await Promise.all([otherPool?.end(), shop.owner?.end()]);
    await shop.server?.stop();
  });
  return shop;
}

/** Runs a transaction the way the `pg` documentation recommends. */
export async function transact<T>(
  pool: pg.Pool,
  work: (tx: pg.PoolClient) => Promise<T>,
  begin = 'begin',
): Promise<T> {
  const tx = await pool.connect();
  try {
    await tx.query(begin);
    const result = await work(tx);
    await tx.query('commit');
    return result;
  } catch (error) {
    await tx.query('rollback').catch(() => {});
    throw error;
  } finally {
    tx.release();
  }
}

/** Loads a fresh copy of `pg`, as `jest.resetModules` or a second installation would. */
export function loadCopyOfPg(): typeof pg {
  const require = createRequire(import.meta.url);
  const loaded = { ...require.cache };
  for (const path of Object.keys(loaded))
    if (/node_modules.pg(-pool)?[/\\]/.test(path)) delete require.cache[path];
  const copy = require('pg');
  Object.assign(require.cache, loaded);
  return copy;
}

/** Returns `ok`, or the code of the error. */
export function outcomeOf(call: PromiseLike<unknown>): PromiseLike<string> {
  return call.then(
    () => 'ok',
    (error) => error.code ?? error.message,
  );
}
