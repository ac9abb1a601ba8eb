/** Tests what the console and the CLI can see of an application that only calls `createHoldfast(pool)`. */
import { describe, expect, it, onTestFinished, vi } from 'vitest';
import { runCommand } from '#support/commands.ts';
import { temporaryDirectory } from '#support/directory.ts';
import { openPool } from '#support/orms/database.ts';
import { hasPostgres, ROUTES, startClient, usePostgres } from '#support/postgres-backend.ts';
import { grantsSql } from '../../backend/postgres/schema.ts';
import { loadProgram } from '../../cli/program.ts';
import { forgetSurvey } from '../../operator/console/overview.ts';
import { CONSOLE_HEADER, type Overview } from '../../operator/console/protocol.ts';
import type { Holdfast } from '../holdfast.ts';
import { createHoldfast, type PostgresHoldfastOptions } from './index.ts';

const nothing = () => {};
const POLL = { timeout: 10_000 };

function ask(holdfast: Holdfast<unknown>, api: string, signal?: AbortSignal): Promise<Response> {
  const handle = holdfast.console({ path: '/', authorize: () => true });
  const init = { headers: { [CONSOLE_HEADER]: '1' }, signal: signal ?? null };
  return handle(new Request(`http://localhost/?api=${api}`, init));
}

async function readOverview(holdfast: Holdfast<unknown>): Promise<Overview> {
  forgetSurvey(holdfast.stores);
  return (await (await ask(holdfast, 'overview&queues')).json()) as Overview;
}

async function listHolders(holdfast: Holdfast<unknown>) {
  const { queues = [] } = await readOverview(holdfast);
  return queues.map(({ name, holders }) => [name, holders[0]?.holder]);
}

async function runCli(url: string, ...args: string[]) {
  vi.stubEnv('DATABASE_URL', url);
  try {
    return await runCommand(await loadProgram(args), args);
  } finally {
    vi.unstubAllEnvs();
  }
}

