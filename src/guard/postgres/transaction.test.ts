/** Transactions that the guard runs, with each driver. */
import { rmSync, writeFileSync } from 'node:fs';
import { tmpdir } from 'node:os';
import { join } from 'node:path';
import { setFlagsFromString } from 'node:v8';
import { PGlite } from '@electric-sql/pglite';
import { Kysely, PostgresDialect, sql } from 'kysely';
import pg from 'pg';
import postgres from 'postgres';
import { afterAll, beforeAll, beforeEach, describe, expect, it } from 'vitest';
import { installed } from '../../../test/servers/daemon.ts';
import { type Postgres, postgresCommands, startPostgres } from '../../../test/servers/postgres.ts';
import { ManualClock } from '../../base/clock.ts';
import { deferred } from '../../base/deferred.ts';
import { HoldfastError } from '../../model/errors.ts';
import { PostgresGuard, protectTable } from './guard.ts';
import { installSql } from './schema.ts';

const held = (lock: string, token: number) => ({ lock, token });

/** Members of a client of `pg` that are missing in its type. */
interface Wired {
  readonly connection: {
    readonly stream: { destroy(): void; pause(): void; resume(): void };
  };
}

let sharedLite: PGlite | undefined;
afterAll(() => sharedLite?.close());

/** Returns an empty database. It is the same for all tests, because its start takes seconds. */
async function openPGlite(): Promise<PGlite> {
  // Optimizing the WebAssembly of PGlite takes longer than the tests.
  setFlagsFromString('--liftoff-only');
  sharedLite ??= new PGlite();
  await sharedLite.exec('drop schema if exists holdfast_guard cascade; drop table if exists seat');
  await sharedLite.exec(`${installSql()}; create table seat (id text primary key)`);
  return sharedLite;
}

const lacking = !installed(...postgresCommands);

