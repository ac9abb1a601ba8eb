/**
 * Tests how jobs handle PostgreSQL's roles, isolation levels, poolers, and planner. The other job
 * tests are in test/suites/jobs.
 */

import { execFile } from 'node:child_process';
import { promisify } from 'node:util';
import { setFlagsFromString } from 'node:v8';
import { runInNewContext } from 'node:vm';
import type pg from 'pg';
import { Sequelize, type Transaction } from 'sequelize';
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
import { SOURCE_FLAGS } from '../../../../../scripts/source.mjs';
import { COLUMNS } from '../../jobs/store/schema.ts';
import { createHoldfast, type PostgresHoldfastOptions } from './index.ts';

setFlagsFromString('--expose-gc');
const collectGarbage = runInNewContext('gc');
const IDS = Array.from({ length: 20 }, (_, at) => `${at}`);

describe.skipIf(!installed(...postgresCommands))('jobs on PostgreSQL', () => {
  let server: Postgres;
  let owner: pg.Pool;

  beforeAll(async () => {
    server = await startPostgres();
    owner = await prepareShop(server);
    await server.psql('create role tenant; grant tenant to app');
  });
  afterAll(() => owner.end().finally(() => server.stop()));

  async function open({
    url = asRole(server.url, 'app'),
    settings = {},
    ...options
  }: PostgresHoldfastOptions & { url?: string; settings?: pg.PoolConfig } = {}) {
    const pool = openPool(url, settings);
    const holdfast = await createHoldfast(pool, { log() {}, ...options });
    onTestFinished(() => holdfast.close().then(() => pool.end()));
    return { holdfast, pool };
  }

  /** Enqueues a job, and resolves once its commit is hanging. */
  async function hangInCommit(name: string, url?: string) {
    const { holdfast } = await open(url ? { url } : {});
    const entered = Promise.withResolvers<void>();
    await holdfast
      .defineJob(
        name,
        (_, job) => job.saveCheckpoint(1, () => new Promise(() => entered.resolve())),
        { initialCheckpoint: 0 },
      )
      .enqueue(undefined, { id: 'a' });
    await entered.promise;
    return holdfast;
  }

  it('the tables have the columns that the statements use', async () => {
    for (const [table, columns] of Object.entries(COLUMNS)) {
      const { fields } = await owner.query(`select * from holdfast_guard.${table} limit 0`);
      expect(fields.map(({ name }) => name)).toEqual(Object.keys(columns));
    }
  });

  it('a worker respects its concurrency limit, even if the planner expects only one row', async () => {
    const { holdfast } = await open();
    await holdfast.defineJob('planned').enqueue(undefined, { id: 'first' });
    await owner.query('analyze holdfast_guard.jobs');
    await holdfast.defineJob('planned').enqueueMany(IDS.map((id) => ({ id })));
    let begun = 0;
    holdfast.defineJob('planned', () => new Promise(() => begun++), { concurrency: 2 });
    await eventually(() => begun >= 2, 'the attempts');
    // Handlers start one at a time, so only the rows show how many jobs the worker took.
    expect((await holdfast.jobs.list({ name: 'planned', state: 'running' })).items).toHaveLength(2);
  });

  it('a worker keeps renewing its lease while its pool is full of blocked enqueues', async () => {
    // The default TTL would only make the test longer.
    const { holdfast, pool } = await open({ ttl: '4s', settings: { max: 1 } });
    const mails = holdfast.defineJob('mail');
    const startOften = async () => {
      const tx = await pool.connect();
      await tx.query('begin');
      await mails.enqueue(undefined, { id: 'a', tx });
      const duplicates = IDS.map(() => mails.enqueue(undefined, { id: 'a' }));
      await tx.query('select pg_sleep(6); commit').finally(() => tx.release());
      await Promise.all(duplicates);
    };
    const jobs = holdfast.defineJob(
      'crowded',
      (_, job) => job.attempt === 1 && startOften().then(() => 'kept'),
    );
    expect(await jobs.enqueueAndWait(undefined, { id: 'a' })).toBe('kept');
  });

  it('a callback can switch to an unprivileged role, and keeps that role after enqueuing a job', async () => {
    const { holdfast } = await open();
    const work = async (tx: pg.PoolClient) => {
      await tx.query('set local role tenant');
      await holdfast.defineJob('of a tenant').enqueue(undefined, { id: 'a', tx });
      return (await tx.query('select current_user')).rows[0].current_user;
    };
    expect(await holdfast.withIdempotencyKey('role', work)).toBe('tenant');
    expect(await holdfast.effect('role', () => {}, { payload: null, store: work })).toBe('tenant');
    expect(
      await holdfast
        .defineJob('role', (_, job) => job.complete(work))
        .enqueueAndWait(undefined, { id: 'a' }),
    ).toBe('tenant');
  });

  it.each(['repeatable\\ read', 'serializable'])(
    'at %s, concurrent calls and jobs succeed even though they write the same rows',
    async (level) => {
      const options = {
        settings: { options: `-c default_transaction_isolation=${level}` },
        retryTransaction: false,
      };
      const guards = [await open(options), await open(options), await open(options)];
      const sell = (tx: pg.PoolClient) =>
        tx
          .query(`insert into sales (seat, customer) select $1, '' from pg_sleep(0.2)`, [level])
          .then(() => 1);
      expect(
        await Promise.all(guards.map(({ holdfast }) => holdfast.withIdempotencyKey(level, sell))),
      ).toEqual([1, 1, 1]);
      const add = (tx: pg.PoolClient) =>
        tx
          .query(`update sales set customer = customer || 'x' where seat = $1`, [level])
          .then(() => 1);
      const jobs = guards[0]!.holdfast.defineJob(level, (_, job) => job.complete(add), {
        retries: 0,
      });
      await Promise.all(IDS.map((id) => jobs.enqueueAndWait(undefined, { id })));
      expect(
        (await owner.query('select length(customer) from sales where seat = $1', [level])).rows,
      ).toEqual([{ length: IDS.length }]);
    },
  );

  it('an effect saves its response even if the database is briefly read-only after the API call', async () => {
    const { holdfast, pool } = await open({ settings: { max: 1 } });
    const call = () => pool.query('set default_transaction_read_only = on').then(() => 'paid');
    expect(
      await holdfast.effect('read-only', call, { payload: null, store: (_, response) => response }),
    ).toBe('paid');
  });

  it("enqueue survives a database that's briefly read-only", async () => {
    const { holdfast, pool } = await open({ settings: { max: 1 } });
    await pool.query('set default_transaction_read_only = on');
    expect((await holdfast.defineJob('read-only').enqueue(undefined, { id: 'a' })).created).toBe(
      true,
    );
  });

  it('commits are durable even if the connection has turned off synchronous commit', async () => {
    const { holdfast } = await open({ settings: { options: '-c synchronous_commit=off' } });
    await owner.query(
      `alter table holdfast_guard.effects add check (current_setting('synchronous_commit') = 'on')`,
    );
    const store = async (tx: pg.PoolClient) =>
      (await tx.query('show synchronous_commit')).rows[0].synchronous_commit;
    expect(
      await holdfast.effect('durable', () => {}, { payload: null, store, waitTimeout: '10s' }),
    ).toBe('on');
  });

  it.skipIf(!installed('pgbouncer'))(
    '`cancel` terminates a hung commit behind PgBouncer',
    async () => {
      const bouncer = await startPgBouncer(server, { poolMode: 'transaction' });
      onTestFinished(() => bouncer.stop());
      const holdfast = await hangInCommit('pooled', bouncer.url);
      await holdfast.jobs.cancel('pooled', 'a');
      expect(await holdfast.jobs.get('pooled', 'a')).toMatchObject({
        state: 'cancelled',
        commits: 0,
      });
    },
  );

  it("`cancel` explains the problem if its role can't terminate a worker's hung commit", async () => {
    await hangInCommit('foreign');
    const { holdfast } = await open({ url: asRole(server.url, 'migrator') });
    await expect(holdfast.jobs.cancel('foreign', 'a', { waitTimeout: '5s' })).rejects.toThrow(
      'Connect as the same user',
    );
  });

  it("a worker logs advice if its role isn't allowed to terminate a dead worker's hung commit", async () => {
    await hangInCommit('lost');
    const logs: string[] = [];
    const { holdfast } = await open({
      url: asRole(server.url, 'migrator'),
      log: (_, text) => logs.push(text),
    });
    holdfast.defineJob('lost', () => {});
    const expireAndReadLogs = async () => {
      await owner.query('delete from holdfast_guard.workers');
      return logs.join();
    };
    await expect.poll(expireAndReadLogs, { timeout: 20_000 }).toContain('Connect as the same user');
  });

  it("a failing `afterCommit` hook doesn't make a job redo work that it has committed", async () => {
    const sequelize = new Sequelize(server.url, { logging: false });
    const holdfast = await createHoldfast(sequelize, { log() {} });
    onTestFinished(() => holdfast.close().then(() => sequelize.close()));
    let runs = 0;
    const work = (tx: Transaction) => {
      tx.afterCommit(() => Promise.reject(new Error('the cache is down')));
      return ++runs;
    };
    const jobs = holdfast.defineJob(
      'hooks',
      async (_, job) => {
        for (const page of [1, 2]) await job.saveCheckpoint(page, work).catch(() => {});
        return await job.complete(work);
      },
      { initialCheckpoint: 0 },
    );
    expect(await jobs.enqueueAndWait(undefined, { id: 'a' })).toBe(3);
    expect(await jobs.get('a')).toMatchObject({ attempts: 1, commits: 3 });
  });

  it('a caller that stops waiting for a job leaves nothing in memory', async () => {
    const { holdfast } = await open();
    const jobs = holdfast.defineJob('unworked');
    const giveUp = async (): Promise<WeakRef<object>> => {
      const abort = new AbortController();
      const run = jobs.enqueueAndWait(undefined, { id: 'a', signal: abort.signal }).catch(() => {});
      await eventually(async () => (await jobs.get('a')) !== undefined, 'the start');
      abort.abort(new Error('the client has hung up'));
      await run;
      return new WeakRef(abort.signal.reason);
    };
    const reason = await giveUp();
    await eventually(() => collectGarbage() ?? !reason.deref(), 'the release of the reason');
  });

  it('a transaction that has ended leaves nothing in memory, and no listener on its connection', async () => {
    const { holdfast, pool } = await open({ settings: { max: 1 } });
    const used: WeakRef<object>[] = [];
    for (const id of IDS)
      await holdfast.withIdempotencyKey(`memory/${id}`, (tx) => void used.push(new WeakRef(tx)));
    const client = await pool.connect();
    const listeners = client.listenerCount('error') + client.listenerCount('notice');
    client.release();
    expect(listeners).toBeLessThan(IDS.length);
    await eventually(() => collectGarbage() ?? !used[1]!.deref(), 'the release of the transaction');
  });

  it('the default `holdfast.locks` supports primitives that store data, such as counters', async () => {
    const { holdfast } = await open();
    expect(() => holdfast.locks.counter('a')).not.toThrow();
  });

  it("enqueue rejects a pool that's passed instead of a transaction", async () => {
    const { holdfast, pool } = await open();
    await expect(
      holdfast.defineJob('pool').enqueue(undefined, { id: 'a', tx: pool as never }),
    ).rejects.toMatchObject({ code: 'invalid-argument' });
  });

  it('a script exits by itself after running a job with `enqueueAndWait`', async () => {
    const script = `import pg from 'pg'; import { createHoldfast } from 'holdfast/postgres';
      const holdfast = await createHoldfast(new pg.Pool({ connectionString: '${server.url}', allowExitOnIdle: true }));
      console.log(await holdfast.defineJob('script', (_, job) => job.complete(() => 'done'), { worker: false }).enqueueAndWait());`;
    const args = [...SOURCE_FLAGS, '--input-type=module', '--eval', script];
    expect((await promisify(execFile)(process.execPath, args, { timeout: 40_000 })).stdout).toBe(
      'done\n',
    );
    expect(
      (await owner.query(`select from pg_namespace where nspname = 'holdfast'`)).rowCount,
    ).toBe(0);
  });
});
