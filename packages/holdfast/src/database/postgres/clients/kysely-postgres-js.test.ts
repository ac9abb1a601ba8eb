/**
 * Tests what's specific to Kysely on postgres.js. The cases that every client has to pass are in
 * `test/suites/database`.
 */
import { setTimeout as pause } from 'node:timers/promises';
import { CamelCasePlugin, Kysely, type KyselyConfig, sql } from 'kysely';
import { PostgresJSDialect, type PostgresJSDialectConfig } from 'kysely-postgres-js';
import type pg from 'pg';
import postgres3 from 'postgres';
import postgres4 from 'postgres4';
import { afterAll, beforeAll, beforeEach, describe, expect, it, onTestFinished } from 'vitest';
import { openPool } from '#support/orms/database.ts';
import { hasPostgres } from '#support/postgres-backend.ts';
import { type Postgres, startPostgres } from '#support/servers/postgres.ts';
import { createHoldfast } from '../index.ts';

interface Tables {
  seatSales: { seatNumber: number; extraData?: object };
}

interface Settings
  extends Pick<KyselyConfig, 'plugins' | 'log'>,
    Pick<PostgresJSDialectConfig, 'onReserveConnection'> {
  readonly options?: object;
}

const VERSIONS = { 3: postgres3, 4: postgres4 as unknown as typeof postgres3 };
const POOL_SIZE = 3;
let server: Postgres;
let admin: pg.Pool;

beforeAll(async () => {
  if (!hasPostgres) return;
  server = await startPostgres();
  admin = openPool(server.url);
  await admin.query('create table seat_sales (seat_number bigint, extra_data jsonb)');
});
afterAll(async () => {
  await admin?.end();
  await server?.stop();
});
beforeEach(async () => void (await admin.query('delete from seat_sales')));

const readSeats = async () =>
  (await admin.query('select seat_number::int as n from seat_sales order by 1')).rows.map(
    ({ n }) => n,
  );
const sell = (tx: Kysely<Tables>, seatNumber: number) =>
  tx.insertInto('seatSales').values({ seatNumber }).execute();