describe.skipIf(lacking)('a transaction of the PostgreSQL guard (Debian postgresql-15)', () => {
  let server: Postgres;
  let pool: pg.Pool;
  let guard: PostgresGuard;

  beforeAll(async () => {
    server = await startPostgres();
    pool = new pg.Pool({ connectionString: server.url, max: 8 });
    await PostgresGuard.install(pool);
    guard = await PostgresGuard.open(pool);
  });

  afterAll(async () => {
    await pool?.end();
    await server?.stop();
  });

  beforeEach(async () => {
    await pool.query('drop table if exists seat; truncate holdfast_guard.mark cascade');
    await pool.query('create table seat (id text primary key, owner text)');
  });

  it('reports a connection that fails between two queries, and the process continues', async () => {
    const work = guard.transaction(pool, held('seats', 5), async (tx) => {
      const { rows } = await tx.query('select pg_backend_pid() as pid');
      await pool.query('select pg_terminate_backend($1)', [rows[0].pid]);
      await new Promise((resolve) => setTimeout(resolve, 100));
      await tx.query('select 1');
    });
    await expect(work).rejects.toThrow();
    await pool.query('select 1');
  });

  it('admits first, commits, and rolls back after an error', async () => {
    await protectTable(pool, 'seat', 'seats');
    const sit = (
      token: number,
      id: string,
      then = async (): Promise<void> => {},
    ): Promise<number> =>
      guard.transaction(pool, held('seats', token), async (tx) => {
        const { rowCount } = await tx.query('insert into seat values ($1)', [id]);
        await then();
        return rowCount ?? 0;
      });
    expect(await sit(5, 'a')).toBe(1);
    await expect(sit(4, 'b')).rejects.toMatchObject({ code: 'stale' });
    const failing = sit(6, 'c', async () => {
      throw new Error('no');
    });
    await expect(failing).rejects.toThrow('no');
    await expect(
      guard.transaction(pool, held('tables', 9), (tx) => tx.query('delete from seat')),
    ).rejects.toMatchObject({ code: 'wrong-lock', message: expect.stringContaining("'seats'") });
    // The work ignores a failed statement. Then the database rolls back even if the client commits.
    const unseen = guard.transaction(pool, held('seats', 7), async (tx) => {
      await tx.query('select 1 / 0').catch(() => {});
    });
    await expect(unseen).rejects.toThrow('rolled the transaction back');
    expect((await pool.query('select id from seat')).rows).toEqual([{ id: 'a' }]);
    expect(await guard.mark(pool, 'seats')).toBe(5);
  });

  it('stores no statement that waits while another one fails, or that comes after the work', async () => {
    type Run = (text: string) => Promise<unknown>;
    const failing = (run: Run): Promise<unknown> =>
      Promise.all(
        ['select 1 / 0', ...[...'abc'].map((id) => `insert into seat values ('${id}')`)].map(run),
      );
    const forgetful = async (run: Run): Promise<void> => {
      const insertAll = async (): Promise<void> => {
        for (let id = 0; id < 20; id++) await run(`insert into seat values ('${id}')`);
      };
      insertAll().catch(() => {});
      throw new Error('division by zero');
    };
    const sqlClient = postgres(server.url, { max: 1 });
    const db = new Kysely<unknown>({
      dialect: new PostgresDialect({ pool: new pg.Pool({ connectionString: server.url, max: 1 }) }),
    });
    const lite = await openPGlite();
    const grant = held('r', 5);
    for (const work of [failing, forgetful]) {
      const runs = [
        () => guard.transaction(pool, grant, (tx) => work((text) => tx.query(text))),
        () =>
          guard.transaction(sqlClient, grant, (tx) => work(async (text) => await tx.unsafe(text))),
        () => guard.transaction(db, grant, (tx) => work((text) => sql.raw(text).execute(tx))),
        () =>
          guard.transaction(db, grant, (tx) =>
            work((text) => sql.raw(text).execute(tx.withoutPlugins())),
          ),
        () => guard.transaction(lite, grant, (tx) => work((text) => tx.query(text))),
      ];
      for (const run of runs) await expect(run()).rejects.toThrow('division by zero');
      expect((await sql`select id from seat`.execute(db)).rows).toEqual([]);
      expect((await lite.query('select id from seat')).rows).toEqual([]);
    }
    await Promise.all([sqlClient.end(), db.destroy()]);
  });

  it('keeps a connection of Kysely from the pool until its rollback was answered', async () => {
    const impatient = new pg.Pool({ connectionString: server.url, max: 1, query_timeout: 300 });
    const db = new Kysely<unknown>({ dialect: new PostgresDialect({ pool: impatient }) });
    const slow = guard.transaction(db, held('r', 5), async (tx) => {
      await sql`insert into seat values ('half')`.execute(tx);
      await sql`select pg_sleep(1.3)`.execute(tx).catch((cause) => {
        throw new Error('too slow', { cause });
      });
    });
    await expect(slow).rejects.toThrow('too slow');
    await pool.query('select pg_sleep(0.8)');
    await guard.transaction(db, held('r', 6), (tx) =>
      sql`insert into seat values ('next')`.execute(tx),
    );
    expect((await pool.query('select id from seat')).rows).toEqual([{ id: 'next' }]);
    await db.destroy();
  });

  it('leaves a transaction of Kysely alone that is passed instead of the database', async () => {
    const db = new Kysely<unknown>({
      dialect: new PostgresDialect({ pool: new pg.Pool({ connectionString: server.url }) }),
    });
    await db.transaction().execute(async (tx) => {
      await sql`insert into seat values ('outer')`.execute(tx);
      await expect(guard.transaction(tx, held('r', 5), async () => {})).rejects.toThrow(
        'call `admit`',
      );
    });
    expect((await pool.query('select id from seat')).rows).toEqual([{ id: 'outer' }]);
    await db.destroy();
  });

  it('refuses the statements of postgres.js after its connection was lost', async () => {
    const sqlClient = postgres(server.url, { max: 1 });
    let late!: () => Promise<unknown>;
    const lost = guard.transaction(sqlClient, held('r', 5), async (tx) => {
      late = async () => await tx`insert into seat values ('late')`;
      const [row] = await tx`select pg_backend_pid() as pid`;
      await pool.query('select pg_terminate_backend($1)', [row!.pid]);
      await new Promise(() => {});
    });
    await expect(lost).rejects.toThrow();
    await sqlClient`select 1`;
    await expect(late()).rejects.toMatchObject({ code: 'closed' });
    await sqlClient.end();
  });

  it.each(['returns', 'throws', 'throws in a savepoint'])(
    'leaves the next transaction of postgres.js alone when work whose connection was lost %s',
    async (end) => {
      const sqlClient = postgres(server.url, { max: 1, onnotice: () => {} });
      const goOn = deferred<void>();
      const loseConnection = async (tx: postgres.TransactionSql): Promise<void> => {
        const [row] = await tx`select pg_backend_pid() as pid`;
        await pool.query('select pg_terminate_backend($1)', [row!.pid]);
        await goOn.promise;
        if (end !== 'returns') throw new Error('no');
      };
      const lost = guard.transaction(sqlClient, held('r', 5), (tx) =>
        end.endsWith('savepoint') ? tx.savepoint(loseConnection) : loseConnection(tx),
      );
      await expect(lost).rejects.toThrow();
      await guard.transaction(sqlClient, held('r', 6), async (tx) => {
        await tx`insert into seat values ('next')`;
        goOn.resolve();
        await tx`select pg_sleep(0.1)`;
      });
      expect((await pool.query('select id from seat')).rows).toEqual([{ id: 'next' }]);
      await sqlClient.end();
    },
  );

  const insertTwice = async (insert: (text: string) => Promise<unknown>): Promise<void> => {
    await insert(`insert into seat values ('a')`);
    await insert(`insert into seat values ('a')`).catch(() => {});
  };
  const rolledBack = {
    code: 'invalid-argument',
    message: expect.stringContaining('rolled the transaction back'),
    outcome: 'rejected',
  };

  it('reports the rollback after a failed statement whose error the work has caught', async () => {
    const sqlClient = postgres(server.url, { max: 1 });
    const db = new Kysely<unknown>({
      dialect: new PostgresDialect({ pool: new pg.Pool({ connectionString: server.url }) }),
    });
    const runs = [
      guard.transaction(pool, held('r', 5), (tx) => insertTwice((text) => tx.query(text))),
      guard.transaction(sqlClient, held('r', 5), (tx) =>
        insertTwice(async (text) => await tx.unsafe(text)),
      ),
      guard.transaction(db, held('r', 5), (tx) => insertTwice((text) => sql.raw(text).execute(tx))),
    ];
    expect(await Promise.allSettled(runs)).toMatchObject([
      { reason: rolledBack },
      { reason: { code: '23505' } },
      { reason: rolledBack },
    ]);
    expect(await guard.mark(pool, 'r')).toBe(0);
    await Promise.all([sqlClient.end(), db.destroy()]);
  });

  it('reports that rollback with PGlite, too, but not one that the work asks for', async () => {
    const lite = await openPGlite();
    const failing = guard.transaction(lite, held('r', 5), (tx) =>
      insertTwice((text) => tx.query(text)),
    );
    await expect(failing).rejects.toMatchObject(rolledBack);
    expect(await guard.mark(lite, 'r')).toBe(0);
    await guard.transaction(lite, held('r', 5), (tx) => tx.rollback());
    // Its clock counts whole milliseconds, and some of these transactions take less than one.
    for (let i = 0; i < 200; i++) {
      await lite.transaction((tx) => guard.admit(tx, held('r', 5)));
    }
    const alone = lite.query(`select holdfast_guard.admit('r', 5)`);
    await expect(alone).rejects.toMatchObject({ code: 'HF004' });
  }, 180_000);

  it('rolls back if the grant is released before the end, for example by a forgotten await', async () => {
    let isHeld = true;
    const ensureHeld = (): void => {
      if (!isHeld) throw new HoldfastError('grant-lost', 'it was released');
    };
    const late = guard.transaction(pool, { ...held('seats', 5), ensureHeld }, async (tx) => {
      await tx.query(`insert into seat values ('late')`);
      isHeld = false;
    });
    await expect(late).rejects.toMatchObject({ code: 'grant-lost' });
    expect((await pool.query('select id from seat')).rows).toEqual([]);
  });

  it('refuses statements that begin or end a transaction, before they do harm', async () => {
    const sqlClient = postgres(server.url, { max: 1 });
    const refused = {
      code: 'invalid-argument',
      message: expect.stringContaining('Use a savepoint'),
      outcome: 'rejected',
    };
    const control = ['begin', ' START  transaction read write', 'commit;', 'end', 'abort'];
    control.push('rollback', 'rollback work', 'rollback and chain', `prepare transaction 'x'`);
    const allowed = ['savepoint s', 'rollback to s', 'Rollback Work  to savepoint s', 'release s'];
    const tryAll = async (send: (text: string) => Promise<unknown>): Promise<void> => {
      for (const text of control) await expect(send(text), text).rejects.toMatchObject(refused);
      for (const text of allowed) await send(text);
    };
    await guard.transaction(pool, held('r', 5), async (tx) => {
      await tryAll((text) => tx.query(text));
      await tryAll((text) => tx.query({ text }));
    });
    await guard.transaction(sqlClient, held('r', 5), async (tx) => {
      await tryAll(async (text) => await tx.unsafe(text));
      await expect((async () => await tx`commit`)()).rejects.toMatchObject(refused);
    });
    await sqlClient.end();
  });

  it('reports a refused statement to the callback or the query object that pg would use', async () => {
    const refused = { code: 'invalid-argument' };
    await guard.transaction(pool, held('r', 5), async (tx) => {
      const reports = await Promise.all([
        new Promise((report) => tx.query('begin', report)),
        new Promise((report) => tx.query('begin', [], report)),
        new Promise((report) => tx.query({ text: 'begin', callback: report } as pg.QueryConfig)),
        new Promise((report) => tx.query(new pg.Query('begin')).on('error', report)),
      ]);
      expect(reports).toMatchObject([refused, refused, refused, refused]);
    });
  });

  it('keeps the connection when the work tries to release or end it', async () => {
    await protectTable(pool, 'seat', 'seats');
    const single = new pg.Pool({ connectionString: server.url, max: 1 });
    const refused = { code: 'invalid-argument', outcome: 'rejected' };
    for (const method of ['release', 'end'] as const) {
      let other: Promise<unknown> | undefined;
      const run = guard.transaction(single, held('seats', 5), async (tx) => {
        other = single.query(`insert into seat values ('no grant')`);
        other.catch(() => {});
        await (tx as unknown as pg.PoolClient & pg.Client)[method]();
      });
      await expect(run, method).rejects.toMatchObject(refused);
      await expect(other, method).rejects.toMatchObject({ code: 'HF002' });
    }
    await single.end();
  });

  it('ends a transaction that waits for a nested one under the same lock', async () => {
    let inner: Promise<unknown> | undefined;
    const nest = async (): Promise<void> => {
      inner = guard.transaction(pool, held('r', 5), async () => {});
      await inner;
    };
    const outer = guard.transaction(pool, held('r', 5), nest, { idleMsMax: 300 });
    await expect(outer).rejects.toMatchObject({ code: 'deadline-exceeded' });
    await inner;
  });

  it('reports work that has ended the transaction within a longer text', async () => {
    const sqlClient = postgres(server.url, { max: 1, onnotice: () => {} });
    const db = new Kysely<unknown>({
      dialect: new PostgresDialect({ pool: new pg.Pool({ connectionString: server.url }) }),
    });
    const insert = (id: string) => `insert into seat values ('${id}')`;
    for (const [i, end] of ['commit', 'rollback', 'commit; begin', 'commit and chain'].entries()) {
      const text = `select 1; ${end}`;
      const runs = [
        guard.transaction(pool, held('pg', 5), async (tx) => {
          await tx.query(text);
          await tx.query(insert(`pg ${i}`));
        }),
        guard.transaction(sqlClient, held('postgres.js', 5), async (tx) => {
          await tx.unsafe(text);
          await tx.unsafe(insert(`postgres.js ${i}`));
        }),
        guard.transaction(db, held('kysely', 5), async (tx) => {
          await sql.raw(text).execute(tx);
          await sql.raw(insert(`kysely ${i}`)).execute(tx);
        }),
      ];
      const reason = {
        code: 'invalid-argument',
        message: expect.stringContaining('has ended the transaction'),
        outcome: 'unknown',
      };
      expect(await Promise.allSettled(runs), end).toMatchObject(runs.map(() => ({ reason })));
    }
    // Writes in a later transaction that was still open are rolled back.
    const { rows } = await pool.query(`select id from seat where id like 'pg%' order by id`);
    expect(rows).toEqual([{ id: 'pg 0' }, { id: 'pg 1' }]);
    await Promise.all([sqlClient.end(), db.destroy()]);
  });

  it('refuses a statement after the end, for example by a forgotten await', async () => {
    const own = new pg.Pool({ connectionString: server.url, max: 1 });
    const sqlClient = postgres(server.url, { max: 1 });
    const late: (() => Promise<unknown>)[] = [];
    await guard.transaction(own, held('r', 5), async (tx) => {
      const { query } = tx;
      late.push(() => tx.query(`insert into seat values ('pg')`));
      late.push(() => query(`insert into seat values ('pg, taken out')`));
    });
    await guard.transaction(sqlClient, held('r', 5), async (tx) => {
      late.push(async () => await tx`insert into seat values ('postgres.js')`);
      late.push(async () => await tx.unsafe(`insert into seat values ('postgres.js, unsafe')`));
      await tx.savepoint(async (inner) => {
        await inner`select 1`;
        late.push(async () => await inner`insert into seat values ('postgres.js, savepoint')`);
      });
    });
    const failing = guard.transaction(own, held('r', 5), async (tx) => {
      late.push(() => tx.query(`insert into seat values ('pg, failed')`));
      throw new Error('no');
    });
    await expect(failing).rejects.toThrow('no');
    const refuseAll = async (): Promise<void> => {
      for (const run of late) await expect(run()).rejects.toMatchObject({ code: 'closed' });
    };
    await guard.transaction(own, held('r', 6), refuseAll);
    await guard.transaction(sqlClient, held('r', 7), refuseAll);
    await Promise.all([own.end(), sqlClient.end()]);
    expect((await pool.query('select id from seat')).rows).toEqual([]);
  });

  it('refuses a query of postgres.js that was created before the end and sent after it', async () => {
    const sqlClient = postgres(server.url, { max: 1 });
    const file = join(tmpdir(), `holdfast-late-${process.pid}.sql`);
    writeFileSync(file, `insert into seat values ('file')`);
    try {
      const run = <T>(token: number, work: (tx: postgres.TransactionSql) => Promise<T>) =>
        guard.transaction(sqlClient, held('r', token), work);
      const made = await run(5, async (tx) => ({
        tagged: tx`insert into seat values ('tagged')`,
        unsafe: tx.unsafe(`insert into seat values ('unsafe')`),
        file: tx.file(file),
        // The query is sent in time, but the driver reads the file first.
        reading: Promise.allSettled([tx.file(file)]),
      }));
      const outcomes = await run(6, async () => {
        const [reading] = await made.reading;
        return [reading, ...(await Promise.allSettled([made.tagged, made.unsafe, made.file]))];
      });
      const refused = { status: 'rejected', reason: { code: 'closed' } };
      expect(outcomes).toMatchObject([refused, refused, refused, refused]);
      await run(7, async (tx) => await tx.file(file));
      expect((await pool.query('select id from seat')).rows).toEqual([{ id: 'file' }]);
    } finally {
      rmSync(file);
      await sqlClient.end();
    }
  });

  it('ends a transaction of postgres.js only after its savepoints', async () => {
    const sqlClient = postgres(server.url, { max: 1 });
    const forgotten = await guard.transaction(sqlClient, held('r', 5), async (tx) => ({
      savepoint: tx.savepoint(async (inner) => {
        await inner`insert into seat values ('inner')`;
        await pool.query('select pg_sleep(0.05)');
        const [row] = await inner`select pg_current_xact_id_if_assigned() is not null as within`;
        return row;
      }),
    }));
    expect(await forgotten.savepoint).toEqual({ within: true });
    await sqlClient.end();
  });

  it('sends the queries in an array that the work returns, as postgres.js does', async () => {
    const sqlClient = postgres(server.url, { max: 1 });
    const insert = (tx: postgres.TransactionSql) => [
      tx`insert into seat values ('a') returning id`,
      tx`insert into seat values ('b') returning id`,
    ];
    const results = await guard.transaction(sqlClient, held('r', 5), insert as never);
    expect(results).toEqual([[{ id: 'a' }], [{ id: 'b' }]]);
    expect((await pool.query('select id from seat')).rowCount).toBe(2);
    await sqlClient.end();
  });

  /** Admits a newer holder that does not wait for long. */
  const admitNext = async (waitMsMax: number): Promise<void> => {
    const options = `-c lock_timeout=${waitMsMax}`;
    const next = new pg.Client({ connectionString: server.url, options });
    await next.connect();
    try {
      await next.query('begin');
      await guard.admit(next, held('r', 6));
      await next.query('commit');
    } finally {
      await next.end();
    }
  };

  it('does not wait for a holder that is paused within its transaction', async () => {
    let next: Promise<void> | undefined;
    const wait = async (): Promise<void> => {
      next = admitNext(3_000);
      await next;
    };
    const paused = guard.transaction(pool, held('r', 5), wait, { idleMsMax: 400 });
    await expect(paused).rejects.toMatchObject({
      code: 'deadline-exceeded',
      message: expect.stringContaining('was idle'),
      outcome: 'rejected',
    });
    await next;
    expect(await guard.mark(pool, 'r')).toBe(6);
    const setting = await guard.transaction(pool, held('r', 7), (tx) =>
      tx.query(`select current_setting('idle_in_transaction_session_timeout') as text`),
    );
    expect(setting.rows).toEqual([{ text: '10s' }]);
    for (const [database, idleMsMax] of [
      [pool, -1],
      [pool, 2 ** 31],
      [{ transaction: async () => {} }, 50],
    ] as const) {
      const invalid = guard.transaction(database, held('r', 8), async () => {}, { idleMsMax });
      await expect(invalid).rejects.toMatchObject({ code: 'invalid-argument' });
    }
  });

  it('returns a closed connection to the pool while the work still waits for one', async () => {
    const single = new pg.Pool({ connectionString: server.url, max: 1 });
    let late: Promise<unknown> | undefined;
    const wait = async (tx: pg.PoolClient): Promise<void> => {
      const inner = guard.transaction(single, held('s', 5), async () => {});
      late = inner.then(() => tx.query(`insert into seat values ('late')`));
      await late;
    };
    const outer = guard.transaction(single, held('r', 5), wait, { idleMsMax: 50 });
    await expect(outer).rejects.toMatchObject({ code: 'deadline-exceeded', outcome: 'rejected' });
    await expect(late).rejects.toThrow('not queryable');
    expect(await guard.mark(single, 's')).toBe(5);
    await single.end();
  });

  it('does not wait for a holder that is paused while it reads a large result', async () => {
    const paused = guard.transaction(
      pool,
      held('r', 5),
      async (tx) => {
        const { stream } = (tx as unknown as Wired).connection;
        stream.pause();
        const reading = tx.query(`select repeat('x', 1000) from generate_series(1, 100000)`);
        await admitNext(20_000).finally(() => stream.resume());
        await reading;
      },
      { idleMsMax: 200 },
    );
    await expect(paused).rejects.toThrow();
    expect(await guard.mark(pool, 'r')).toBe(6);
  });

  it('does not take an answer without the token for an admission', async () => {
    const admission = guard.admit(async () => [], held('r', 5));
    await expect(admission).rejects.toMatchObject({ code: 'unavailable', outcome: 'unknown' });
  });

  it('reuses no connection on which a transaction could not begin', async () => {
    const single = new pg.Pool({ connectionString: server.url, max: 1 });
    const client = await single.connect();
    const { query } = client;
    // The first message fails after its first statement.
    client.query = ((text: string) => {
      client.query = query;
      return client.query(`${text}; select 1 / 0`);
    }) as typeof query;
    client.release();
    await expect(guard.transaction(single, held('r', 5), async () => {})).rejects.toThrow('zero');
    expect((await single.query('select 1 as one')).rows).toEqual([{ one: 1 }]);
    await single.end();
  });

  it('reports a timeout while it waits for an earlier holder', async () => {
    const earlier = guard.transaction(pool, held('r', 5), () => admitNext(50));
    await expect(earlier).rejects.toMatchObject({ code: 'deadline-exceeded', outcome: 'rejected' });
  });

  it('keeps the reason for which a statement of the work was refused', async () => {
    const admitOlder = guard.transaction(pool, held('r', 6), (tx) =>
      tx.query(`select holdfast_guard.admit('r', 2)`),
    );
    await expect(admitOlder).rejects.toMatchObject({
      code: 'stale',
      details: { token: 2, mark: 6 },
    });
  });

  it('does not wait for ever for an answer when the network is lost', async () => {
    const clock = new ManualClock();
    const timed = await PostgresGuard.open(pool, { clock });
    const own = new pg.Pool({ connectionString: server.url, max: 1 });
    const runLost = async (token: number, work: () => void, waitMs: number): Promise<unknown> => {
      let isLost = false;
      const run = timed.transaction(own, held('r', token), async (tx) => {
        (tx as unknown as Wired).connection.stream.pause();
        isLost = true;
        work();
      });
      const outcome = run.catch((error: unknown) => error);
      await expect.poll(() => isLost && clock.pending, { timeout: 10_000 }).toBe(1);
      clock.advance(waitMs);
      return await outcome;
    };
    const fail = (): void => {
      throw new Error('the lock was lost');
    };
    expect(await runLost(5, fail, 10_000)).toMatchObject({ message: 'the lock was lost' });
    const unknown = { code: 'unavailable', outcome: 'unknown' };
    expect(await runLost(6, () => {}, 60_000)).toMatchObject(unknown);
    await timed.transaction(own, held('r', 7), async () => {});
    expect(clock.pending).toBe(0);
    await own.end();
  });

  it('reports the outcome as unknown if the answer to the commit was lost', async () => {
    const own = new pg.Pool({ connectionString: server.url, max: 1 });
    own.on('connect', (client) => {
      const query = client.query.bind(client) as (...args: unknown[]) => unknown;
      const cut = (...args: unknown[]): unknown => {
        const answer = query(...args);
        if (String(args[0]).endsWith('commit'))
          (client as unknown as Wired).connection.stream.destroy();
        return answer;
      };
      Object.assign(client, { query: cut });
    });
    const lost = guard.transaction(own, held('r', 5), async () => {});
    await expect(lost).rejects.toMatchObject({ code: 'unavailable', outcome: 'unknown' });
    await own.end();
    const refused = guard.transaction(pool, held('r', 6), async (tx) => {
      await tx.query(`create temporary table once (id int unique deferrable initially deferred);
        insert into once values (1), (1)`);
    });
    await expect(refused).rejects.toMatchObject({ code: '23505' });
  });
});