describe.skipIf(!hasPostgres)('the default setup', () => {
  const { servers, sql } = usePostgres();
  let count = 0;

  async function createDatabase(): Promise<string> {
    await sql(`create database d${++count}`);
    return servers.direct.url.replace(/postgres$/, `d${count}`);
  }

  async function open(url: string, options: PostgresHoldfastOptions = {}) {
    const pool = openPool(url);
    const holdfast = await createHoldfast(pool, { log: nothing, ...options });
    onTestFinished(() => holdfast.close().then(() => pool.end()));
    return { pool, holdfast, me: holdfast.locks.identity.holder };
  }

  describe('rejected writes', () => {
    it('appear in the console and in `holdfast doctor`, even from a process that never took a lock', async () => {
      const url = await createDatabase();
      const [{ holdfast }, { holdfast: replica }] = [await open(url), await open(url)];
      const stale = await holdfast.locks.withLock('a', String);
      for (const guard of [holdfast, replica])
        await expect(guard.withFence(stale, nothing, { lock: 'a' })).rejects.toThrow('Stale');
      await replica.close();
      await expect.poll(async () => (await readOverview(holdfast)).rejected, POLL).toBe(2);
      expect((await runCli(url, 'doctor')).out).toMatch(/warning +rejected-write +"a" rejected/);
    });

    it('include a withLock call that lost its transaction lock during a pause', async () => {
      const url = await createDatabase();
      const { holdfast, me } = await open(url, { idleTimeout: '1s' });
      const paused = holdfast.withLock('seats/7', async (tx) => {
        Atomics.wait(new Int32Array(new SharedArrayBuffer(4)), 0, 0, 2_000);
        await tx.query('select 1');
      });
      await expect(paused).rejects.toMatchObject({ code: 'lock-lost', outcome: 'rejected' });
      await expect.poll(async () => (await readOverview(holdfast)).rejected, POLL).toBe(1);
      expect((await runCli(url, 'doctor')).out).toContain(`"seats/7" rejected ${me} because`);
    });

    it("are reported as not checked by `holdfast doctor` if the locks aren't in this database", async () => {
      const url = await createDatabase();
      const { holdfast, pool } = await open(url);
      const locks = await startClient(temporaryDirectory());
      const stale = await locks.withLock('a', String);
      await locks.withLock('a', (grant) => holdfast.withFence(grant, nothing));
      await expect(holdfast.withFence(stale, nothing, { lock: 'a' })).rejects.toThrow('Stale');
      await holdfast.close();
      const { rows } = await pool.query(`select to_regnamespace('holdfast') as schema`);
      expect(rows).toEqual([{ schema: null }]);
      expect((await runCli(url, 'doctor')).out).toMatch(/rejected-write +not checked/);
    });
  });

  describe('transaction locks', () => {
    it.each(ROUTES)('are listed with their holder until the commit (%s)', async (route) => {
      const { url } = servers[route];
      const { holdfast, me } = await open(url);
      await holdfast.withLock('seats/19', async (tx) => {
        expect(await listHolders(holdfast)).toEqual([['seats/19', me]]);
        expect((await runCli(url, 'ls')).out).toMatch(new RegExp(`seats/19 +lock +- +${me} +0`));
        expect((await runCli(url, 'lock', 'who', 'seats/19')).out).toContain(`${me} (transaction`);
        expect((await runCli(url, 'doctor')).out).toContain(`${me} has held "seats/19" for`);
        const { rows } = await tx.query(`select pg_current_xact_id_if_assigned() as written,
          current_setting('application_name') as application`);
        expect(rows).toEqual([{ written: null, application: '' }]);
      });
      expect(await listHolders(holdfast)).toEqual([]);
    });

    it('are listed correctly with non-ASCII names and a very long holder name', async () => {
      const { holdfast } = await open(await createDatabase(), { holder: `${'é'.repeat(90)}-7` });
      const names = ["a\\'\n\u001f", '座席/🪑'];
      await holdfast.withLock(names, async () => {
        const holder = expect.stringMatching(new RegExp(`^é+….*${process.pid}\\)$`));
        expect(await listHolders(holdfast)).toEqual(names.map((name) => [name, holder]));
      });
    });

    it('are listed if they were added with `{ tx }`, unless a savepoint rolled them back', async () => {
      const { holdfast, me } = await open(await createDatabase());
      const call = holdfast.withLock('a', async (tx) => {
        for (let at = 0; at < 50; at++) await holdfast.withLock('b', nothing, { tx });
        await tx.query('savepoint mine');
        await holdfast.withLock('undone', nothing, { tx });
        await tx.query('rollback to mine');
        await holdfast.withLock('c', nothing, { tx });
        expect(await listHolders(holdfast)).toEqual(['a', 'b', 'c'].map((name) => [name, me]));
      });
      await expect(call).rejects.toThrow('released the lock "undone"');
    });

    it('are listed in part, with a count of the rest, if one transaction holds 1,000 of them', async () => {
      const url = await createDatabase();
      const { holdfast, me } = await open(url);
      const names = Array.from({ length: 1_000 }, (_, at) => `n/${1_000 + at}`);
      await holdfast.withLock(names, async (tx) => {
        const { held, unlisted } = await readOverview(holdfast);
        const text = `${me} holds up to ${1_000 - held} locks that aren't listed`;
        expect(held).toBeGreaterThan(10);
        expect(unlisted).toEqual([expect.stringContaining(text)]);
        expect((await runCli(url, 'ls', 'n/1999')).said).toContain(text);
        expect((await runCli(url, 'lock', 'who', 'n/1999')).out).toContain(me);
        const labels = await tx.query(`select from pg_locks
          where pid = pg_backend_pid() and objsubid = 2 and classid <> 1215`);
        expect(labels.rowCount).toBe(33);
      });
    });

    it('never show part of a name, or anything from another namespace or schema', async () => {
      const url = await createDatabase();
      const [shop, blog] = [
        await open(url, { namespace: 'shop/' }),
        await open(url, { namespace: 'blog/' }),
      ];
      const elsewhere = await startClient(url, { backend: { schema: 'other' } });
      await blog.holdfast.withLock('a', nothing);
      await shop.holdfast.withLock(['a', '長'.repeat(100)], () =>
        shop.holdfast.withLock('長'.repeat(99), async () => {
          expect(await readOverview(shop.holdfast)).toMatchObject({
            queues: [{ name: 'shop/a' }],
            unlisted: Array(2).fill(expect.stringContaining("1 lock that isn't listed")),
          });
          expect(await readOverview(blog.holdfast)).toMatchObject({ queues: [], unlisted: [] });
          const page = await elsewhere.backend.queues({ prefix: '', limit: 10 });
          expect([page.items, page.unlisted]).toEqual([[], undefined]);
          expect((await elsewhere.inspect('shop/a')).holder?.holder).toMatch(/^a transaction \(/);
        }),
      );
    });

    it('are paged in order along with leases', async () => {
      const { holdfast } = await open(await createDatabase());
      await Promise.all([holdfast.locks.acquire('B'), holdfast.locks.acquire('c')]);
      await holdfast.withLock(['A', 'a', 'd'], async () => {
        const read = async (after?: string) => {
          const page = await holdfast.locks.backend.queues({ prefix: '', after, limit: 3 });
          return [page.items.map(({ name }) => name).join(''), page.hasMore];
        };
        expect([await read(), await read('a')]).toEqual([
          ['ABa', true],
          ['cd', false],
        ]);
      });
    });

    it('can be listed by another role, as long as it can read pg_locks', async () => {
      const url = await createDatabase();
      const { holdfast, pool, me } = await open(url);
      await holdfast.withLock('a', async () => {
        await pool.query(`create role viewer login; ${grantsSql('holdfast', 'viewer')}`);
        const list = () => runCli(url.replace('postgres@', 'viewer@'), 'ls', '--json');
        expect(JSON.parse((await list()).out)).toMatchObject([
          { name: 'a', holders: [{ holder: me }] },
        ]);
        await pool.query('revoke select on pg_locks from public');
        expect((await list()).said).toContain("viewer isn't allowed to read pg_locks");
      });
    });

    it("don't expose their names as plain text in pg_locks", async () => {
      const { holdfast } = await open(await createDatabase());
      await holdfast.withLock('x'.repeat(60), async (tx) => {
        const { rows } = await tx.query(`select objid from pg_locks
          where pid = pg_backend_pid() and objsubid = 2`);
        expect(rows.length).toBeGreaterThan(10);
        expect(new Set(rows.map(({ objid }) => objid)).size).toBe(rows.length);
      });
    });
  });

  describe('console reads', () => {
    it("use at most two of the application's connections, even if their callers hang up", async () => {
      const url = await createDatabase();
      const { holdfast, pool } = await open(url);
      const blocker = await (await open(url)).pool.connect();
      onTestFinished(() => blocker.release(true));
      await blocker.query('begin; lock table holdfast_guard.jobs');
      const countBlocked = () => sql('select count(*) from pg_locks where not granted');
      const hangUp = new AbortController();
      const abandoned = [1, 2].map(() => ask(holdfast, 'job-counts', hangUp.signal));
      await expect.poll(countBlocked, POLL).toBe('2');
      hangUp.abort();
      const reads = Array.from({ length: 101 }, () => ask(holdfast, 'jobs&state=waiting'));
      expect(await (await Promise.race(reads)).text()).toContain('resource-exhausted');
      expect([await countBlocked(), pool.totalCount - pool.idleCount]).toEqual(['2', 2]);
      await blocker.query('commit');
      await Promise.all(abandoned);
      expect((await Promise.all(reads)).filter(({ ok }) => ok)).toHaveLength(100);
    });

    it('return at most one page', async () => {
      const { holdfast } = await open(await createDatabase());
      const mail = holdfast.defineJob('mail', nothing);
      for (let at = 0; at < 51; at++) await mail.enqueue(undefined, { delay: '1h' });
      const page = await (await ask(holdfast, 'jobs&state=delayed&limit=1000')).json();
      expect(page).toMatchObject({ items: { length: 50 }, next: expect.any(String) });
    });
  });
});
