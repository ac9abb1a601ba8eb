/**
 * Tests that the job optimizations on PostgreSQL (group commit, cached plans, and notifications)
 * work and don't break any guarantees.
 */
import { randomUUID } from 'node:crypto';
import { once } from 'node:events';
import type { Socket } from 'node:net';
import type pg from 'pg';
import postgres from 'postgres';
import { afterAll, beforeAll, describe, expect, it, onTestFinished } from 'vitest';
import { asRole, openPool, prepareShop } from '#support/orms/database.ts';
import { installed } from '#support/servers/daemon.ts';
import {
  type Postgres,
  postgresCommands,
  startPgBouncer,
  startPostgres,
} from '#support/servers/postgres.ts';
import { eventually } from '#support/waiting.ts';
import type { Clock } from '../../base/clock.ts';
import { systemClock } from '../../base/node/system.ts';
import type { EffectCall } from '../../jobs/calls.ts';
import { hold, insert, type Statement, update } from '../../jobs/store/statements.ts';
import { TAKEN_COLUMNS } from '../../jobs/worker/endings.ts';
import { createHoldfast, type PostgresHoldfastOptions } from './index.ts';
import { isRowWrite, openingSql } from './job-routines.ts';
import { runCall } from './job-statements.ts';

const ids = (prefix: string, length = 7) => Array.from({ length }, (_, at) => `${prefix}${at}`);

/** Polls never fire with this clock, so a job only moves if something wakes its worker. */
const withoutPolls: Clock = {
  ...systemClock,
  wakeAt: (atMs, ...rest) =>
    atMs - systemClock.now() > 100 ? () => {} : systemClock.wakeAt(atMs, ...rest),
};

async function countRowsRead(client: pg.PoolClient): Promise<number> {
  const { rows } = await client.query(
    `select seq_tup_read + idx_tup_fetch as count from pg_stat_xact_user_tables where relname = 'jobs'`,
  );
  return Number(rows[0].count);
}

/** Calls `listener` right before the pool sends a query. */
function watchQueries(pool: pg.Pool, listener: (text: string, socket: Socket) => void): void {
  pool.on('acquire', (client) => {
    const { connection } = Object(client);
    connection.query = (text: string) => {
      listener(text, connection.stream);
      Object.getPrototypeOf(connection).query.call(connection, text);
    };
  });
}

