/** Tests how `holdfast.follow` handles each kind of `pg` statement and connection. */
import { once } from 'node:events';
import { Readable } from 'node:stream';
import { text as readText } from 'node:stream/consumers';
import { pipeline } from 'node:stream/promises';
import pg from 'pg';
import { from as copyFrom, to as copyTo } from 'pg-copy-streams';
import QueryStream from 'pg-query-stream';
import { describe, expect, onTestFinished, test } from 'vitest';
import { connectPg, hasPooler, hasPostgres } from '#support/postgres-backend.ts';
import { startPgBouncer, startStandby } from '#support/servers/postgres.ts';
import { startProxy } from '#support/servers/proxy.ts';
import { eventually, within } from '#support/waiting.ts';
import { FAILURE, INSERT, outcomeOf, STALE, transact, useShop } from './shop.ts';

type Use = (client: pg.Client, seat: string) => Promise<unknown>;

const inTurn =
  (...texts: string[]): Use =>
  async (client, seat) => {
    for (const text of texts) await client.query(text.replace('SELL', `select sell('${seat}')`));
  };

/** Different ways to sell the seat once. */
const WRITES: Readonly<Record<string, Use>> = {
  'a named statement': (client, seat) =>
    client.query({ name: 'sell', text: INSERT, values: [seat, 'ann'] }),
  'a whole transaction in one query': inTurn(
    `/* ; */ begin; set local application_name = ';'; SELL; commit`,
  ),
  'a quoted function': (client, seat) => client.query('select public."sell" ($1)', [seat]),
  'a call among quotes and a comment': (client, seat) =>
    client.query('select 1 as "a", sell /* it */ ($1) as "(b)"', [seat]),
  'a block': inTurn('do $$ declare n int; begin SELL into n; end $$'),
  'an isolation level after begin': inTurn(
    'begin',
    'set transaction isolation level serializable',
    'SELL',
    'end',
  ),
  'a rollback to a first savepoint': inTurn(
    'begin',
    'savepoint s',
    'select 1',
    'rollback to s',
    'SELL',
    'commit',
  ),
  'a read-only transaction made writable': inTurn(
    'begin read only',
    'set transaction read write',
    'SELL',
    'commit',
  ),
  'a chained transaction': inTurn('begin', 'select 1', 'commit and chain', 'SELL', 'commit'),
  'a transaction whose queries are all queued at once': (client, seat) =>
    Promise.all(['begin', `select sell('${seat}')`, 'commit'].map((text) => client.query(text))),
  'a cursor': (client, seat) => client.query(new QueryStream('select sell($1)', [seat])).toArray(),
  COPY: (client, seat) =>
    pipeline(
      Readable.from([`${seat}\tann\n`]),
      client.query(copyFrom('copy sales (seat, customer) from stdin')),
    ),
  'the callback of a query': (client, seat) =>
    new Promise((resolve) =>
      client.query('select 1', () => resolve(client.query(INSERT, [seat, 'ann']))),
    ),
  'a listener of a stream': (client, seat) =>
    new Promise((resolve) =>
      client
        .query(new QueryStream('select 1'))
        .on('data', () => resolve(client.query(INSERT, [seat, 'ann']))),
    ),
};

const QUERIES: Readonly<Record<string, (client: pg.Client) => Promise<unknown>>> = {
  'one statement': (client) => client.query('select 1 as a -- the end'),
  'several statements': (client) => client.query('begin; select 1 as a;; select 2 as b; commit'),
  'no statement': (client) => client.query('-- nothing'),
  'no rows': (client) => client.query('delete from sales where id = $1', [-1]),
  arrays: (client) => client.query({ text: 'select $1::int', values: [1], rowMode: 'array' }),
  'an error with a position': (client) => client.query('select nothing'),
  'a syntax error': (client) => client.query('set local role none; select from from'),
  "values that aren't an array": (client) => client.query('select $1', 1 as never),
  'a value that cannot be sent': (client) => client.query('select $1::json', [{ big: 1n }]),
  'a read-only transaction': (client) => client.query('begin read only; select 1; commit'),
  'a stream': (client) => client.query(new QueryStream('select generate_series(1, 250)')).toArray(),
  'a failing stream': (client) => client.query(new QueryStream('select nothing')).toArray(),
};