describe.skipIf(!hasPostgres).each(Object.entries(VERSIONS))(
  'Kysely on postgres.js %s',
  (_, postgres) => {
    function openDb({ options, onReserveConnection, ...config }: Settings = {}) {
      const client = postgres(server.url, { max: POOL_SIZE, onnotice() {}, ...options });
      onTestFinished(() => client.end({ timeout: 0 }));
      const dialect = new PostgresJSDialect({
        postgres: client,
        ...(onReserveConnection && { onReserveConnection }),
      });
      return new Kysely<Tables>({ dialect, plugins: [new CamelCasePlugin()], ...config });
    }

    async function openHoldfast(db: Kysely<Tables>, ttl = '10s') {
      const holdfast = await createHoldfast(db, { ttl, log() {} });
      onTestFinished(() => holdfast.close());
      return holdfast;
    }

    it("keeps the application's plugins, types, and transforms in locks, jobs, and schedules", async () => {
      const bigint = { to: 20, from: [20, 1700], serialize: String, parse: Number };
      const date = { to: 1184, from: [1082, 1114, 1184], serialize: String, parse: () => 'a date' };
      const db = openDb({ options: { types: { bigint, date }, transform: postgres.camel } });
      const holdfast = await openHoldfast(db);
      await admin.query(`insert into seat_sales values (1, '{"paid_by": "ann"}')`);
      const read = (tx: Kysely<Tables>) =>
        tx
          .withoutPlugins()
          .executeQuery(sql`select *, now() as sold_at from seat_sales`.compile(tx));
      expect((await holdfast.withLock('a', read)).rows).toEqual([
        { seatNumber: 1, extraData: { paidBy: 'ann' }, soldAt: 'a date' },
      ]);
      const job = holdfast.defineJob('echo', (payload: { seat_number: number }) => payload);
      await holdfast.withLock('a', (tx) => job.enqueue({ seat_number: 2 }, { tx }), { ttl: '10s' });
      expect(await job.enqueueAndWait({ seat_number: 2 })).toEqual({ seat_number: 2 });
      await holdfast
        .schedule('sell', '0 0 1 1 *', (tx) => sell(tx, 3))
        .triggerAndWait({ extra: true });
      expect(await readSeats()).toEqual([1, 3]);
    });

    it('accepts a subclass of Kysely, and a plugin that was added later', async () => {
      class Database extends Kysely<Tables> {
        constructor(client: postgres3.Sql) {
          super({ dialect: new PostgresJSDialect({ postgres: client }) });
        }
      }
      await using db = new Database(postgres(server.url));
      await using plain = await createHoldfast(db);
      await using camel = await createHoldfast(db.withPlugin(new CamelCasePlugin()));
      await expect(plain.withLock('a', (tx) => sell(tx, 1))).rejects.toThrow('"seatSales"');
      await camel.withLock('a', (tx) => sell(tx, 2));
      expect(await readSeats()).toEqual([2]);
    });

    it("runs `onReserveConnection` before the callback, and logs the callback's queries", async () => {
      const logged: string[] = [];
      const db: Kysely<Tables> = openDb({
        log: ({ query }) => void logged.push(query.sql),
        async onReserveConnection(connection) {
          await connection.executeQuery(sql`set app.seat = 7`.compile(db));
        },
      });
      const holdfast = await openHoldfast(db);
      logged.length = 0;
      const { rows } = await holdfast.withLock('a', (tx) => sql`show app.seat`.execute(tx));
      expect(rows).toEqual([{ 'app.seat': '7' }]);
      expect(logged).toEqual(['set app.seat = 7', 'show app.seat']);
    });

    it('streams rows inside the transaction', async () => {
      const holdfast = await openHoldfast(openDb());
      const seats = await holdfast.withLock('a', async (tx) => {
        for (const seat of [1, 2, 3]) await sell(tx, seat);
        const query = tx.selectFrom('seatSales').select('seatNumber');
        for await (const _ of query.stream(1)) break;
        return await Array.fromAsync(query.stream(2), ({ seatNumber }) => Number(seatNumber));
      });
      expect(seats).toEqual([1, 2, 3]);
    });

    it.each(['continues', 'stops'])(
      'rejects later writes if the connection is lost during a stream that %s',
      async (next) => {
        const holdfast = await openHoldfast(openDb({ options: { max: 1 } }));
        const lost = holdfast.withLock('a', async (tx, { signal }) => {
          const query = tx.selectNoFrom([
            sql`pg_backend_pid()`.as('pid'),
            sql`generate_series(1, 3)`.as('n'),
          ]);
          for await (const { pid } of query.stream(1)) {
            await admin.query('select pg_terminate_backend($1)', [pid]);
            await expect.poll(() => signal.aborted, { timeout: 20_000 }).toBe(true);
            if (next === 'stops') break;
          }
          await sell(tx, 1);
        });
        await expect(lost).rejects.toMatchObject({ code: 'unavailable', outcome: 'rejected' });
        await holdfast.withLock('a', (tx) => sell(tx, 2));
        expect(await readSeats()).toEqual([2]);
      },
    );

    it('keeps a leadership while the pool is exhausted for three TTLs', async () => {
      const ttlMs = 2_000;
      const db = openDb();
      const holdfast = await openHoldfast(db, `${ttlMs}ms`);
      const leadership = await holdfast.election('poller').campaign();
      const begin = () => db.startTransaction().execute();
      const transactions = await Promise.all(Array.from({ length: POOL_SIZE }, begin));
      const waiting = sell(db, 1);
      await pause(3 * ttlMs);
      expect(await readSeats()).toEqual([]);
      for (const tx of transactions) await tx.rollback().execute();
      await waiting;
      await holdfast.withFence(leadership, (tx) => sell(tx, 2));
      expect(await readSeats()).toEqual([1, 2]);
    });

    it('lets `db.destroy()` close a pool that only Holdfast has used', async () => {
      const client = postgres(server.url);
      onTestFinished(() => client.end());
      const db = new Kysely({ dialect: new PostgresJSDialect({ postgres: client }) });
      await (await createHoldfast(db)).close();
      await db.destroy();
      await expect(client`select 1`).rejects.toMatchObject({ code: 'CONNECTION_ENDED' });
    });

    it('asks for the instance if the dialect was given a function', async () => {
      const dialect = new PostgresJSDialect({ postgres: () => postgres(server.url) });
      await expect(createHoldfast(new Kysely({ dialect }))).rejects.toMatchObject({
        code: 'unsupported',
        message: expect.stringContaining('Pass the instance itself'),
      });
    });

    it('leaves `Object.freeze` as it was', async () => {
      const { freeze } = Object;
      await openHoldfast(openDb());
      expect(Object.freeze).toBe(freeze);
    });
  },
);