describe.skipIf(!installed(...postgresCommands))('jobs on PostgreSQL', () => {
  let server: Postgres;
  let owner: pg.Pool;

  beforeAll(async () => {
    server = await startPostgres();
    owner = await prepareShop(server);
  });
  afterAll(() => owner.end().finally(() => server.stop()));

  async function open({
    url = asRole(server.url, 'app'),
    ...options
  }: PostgresHoldfastOptions & { url?: string } = {}) {
    const pool = openPool(url);
    const holdfast = await createHoldfast(pool, { log() {}, ...options });
    onTestFinished(() => holdfast.close().then(() => pool.end()));
    return { holdfast, pool };
  }

  async function openBouncer(): Promise<string> {
    const bouncer = await startPgBouncer(server, { poolMode: 'transaction' });
    onTestFinished(() => bouncer.stop());
    return bouncer.url;
  }

  async function countJobs(condition: string, what = '*'): Promise<number> {
    const { rows } = await owner.query(
      `select count(${what}) from holdfast_guard.jobs where ${condition}`,
    );
    return Number(rows[0].count);
  }

  /** Stops reading from a connection as soon as it has sent a matching statement, like a frozen process. */
  function freezeAfter(pool: pg.Pool, pattern: RegExp): () => void {
    const frozen: { resume(): void }[] = [];
    let isThawed = false;
    watchQueries(pool, (text, socket) => {
      if (!isThawed && pattern.test(text)) frozen.push(socket.pause());
    });
    const thaw = () => {
      isThawed = true;
      for (const stream of frozen) stream.resume();
    };
    onTestFinished(thaw);
    return thaw;
  }

  describe('group commit', () => {
    it('commits concurrent enqueues together, and tells each caller whether its ID was new', async () => {
      const jobs = (await open()).holdfast.defineJob('shared');
      await jobs.enqueue(undefined, { id: 'b' });
      const results = await Promise.all(
        ['a', 'b', 'c', 'a'].map((id) => jobs.enqueue(undefined, { id })),
      );
      expect(results.map(({ created }) => created)).toEqual([true, false, true, false]);
      expect(await countJobs(`name = 'shared' and id <> 'b'`, 'distinct xmin::text')).toBe(1);
    });

    it("isn't used with postgres.js, where a frozen process would keep the whole group locked", async () => {
      const sql = postgres(asRole(server.url, 'app'));
      onTestFinished(() => sql.end());
      await using holdfast = await createHoldfast(sql);
      const jobs = holdfast.defineJob('separate');
      await Promise.all(ids('', 3).map((id) => jobs.enqueue(undefined, { id })));
      expect(await countJobs(`name = 'separate'`, 'distinct xmin::text')).toBe(3);
    });

    it('calls the external API once when two callers request the same effect in one batch', async () => {
      const { holdfast } = await open();
      const seen: unknown[] = [];
      const call = async ({ idempotencyKey }: EffectCall) => {
        const { rows } = await owner.query(
          'select state from holdfast_guard.effects where key = $1',
          [idempotencyKey],
        );
        seen.push(rows);
      };
      await Promise.all(
        [...ids('twice', 3), ...ids('twice', 3)].map((id) => holdfast.effect(id, call)),
      );
      expect(seen).toEqual(Array(3).fill([{ state: 'called' }]));
    });

    it('fails only the caller whose row the database rejects', async () => {
      await owner.query(
        `alter table holdfast_guard.jobs add constraint bad check (id <> 'bad0' or id::int > 0)`,
      );
      onTestFinished(
        async () => void (await owner.query('alter table holdfast_guard.jobs drop constraint bad')),
      );
      const jobs = (await open()).holdfast.defineJob('rejected');
      const [bad, ...others] = await Promise.allSettled(
        ids('bad').map((id) => jobs.enqueue(undefined, { id })),
      );
      expect(bad).toMatchObject({ reason: { code: 'invalid-argument' } });
      expect(others).toMatchObject(
        Array(6).fill({ status: 'fulfilled', value: { created: true } }),
      );
    });

    it('holds up only the caller whose row is locked', async () => {
      const { holdfast, pool } = await open();
      const jobs = holdfast.defineJob('locked');
      const tx = await pool.connect();
      await tx.query('begin');
      await jobs.enqueue(undefined, { id: 'locked0', tx });
      const [blocked, ...others] = ids('locked').map((id) => jobs.enqueue(undefined, { id }));
      expect(await Promise.all(others)).toMatchObject(Array(6).fill({ created: true }));
      await tx.query('commit').finally(() => tx.release());
      expect((await blocked)!.created).toBe(false);
    });

    it('writes nothing for a caller that aborts before its group is sent', async () => {
      const jobs = (await open()).holdfast.defineJob('aborted');
      const abort = new AbortController();
      const [aborted, other] = [
        jobs.enqueue(undefined, { id: 'a', signal: abort.signal }),
        jobs.enqueue(undefined, { id: 'b' }),
      ];
      abort.abort();
      await expect(aborted).rejects.toMatchObject({ code: 'cancelled', outcome: 'rejected' });
      await other;
      expect(await jobs.get('a')).toBeUndefined();
    });

    it("honors one caller's short `waitTimeout`, even if the rest of its batch would wait longer", async () => {
      const { holdfast, pool } = await open();
      const jobs = holdfast.defineJob('impatient');
      const thaw = freezeAfter(pool, /impatient/);
      const patient = jobs.enqueue(undefined, { id: 'a' });
      const settled = jobs
        .enqueue(undefined, { id: 'b', waitTimeout: '200ms' })
        .catch(({ outcome }) => outcome);
      const timeout = new Promise((resolve) => setTimeout(resolve, 8_000, 'still waiting').unref());
      expect(await Promise.race([settled, timeout])).toMatch(/unknown|rejected/);
      thaw();
      await patient;
    });

    it('commits a group even if its process freezes right after sending it', async () => {
      const { holdfast, pool } = await open();
      const thaw = freezeAfter(pool, /frozen group/);
      const starts = ids('').map((id) =>
        holdfast.defineJob('frozen group').enqueue(undefined, { id }),
      );
      await eventually(async () => (await countJobs(`name = 'frozen group'`)) === 7, 'the commit');
      thaw();
      await Promise.all(starts);
    });

    it.for(['directly', 'behind PgBouncer'])(
      'stores special characters and large payloads %s',
      async (way, { skip }) => {
        skip(way !== 'directly' && !installed('pgbouncer'));
        const { holdfast } = await open(way === 'directly' ? {} : { url: await openBouncer() });
        const odd = `'$hf$ ? \\ \\u0041 "\n ü 😀 :a`;
        const payloads = [odd, `${odd}\0`, 'x'.repeat(60_000)];
        const forEach = <T>(call: (id: string, payload: string) => Promise<T>) =>
          Promise.all(payloads.map((payload, at) => call(`${way}${odd}${at}`, payload)));
        expect(await forEach((id, payload) => holdfast.effect(id, () => payload))).toEqual(
          payloads,
        );
        expect(await forEach((id) => holdfast.effect(id, () => ''))).toEqual(payloads);
        await forEach((id, payload) => holdfast.defineJob<string>(way).enqueue(payload, { id }));
        const jobs = holdfast.defineJob<string, unknown, string>(
          way,
          async (payload: string, job) => {
            await job.saveCheckpoint(payload);
            return await job.complete(() => payload);
          },
          { initialCheckpoint: '' },
        );
        expect(await forEach((id, payload) => jobs.enqueueAndWait(payload, { id }))).toEqual(
          payloads,
        );
        expect(await forEach(async (id) => (await jobs.get(id))!.checkpoint)).toEqual(payloads);
      },
    );
  });

  it('a worker that freezes while it takes jobs with large payloads leaves no row locked', async () => {
    const { holdfast, pool } = await open();
    // Together, these are larger than the socket buffers on both sides.
    const jobs = ids('', 300).map((id) => ({ id, payload: 'x'.repeat(60_000) }));
    await holdfast.defineJob<string>('large').enqueueMany(jobs);
    const thaw = freezeAfter(pool, /take jobs/);
    const lengths = new Set<number>();
    holdfast.defineJob('large', (payload: string) => void lengths.add(payload.length), {
      concurrency: 300,
    });
    const countIn = (state: string) => countJobs(`name = 'large' and state = '${state}'`);
    await eventually(async () => (await countIn('running')) === 300, 'the commit');
    thaw();
    await eventually(async () => (await countIn('completed')) === 300, 'the jobs');
    expect([...lengths]).toEqual([60_000]);
  });

  it("a worker's cached plan for taking jobs doesn't scan a table that has grown", async () => {
    await owner.query('truncate holdfast_guard.jobs; analyze holdfast_guard.jobs');
    const { holdfast, pool } = await open();
    let take = '';
    watchQueries(pool, (text) => {
      if (text.includes('take jobs')) take = text.slice(text.indexOf('select'));
    });
    await holdfast.defineJob('taken').enqueue(undefined, { id: 'first' });
    const worker = holdfast.defineJob('taken', () => {});
    await eventually(async () => (await countJobs(`state = 'completed'`)) === 1, 'the job');
    await worker.stop();
    expect(take).not.toBe('');
    const client = await owner.connect();
    onTestFinished(() => client.release(true));
    for (const _ of ids('')) await client.query(take);
    await client.query(`begin; insert into holdfast_guard.jobs (key, namespace, name, id, state, due_at, attempts)
      select gen_random_uuid(), namespace, name, n, 'waiting', due_at, 0 from holdfast_guard.jobs, generate_series(1, 5000) n`);
    const before = await countRowsRead(client);
    const { rows } = await client.query(take);
    const [taken] = JSON.parse(rows[0].result);
    expect((await countRowsRead(client)) - before).toBeLessThan(5 * taken.length);
  });

  it('the routine that claims jobs returns every column that an attempt needs', async () => {
    const { rows } = await owner.query(`select prosrc from pg_proc where proname = 'take_jobs'`);
    const returned = /returning (.*?)\)/s.exec(rows[0].prosrc)![1]!.split(/,\s*/);
    expect(returned).toEqual(expect.arrayContaining([...TAKEN_COLUMNS]));
  });

  it("plans that were cached for an empty table don't scan it once it's full", async () => {
    await owner.query('truncate holdfast_guard.jobs; analyze holdfast_guard.jobs');
    const client = await owner.connect();
    onTestFinished(() => client.release(true));
    const writeOneJob = async () => {
      const where = {
        key: randomUUID(),
        state: 'running',
        attempt_id: randomUUID(),
        commits: 0,
      } as const;
      const [added, ended] = [
        insert('jobs', [where as never]),
        update('jobs', { where, set: { state: 'completed' } }),
      ];
      const fence = [hold(where.key), update('jobs', { where, set: { commits: 0 } })];
      const run = (statement: Statement) => runCall([statement], { role: 'none' }).sql;
      expect([added, ended].every(isRowWrite)).toBe(true);
      await client.query(
        `select ${run(added)}; select ${openingSql(fence, 10_000)!}; select ${run(ended)}`,
      );
    };
    for (const _ of ids('')) await writeOneJob();
    await client.query(`begin; insert into holdfast_guard.jobs (key, state)
      select gen_random_uuid(), 'running' from generate_series(1, 5000)`);
    const before = await countRowsRead(client);
    await writeOneJob();
    expect((await countRowsRead(client)) - before).toBeLessThan(10);
  });

  describe('notifications', () => {
    /** Returns a worker that has finished its first poll and will never poll again. */
    async function openIdleWorker(
      name: string,
      handler: (job: { id: string; signal: AbortSignal }) => unknown,
      concurrency = 5,
    ) {
      const { holdfast } = await open({ clock: withoutPolls });
      await holdfast.defineJob(name).enqueue(undefined, { id: 'first' });
      const jobs = holdfast.defineJob(name, (_, job) => job.id === 'first' || handler(job), {
        concurrency,
      });
      await eventually(
        async () => (await jobs.get('first'))?.state === 'completed',
        'the first poll',
      );
      return jobs;
    }

    async function listen(): Promise<string[]> {
      const client = await owner.connect();
      onTestFinished(() => client.release(true));
      const messages: string[] = [];
      await client
        .on('notification', ({ payload }) => messages.push(payload!))
        .query('listen holdfast_jobs');
      return messages;
    }

    it.for([
      ['a plain job', {}],
      ['a job with an ordering key', { orderingKey: 'k' }],
      ['a job with a short delay', { delay: '50ms' }],
    ] as const)(
      'wake a worker for %s, and wake the waiting caller when the result is ready',
      async ([name, options]) => {
        await openIdleWorker(name, ({ id }) => id);
        const jobs = (await open({ clock: withoutPolls })).holdfast.defineJob(name);
        for (const id of ids('', 3))
          expect(await jobs.enqueueAndWait(undefined, { id, ...options })).toBe(id);
      },
    );

    it('abort a job that another process has cancelled', async () => {
      const started = Promise.withResolvers<AbortSignal>();
      const jobs = await openIdleWorker('cancelled', ({ signal }) => {
        started.resolve(signal);
        return once(signal, 'abort');
      });
      await jobs.enqueue(undefined, { id: 'a' });
      const signal = await started.promise;
      await (await open()).holdfast.jobs.cancel('cancelled', 'a');
      await eventually(() => signal.aborted, 'the abort');
      expect(signal.reason).toMatchObject({ code: 'cancelled' });
    });

    it('wake another worker when the enqueuing process has no free slot', async () => {
      const [busy, ran] = [Promise.withResolvers<void>(), Promise.withResolvers<void>()];
      const local = await openIdleWorker('overflow', () => busy.promise, 1);
      await local.enqueue(undefined, { id: 'slow' });
      await eventually(async () => (await local.get('slow'))?.state === 'running', 'the slow job');
      const { holdfast } = await open({ clock: withoutPolls });
      await holdfast.defineJob('overflow').enqueue(undefined, { id: 'probe' });
      await holdfast
        .defineJob('overflow', (_, { id }) => id === 'next' && ran.resolve())
        .enqueueAndWait(undefined, { id: 'probe' });
      await local.enqueue(undefined, { id: 'next' });
      await ran.promise.finally(busy.resolve);
    });

    it('are sent after the transaction that enqueues the job, never inside it', async () => {
      const ran: string[] = [];
      await openIdleWorker('in a transaction', ({ id }) => ran.push(id));
      const { holdfast, pool } = await open();
      const messages = await listen();
      const jobs = holdfast.defineJob('in a transaction');
      const tx = await pool.connect();
      await tx.query('begin');
      await jobs.enqueue(undefined, { id: 'own', tx });
      // A transaction's notifications arrive in order, so any from the enqueue would precede this one.
      await tx.query(`notify holdfast_jobs, 'end'; commit`).finally(() => tx.release());
      await eventually(() => ran.includes('own'), 'the job');
      expect(messages[0]).toBe('end');
      await holdfast.withIdempotencyKey('in a transaction', (tx) =>
        jobs.enqueue(undefined, { id: 'ours', tx }),
      );
      await eventually(() => ran.includes('ours'), "the job from Holdfast's transaction");
    });

    it('are coalesced, and are still sent if the process closes right away', async () => {
      const messages = await listen();
      const { holdfast } = await open();
      await Promise.all(
        ids('', 60).map((id) => holdfast.defineJob('burst').enqueue(undefined, { id })),
      );
      await holdfast.defineJob('last').enqueue(undefined, { id: 'a' });
      await holdfast.close();
      await eventually(() => messages.some((one) => one.includes('last')), 'the last notification');
      expect(messages.length).toBeLessThan(10);
    });

    it('are ignored if they are malformed', async () => {
      await openIdleWorker('malformed', ({ id }) => id);
      for (const message of [
        '',
        'null',
        '{}',
        '["", 1, "result"]',
        '["", "malformed", "__proto__"]',
      ])
        await owner.query(`select pg_notify('holdfast_jobs', $1)`, [message]);
      expect(
        await (await open({ clock: withoutPolls })).holdfast
          .defineJob('malformed')
          .enqueueAndWait(undefined, { id: 'a' }),
      ).toBe('a');
    });

    it('resume after the listening connection is lost', async () => {
      const url = `${asRole(server.url, 'app')}?application_name=listener`;
      // A shorter TTL just means that the lease, whose connection listens, is renewed sooner.
      const { holdfast, pool } = await open({ url, ttl: '3s' });
      let listens = 0;
      const { query } = Object(pool).Client.prototype;
      Object(pool).Client.prototype.query = function (text: unknown, ...rest: unknown[]) {
        if (text === 'listen holdfast_jobs') listens++;
        return query.call(this, text, ...rest);
      };
      onTestFinished(() => void Object.assign(Object(pool).Client.prototype, { query }));
      holdfast.defineJob('reconnected', () => {});
      await eventually(() => listens === 1, 'the first connection');
      await server.psql(
        `select pg_terminate_backend(pid) from pg_stat_activity where application_name = 'listener'`,
      );
      await eventually(() => listens >= 2, 'the second connection');
    });

    it.skipIf(!installed('pgbouncer'))(
      'are replaced by polling behind PgBouncer, and leave no server connection listening',
      async () => {
        const url = await openBouncer();
        const [worker, web] = [await open({ url }), await open({ url })];
        worker.holdfast.defineJob('pooled', (_, { id }) => id);
        for (const id of ids('', 2))
          expect(await web.holdfast.defineJob('pooled').enqueueAndWait(undefined, { id })).toBe(id);
        const channels = ids('', 8).map(() =>
          web.pool.query('select pg_listening_channels() from pg_sleep(0.2)'),
        );
        expect((await Promise.all(channels)).flatMap(({ rows }) => rows)).toEqual([]);
      },
    );
  });
});
