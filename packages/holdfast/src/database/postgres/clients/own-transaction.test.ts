/**
 * Tests which drivers `fence(grant, { tx })` accepts. The stale writes that the others would allow are
 * tested in `test/suites/database/frozen-holder.slow.test.ts`.
 */
import { PrismaPg } from '@prisma/adapter-pg';
import knex from 'knex';
import { Kysely, type KyselyPlugin, PostgresDialect } from 'kysely';
import pg from 'pg';
import postgres from 'postgres';
import { Sequelize } from 'sequelize';
import { DataSource } from 'typeorm';
import { afterAll, beforeAll, describe, expect, it, onTestFinished } from 'vitest';
import { ORMS, POSTGRES_JS_ORMS } from '#support/orms/clients.ts';
import { openPool } from '#support/orms/database.ts';
import { openPrisma } from '#support/orms/libraries.ts';
import { hasPostgres } from '#support/postgres-backend.ts';
import { type Postgres, startPostgres } from '#support/servers/postgres.ts';
import type { Foreign } from '../../orms/foreign.ts';
import { createHoldfast, type Holdfast } from '../index.ts';

const UNSUPPORTED = { code: 'unsupported' };
const CLIENTS = { ...ORMS, ...POSTGRES_JS_ORMS };
/** Replaces each result with a copy, which doesn't reveal the driver. */
const COPY_RESULTS: KyselyPlugin = {
  transformQuery: ({ node }) => node,
  transformResult: async ({ result }) => ({ rows: structuredClone(result.rows) }),
};

describe.skipIf(!hasPostgres)('`fence` in your own transaction', () => {
  let server: Postgres;
  let pool: pg.Pool;
  let holdfast: Holdfast<pg.PoolClient>;
  beforeAll(async () => {
    server = await startPostgres();
    pool = openPool(server.url);
    holdfast = await createHoldfast(pool);
  });
  afterAll(async () => {
    await holdfast?.close();
    await pool?.end();
    await server?.stop();
  });

  const fence = (tx: Foreign) =>
    holdfast.locks.withLock('a', (grant) => holdfast.fence(grant, { tx }));
  const closeLater = (close: () => Promise<unknown>) =>
    onTestFinished(async () => void (await close()));

  async function open(name: string) {
    const orm = await CLIENTS[name]!(server.url, 1);
    closeLater(orm.close);
    return orm;
  }

  /** Returns a module that looks like `pg`, but sends its queries through postgres.js 3. */
  function disguiseVersion3() {
    const sql = postgres(server.url, { max: 1 });
    closeLater(() => sql.end());
    class Client extends pg.Client {
      override query(query: Foreign, ...rest: Foreign[]): Foreign {
        const values = query.values ?? rest.find(Array.isArray);
        const callback = rest.find((one) => typeof one === 'function');
        const result = sql.unsafe(query.text ?? query, values).then((rows) => {
          // Multiple statements return a list of results.
          const { command, count } = Array.isArray(rows[0]) ? (rows.at(-1) as Foreign) : rows;
          return { command, rowCount: count, rows: rows.flat() };
        });
        return callback ? result.then((value) => callback(null, value), callback) : result;
      }
    }
    class Pool extends pg.Pool {
      constructor(options: pg.PoolConfig) {
        super({ ...options, Client });
      }
    }
    return { ...pg, Client, Pool };
  }

  for (const name of Object.keys(CLIENTS))
    if (name.endsWith('postgres.js 3'))
      it(`rejects ${name}`, async () => {
        await expect((await open(name)).transact(fence)).rejects.toMatchObject(UNSUPPORTED);
      });
    else it(`accepts ${name}`, async () => void (await (await open(name)).transact(fence)));

  it.each([
    ['Kysely', 'accepted'],
    ['Kysely on postgres.js 4', 'accepted'],
    ['Kysely on postgres.js 3', 'unsupported'],
  ])('finds the driver of %s through a plugin and a savepoint', async (name, expected) => {
    const db = (await open(name)).client as Kysely<object>;
    const tx = await db.withPlugin(COPY_RESULTS).startTransaction().execute();
    const outcome = await fence(await tx.savepoint('inner').execute()).then(
      () => 'accepted',
      (error) => error.code,
    );
    await tx.rollback().execute();
    expect(outcome).toBe(expected);
  });

  it("doesn't mistake a concurrent query on postgres.js 4 for its own", async () => {
    const [old, next] = [
      await open('Kysely on postgres.js 3'),
      await open('Kysely on postgres.js 4'),
    ];
    await using a = await holdfast.locks.acquire('a');
    await using b = await holdfast.locks.acquire('b');
    const fenceBoth = (onOld: Foreign) => async (onNext: Foreign) => {
      await Promise.all([
        expect(holdfast.fence(a, { tx: onOld })).rejects.toMatchObject(UNSUPPORTED),
        holdfast.fence(b, { tx: onNext }),
      ]);
    };
    await old.transact(async (tx) => void (await next.transact(fenceBoth(tx))));
  });

  it('only checks the driver once for each instance', async () => {
    let statements = 0;
    const dialect = new PostgresDialect({ pool: openPool(server.url) });
    await using db = new Kysely({ dialect, log: () => void statements++ });
    const count = async (tx: unknown) => {
      statements = 0;
      await fence(tx);
      return statements;
    };
    const run = () => db.transaction().execute(count);
    expect([await run(), await run()]).toEqual([2, 1]);
  });

  it('rejects Knex on a driver that only looks like pg', async () => {
    const db = knex({ client: 'pg', connection: server.url });
    db.client.driver = disguiseVersion3();
    closeLater(() => db.destroy());
    await expect(db.transaction(fence)).rejects.toMatchObject(UNSUPPORTED);
  });

  it('rejects TypeORM on a driver that only looks like pg', async () => {
    const source = new DataSource({
      type: 'postgres',
      url: server.url,
      driver: disguiseVersion3(),
    });
    await source.initialize();
    closeLater(() => source.destroy());
    await expect(source.transaction(fence)).rejects.toMatchObject(UNSUPPORTED);
    const throughRunner = source.transaction((manager) => fence(manager.queryRunner));
    await expect(throughRunner).rejects.toMatchObject(UNSUPPORTED);
  });

  it('rejects Sequelize on a driver that only looks like pg', async () => {
    const db = new Sequelize(server.url, { dialectModule: disguiseVersion3(), logging: false });
    closeLater(() => db.close());
    await expect(db.transaction(fence)).rejects.toMatchObject(UNSUPPORTED);
  });

  it('rejects a third-party Prisma adapter, as does `createHoldfast`', async () => {
    const adapter = new PrismaPg({ connectionString: server.url });
    const orm = await openPrisma(Object.assign(adapter, { adapterName: 'prisma-postgres-js' }));
    closeLater(orm.close);
    await expect(orm.transact(fence)).rejects.toMatchObject(UNSUPPORTED);
    await expect(createHoldfast(orm.client)).rejects.toMatchObject(UNSUPPORTED);
  });

  it('accepts an extended Prisma client', async () => {
    const client: Foreign = (await open('Prisma')).client;
    await client.$extends({}).$transaction(fence);
  });

  it("isn't recommended for postgres.js 3 by the error for MikroORM on that driver", async () => {
    const { client } = await open('MikroORM on postgres.js 3');
    await expect(createHoldfast(client, { locks: holdfast.locks })).rejects.toThrow(
      'only if it runs on pg or postgres.js 4',
    );
  });
});