describe.skipIf(!hasPostgres)('follow', () => {
  const shop = useShop();

  describe.each(hasPooler ? ['directly', 'through PgBouncer'] : ['directly'])('%s', (route) => {
    async function open() {
      const pooler =
        route === 'directly'
          ? undefined
          : await startPgBouncer(shop.server, { role: 'app', poolSize: 1 });
      onTestFinished(() => pooler?.stop());
      return { ...(await shop.open()), client: await connectPg(pooler?.url ?? shop.url) };
    }

    test.each(Object.entries(WRITES))('a stale holder cannot write with %s', async (_, write) => {
      const { holdfast, client } = await open();
      await holdfast.follow(shop.seat, () => write(client, shop.seat));
      await expect(
        shop.followReplaced(holdfast, () => write(client, shop.seat)),
      ).rejects.toMatchObject(STALE);
      await client.query('rollback');
      expect(await shop.sales()).toHaveLength(1);
      await write(client, shop.seat);
      expect(await shop.sales()).toHaveLength(2);
    });

    test('results and errors are the same as without `follow`, even for a replaced holder', async () => {
      const { holdfast, client, sell } = await open();
      for (const [name, query] of Object.entries(QUERIES)) {
        const see = () => query(client).catch(({ message, position }) => ({ message, position }));
        const expected = await see();
        expect(await holdfast.follow(shop.seat, see), name).toEqual(expected);
        const seen = Promise.withResolvers<unknown>();
        await outcomeOf(shop.followReplaced(holdfast, () => see().then(seen.resolve)));
        if (name !== 'no rows') expect(await seen.promise, name).toEqual(expected);
        await sell('innocent', client);
      }
    });
  });

  test.each<[string, Use]>([
    ['vacuum', inTurn('vacuum')],
    ['an index that is built concurrently', inTurn('create index concurrently on sales (seat)')],
    ['a query with two transactions', inTurn('begin; select 1; commit; SELL')],
    [
      'a procedure that commits',
      (client, seat) => client.query(`call sell_after_commit('${seat}')`),
    ],
    [
      'a procedure with parameters',
      (client, seat) => client.query('call sell_after_commit($1)', [seat]),
    ],
    ['a lone COPY TO', (client) => readText(client.query(copyTo('copy sales to stdout')))],
  ])('%s is rejected with a suggested fix that works', async (_, use) => {
    const { holdfast } = await shop.open();
    const client = await connectPg(shop.server.url);
    await holdfast.follow(shop.seat, async () => {
      const refusal = {
        code: 'invalid-argument',
        message: expect.stringContaining('holdfast.outside'),
      };
      await expect(use(client, shop.seat)).rejects.toMatchObject(refusal);
      expect(await shop.sales()).toEqual([]);
      await holdfast.outside(() => use(client, shop.seat));
    });
  });

  test("checking a statement's token costs no extra round trip", async () => {
    await using proxy = await startProxy(shop.server.port);
    const url = shop.url.replace(String(shop.server.port), String(proxy.port));
    const { holdfast, pool, sell } = await shop.open({}, shop.openPool({}, url));
    const count = async (): Promise<number> => {
      const before = proxy.roundTrips;
      await sell('ann');
      await pool.query(`select sell('${shop.seat}')`);
      await transact(pool, (tx) => sell('ann', tx));
      return proxy.roundTrips - before;
    };
    expect([await holdfast.follow(shop.seat, count), await count()]).toEqual([5, 5]);
  });

  test('"begin; lock table" in one query returns the same results as without follow', async () => {
    const { holdfast, pool } = await shop.open({}, shop.openPool({ max: 1 }));
    const work = async () => {
      const begun = await pool.query('begin isolation level serializable; lock sales');
      await pool.query('commit');
      const { rows } = await pool.query('show idle_in_transaction_session_timeout');
      const alone = await outcomeOf(pool.query('lock sales'));
      return [[begun].flat().map(({ command }) => command), rows, alone];
    };
    expect(await holdfast.follow(shop.seat, work)).toEqual(await work());
  });

  test('a transaction takes its snapshot after its table locks', async () => {
    const { holdfast, pool, sell } = await shop.open();
    const work = async (tx: pg.PoolClient) => {
      await tx.query('lock sales in access share mode');
      await sell('ann');
      return (await tx.query('select from sales where seat = $1', [shop.seat])).rowCount;
    };
    expect(
      await holdfast.follow(shop.seat, () =>
        transact(pool, work, 'begin isolation level repeatable read'),
      ),
    ).toBe(1);
  });

  test.each(['repeatable read', 'serializable'])(
    "at %s, an old snapshot doesn't let a replaced holder write",
    async (level) => {
      const { holdfast, pool, sell } = await shop.open();
      const late = shop.followUnaware(holdfast, (replace) => {
        // Normally, the token check takes its snapshot only microseconds before its locks.
        // Importing a snapshot makes that gap as wide as we need.
        const begin = `begin isolation level ${level}`;
        const snapshot = Promise.withResolvers<string>();
        const written = snapshot.promise.then((id) =>
          transact(pool, (tx) => sell('old', tx), `${begin}; set transaction snapshot '${id}'`),
        );
        const exportSnapshot = async (tx: pg.PoolClient) => {
          const { rows } = await tx.query('select pg_export_snapshot() as id');
          await replace();
          snapshot.resolve(rows[0].id);
          await written;
        };
        return holdfast.outside(() => transact(pool, exportSnapshot, begin));
      });
      await expect(late).rejects.toMatchObject(STALE);
      expect(await shop.sales()).toEqual([]);
    },
  );

  test('a chained transaction gets its own token check', async () => {
    const { holdfast, pool, sell } = await shop.open();
    const late = shop.followUnaware(holdfast, (replace) =>
      transact(pool, async (tx) => {
        await sell('ann', tx);
        await tx.query('commit and chain');
        await replace();
        await sell('old', tx);
      }),
    );
    await expect(late).rejects.toMatchObject(STALE);
    expect(await shop.sales()).toEqual(['ann']);
  });

  test("a transaction that began before the callback can't write during the callback", async () => {
    const { holdfast, pool, sell } = await shop.open();
    await transact(pool, async (tx) => {
      await sell('before', tx);
      await holdfast.follow(shop.seat, async () => {
        await new Promise((resolve) =>
          tx.query('select 1', () => tx.query('savepoint own', resolve)),
        );
        expect((await tx.query('select from sales where seat = $1', [shop.seat])).rowCount).toBe(1);
        await expect(tx.query(`select sell('${shop.seat}')`)).rejects.toThrow('began before');
        await tx.query('rollback to own');
        await tx.query('select 1');
      });
      await sell('after', tx);
    });
    expect(await shop.sales()).toEqual(['before', 'after']);
  });

  test("`outside` can't bypass the token check in a transaction that the callback began", async () => {
    const { holdfast, pool, sell } = await shop.open();
    const late = shop.followReplaced(holdfast, () =>
      transact(pool, (tx) => holdfast.outside(() => sell('old', tx))),
    );
    await expect(late).rejects.toMatchObject(STALE);
  });

  test("a role set by the application doesn't need privileges on the guard", async () => {
    await shop.server.psql(
      'create role customer; grant customer to app; grant insert on sales to customer',
    );
    const { holdfast, pool, sell } = await shop.open();
    const work = () => transact(pool, (tx) => sell('ann', tx), 'begin; set local role customer');
    await holdfast.follow(shop.seat, work);
    await expect(shop.followReplaced(holdfast, work)).rejects.toMatchObject(STALE);
    expect(await shop.sales()).toEqual(['ann']);
  });

  test('rejects a stale write through a second pool on the same database', async () => {
    await shop.server.psql('create database logs owner app');
    const standby = await startStandby(shop.server);
    onTestFinished(() => standby.stop());
    const { holdfast, sell } = await shop.open();
    const second = shop.openPool({}, shop.url.replace('127.0.0.1', 'localhost'));
    const logs = shop.openPool({}, shop.url.replace(/postgres$/, 'logs'));
    await holdfast.follow(shop.seat, () =>
      shop.openPool({}, standby.url).query('select from sales'),
    );
    await shop.followReplaced(holdfast, () => logs.query('create table lines ()'));
    await expect(shop.followReplaced(holdfast, () => sell('old', second))).rejects.toMatchObject(
      STALE,
    );
  });

  test('a connection that a failed callback opened can still serve other requests', async () => {
    const { holdfast, sell } = await shop.open();
    const client = new pg.Client(shop.url);
    onTestFinished(() => client.end());
    await expect(
      holdfast.follow(shop.seat, () => client.connect().then(() => Promise.reject(FAILURE))),
    ).rejects.toBe(FAILURE);
    await WRITES['the callback of a query']!(client, shop.seat);
    const onConnect = (opened: pg.ClientBase) => sell('set-up', opened);
    const pool = shop.openPool({ max: 1, onConnect });
    const first = await pool.connect();
    const innocent = sell('innocent', pool);
    await shop.followReplaced(holdfast, async () => {
      // A full pool immediately replaces a broken connection, in the async context of its last
      // user.
      await first.connection.stream.destroy();
      await once(first, 'error');
      first.release();
      await innocent;
    });
    expect(await shop.sales()).toEqual(['ann', 'set-up', 'set-up', 'innocent']);
  });

  test("the next holder terminates the old holder's slow statement", async () => {
    const { holdfast, pool, sell } = await shop.open({}, shop.openPool({ max: 1 }));
    const isAsleep = async () =>
      (await shop.server.psql(`select count(*) from pg_stat_activity where wait_event = 'PgSleep'`))
        .stdout === '1';
    let slow!: PromiseLike<string>;
    const late = shop.followUnaware(holdfast, async (replace) => {
      const client = await pool.connect();
      slow = outcomeOf(
        client.query('select sell($1), pg_sleep(60)', [shop.seat]).finally(client.release),
      );
      const innocent = holdfast.outside(() => sell('innocent'));
      await eventually(isAsleep, 'the statement');
      await Promise.all([replace(), innocent, slow]);
    });
    await expect(late).rejects.toMatchObject(STALE);
    expect(await slow).toBe('57P01');
    expect(await shop.sales()).toEqual(['innocent']);
  });

  test("the next holder doesn't wait for or kill a standalone read, such as a stream returned by the callback", async () => {
    const { holdfast } = await shop.open();
    const client = await connectPg(shop.url);
    const stream = await holdfast.follow(shop.seat, async () => {
      const rows = client.query(new QueryStream('select abs(n) from generate_series(1, 3000) n'));
      await once(rows, 'readable');
      return rows;
    });
    await holdfast.follow(shop.seat, () => {});
    expect(await within(stream.toArray(), 'the rows')).toHaveLength(3_000);
  });

  test("a write that's hidden in a view isn't mistaken for a read", async () => {
    await shop.owner.query(
      `create view hidden as select sell('${shop.seat}'); grant select on hidden to app`,
    );
    const { holdfast, pool } = await shop.open();
    await expect(shop.followReplaced(holdfast, () => pool.query('table hidden'))).rejects.toThrow(
      'inside a transaction',
    );
    await holdfast.follow(shop.seat, () => transact(pool, (tx) => tx.query('table hidden')));
    expect(await shop.sales()).toHaveLength(1);
  });

  test('handles a query with millions of escape sequences', async () => {
    const { holdfast, pool } = await shop.open();
    const text = `select length(${pg.escapeLiteral('a\\'.repeat(5e6))})`;
    expect((await holdfast.follow(shop.seat, () => pool.query(text))).rows).toEqual([
      { length: 1e7 },
    ]);
  });

  test('rejects a client in pipeline mode, but only inside the callback', async () => {
    const pipelined = shop.openPool({ pipeline: true } as pg.PoolConfig);
    await expect(shop.open({}, pipelined)).rejects.toMatchObject({ code: 'unsupported' });
    const { holdfast, sell } = await shop.open();
    await expect(holdfast.follow(shop.seat, () => sell('ann', pipelined))).rejects.toThrow(
      'pipeline mode',
    );
    await sell('innocent', pipelined);
  });
});
