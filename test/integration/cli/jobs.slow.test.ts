/**
 * Tests how operators inspect and repair jobs and effects through the CLI, the console's handler,
 * and metrics.
 */

import { readdirSync } from 'node:fs';
import { join } from 'node:path';
import pg from 'pg';
import { Registry } from 'prom-client';
import { describe, expect, onTestFinished, test, vi } from 'vitest';
import { failed, runCommand } from '#support/commands.ts';
import { temporaryDirectory } from '#support/directory.ts';
import { listLockSchedules, runOnce } from '#support/schedules.ts';
import { freePort, installed } from '#support/servers/daemon.ts';
import { startMysql } from '#support/servers/mysql.ts';
import { postgresCommands } from '#support/servers/postgres.ts';
import { STORES, type StoreName } from '#support/stores/index.ts';
import { loadSqlite, sqliteNotes } from '#support/stores/sqlite.ts';
import { EXIT } from '../../../packages/holdfast/src/cli/exit-codes.ts';
import { loadProgram } from '../../../packages/holdfast/src/cli/program.ts';
import type { Holdfast } from '../../../packages/holdfast/src/database/holdfast.ts';
import type { HoldfastOptions } from '../../../packages/holdfast/src/database/options.ts';
import type { Handler } from '../../../packages/holdfast/src/http/index.ts';
import { connect } from '../../../packages/holdfast/src/index.ts';
import { findingMetrics } from '../../../packages/holdfast/src/integrations/metrics.ts';
import type {
  JobCounts,
  JobReport,
  ReportPage,
} from '../../../packages/holdfast/src/model/jobs.ts';
import {
  CONSOLE_HEADER,
  type Overview,
} from '../../../packages/holdfast/src/operator/console/protocol.ts';
import type { FindingKind } from '../../../packages/holdfast/src/operator/diagnosis/findings.ts';

type Guard = Holdfast<unknown>;

vi.setConfig({ testTimeout: 300_000 });

const NEEDS = {
  postgres: postgresCommands,
  mysql: ['mariadbd'],
  sqlite: [],
  mongodb: ['mongod'],
};
const SECRET = 'tok_secret';
const CHECKPOINT = 987_654_321_987;
const DATA = new RegExp(`${SECRET}|${CHECKPOINT}`);
const CUSTOMERS = ['ada', 'bob', 'cy', 'di'];
const RARELY = '0 2 29 2 *';
const LONG_AGO = `'2020-01-01'`;
const MOUNT = { path: '/', authorize: () => true };
const POST = { method: 'POST' };
// With the default retries and timeout, jobs would only take longer to fail or end up in doubt.
const NO_RETRIES = { retries: 0 };
const SOON_IN_DOUBT = { timeout: '3s' };
const HOSTILE = '\u001b[2J\u009b1m\u202e\r';
const CONTROLS = /(?!\n)[\p{Cc}\u202e]/u;
const poll = <T>(read: () => T) => expect.poll(read, { timeout: 60_000, interval: 200 });
const fail = (): Promise<never> => Promise.reject(new Error(`no paper${HOSTILE}`));

/**
 * Starts MariaDB directly, because the shared store helper would install MySQL, which takes
 * minutes.
 */
async function startMariaDb(): Promise<string> {
  const server = await startMysql();
  onTestFinished(() => server.stop());
  return server.url;
}

async function openNodeSqlite(path: string) {
  const connect = await loadSqlite('node:sqlite');
  return sqliteNotes(() => connect(path));
}

/** Starts a database whose guards have no lock backend unless a test provides one. */
async function startDatabase(name: StoreName) {
  const store = await STORES[name]();
  const cleanup = (end: () => unknown): void => onTestFinished(async () => void (await end()));
  const address =
    name === 'mysql'
      ? await startMariaDb()
      : (await store.start({ cleanup, scratch: temporaryDirectory() })).address;
  const url = name === 'sqlite' ? `sqlite:${address}` : address;
  const run = (line: string, input?: string) => holdfast(`${line} --database ${url}`, input);
  const openHoldfast = async (options: HoldfastOptions = {}) => {
    // The CLI uses node:sqlite, and here it shares a process with the application. Two copies of
    // SQLite in one process release each other's file locks, so the application uses node:sqlite too.
    const notes = name === 'sqlite' ? await openNodeSqlite(address) : await store.open(address);
    cleanup(() => notes.close());
    const holdfast = (await notes.guard({ log: () => {}, ...options })) as Guard;
    cleanup(() => holdfast.close());
    return holdfast;
  };
  /**
   * Checks that doctor, the console, and the metrics report exactly these findings. Returns
   * doctor's output.
   */
  const expectFindings = async (
    holdfast: Guard,
    kinds: readonly FindingKind[],
  ): Promise<string> => {
    const { code, out } = await run('doctor');
    expect(out.match(/(?<=^fault +)\S+/gm) ?? []).toEqual(kinds);
    expect(code).toBe(kinds.length > 0 ? EXIT.unavailable : 0);
    await poll(async () => {
      const { troubles, gaps }: Overview = JSON.parse(
        (await ask(holdfast.console(MOUNT), 'overview')).text,
      );
      return [...troubles.flatMap(({ first }) => first.map(({ kind }) => kind)), ...gaps];
    }).toEqual(kinds);
    await poll(
      async () => (await scrape(holdfast)).match(/(?<=kind=")[\w-]+"} [1-9]\d*/g) ?? [],
    ).toEqual(kinds.map((kind) => `${kind}"} 1`));
    return out;
  };
  return { url, run, openHoldfast, expectFindings };
}

async function holdfast(line: string, input?: string) {
  const args = line.split(' ');
  return await runCommand(await loadProgram(args), args, input);
}

/** Runs the first command in an output that contains `words`, exactly as it was printed. */
function follow(out: string, words: string, input?: string) {
  const line = out.match(/(?<=^ +holdfast ).*/gm)?.find((one) => one.includes(words));
  expect(line, out).toBeDefined();
  return holdfast(line!.replaceAll("'", ''), input);
}

async function ask(handler: Handler, query: string, init: RequestInit = {}) {
  const response = await handler(
    new Request(`http://localhost/?api=${query}`, { headers: { [CONSOLE_HEADER]: '1' }, ...init }),
  );
  return { status: response.status, text: await response.text() };
}

function scrape(...guards: Guard[]): Promise<string> {
  const registry = new Registry();
  findingMetrics(registry, ...guards);
  return registry.metrics();
}

async function query(connectionString: string, sql: string): Promise<unknown[]> {
  const pool = new pg.Pool({ connectionString });
  return (await pool.query(sql).finally(() => pool.end())).rows;
}

function setEnv(name: string, value: string): void {
  const before = process.env[name];
  vi.stubEnv(name, value);
  onTestFinished(() => void vi.stubEnv(name, before));
}

/** Waits until a job type's unfinished jobs match `counts`. */
function reach(holdfast: Guard, name: string, counts: JobCounts): Promise<void> {
  return poll(
    async () => (await holdfast.jobs.overview()).names.find((one) => one.name === name)?.counts,
  ).toEqual(counts);
}

/**
 * Runs a billing job with mixed results. It bills ada normally. The provider charges bob, but its
 * response is lost. The invoices for cy and di can't be stored until `fix` is called.
 */
async function failBilling(holdfast: Guard) {
  const charges: string[] = [];
  let isBroken = true;
  const invoices = holdfast.defineJob(
    'invoice',
    async (payload: string, job) => {
      if (!job.checkpoint) await job.saveCheckpoint(CHECKPOINT);
      return await job.effect(
        `charge/${job.id}`,
        () => (charges.push(job.id) && job.id === 'bob' ? fail() : SECRET),
        {
          payload,
          store(_, response) {
            if (isBroken && job.id >= 'cy')
              throw new Error(`no paper${HOSTILE}\nparams: ${response}`);
            return response;
          },
        },
      );
    },
    { ...NO_RETRIES, initialCheckpoint: 0 },
  );
  const dues = CUSTOMERS.map((id) => ({ id, payload: SECRET }));
  await holdfast
    .schedule('billing', RARELY, (tx) => invoices.enqueueMany(dues, { tx }))
    .triggerAndWait({ extra: true });
  await reach(holdfast, 'invoice', { failed: 2, 'in-doubt': 1 });
  const fix = (): void => {
    isBroken = false;
  };
  return { charges, fix };
}

test.for(Object.keys(STORES) as StoreName[])(
  'the printed commands repair a billing run on %s, without a backend',
  async (name, { skip }) => {
    skip(!installed(...NEEDS[name]), `needs ${NEEDS[name].join(', ')}`);
    const { run, openHoldfast, expectFindings } = await startDatabase(name);
    // If any of these commands created the tables, the next one would find them and succeed.
    for (const line of ['doctor', 'cron ls', 'console', 'jobs', 'effects']) {
      const { code, out, said } = await run(line);
      expect([code, out + said]).toEqual([
        EXIT.unavailable,
        expect.stringContaining('No guard has used'),
      ]);
    }
    const holdfast = await openHoldfast();
    const { charges, fix } = await failBilling(holdfast);
    const doctor = await expectFindings(holdfast, ['effect-in-doubt', 'failed-job']);
    for (const [line, expected] of [
      ['doctor', /2 "invoice" jobs have failed.*"billing".*no paper/],
      ['jobs', /invoice +bob +in-doubt .*waiting for the effect "charge.bob"/],
      ['effects', /charge.bob +in-doubt[\s\S]*ask the provider.*in case the key was never sent/],
      ['cron ls', /billing .*2 failed, 1 in-doubt/],
      ['cron history billing', /completed .*2 failed, 1 in-doubt/],
    ] as const) {
      const [{ out }, { out: json }] = [await run(line), await run(`${line} --json`)];
      expect(out).toMatch(expected);
      expect(out).toContain('read from');
      expect(out + json).not.toMatch(CONTROLS);
      expect(out + JSON.stringify(JSON.parse(json))).not.toMatch(DATA);
    }
    expect((await run('jobs show invoice cy')).out).toMatch(
      new RegExp(`payload +"${SECRET}"\ncheckpoint +${CHECKPOINT}.*params: `, 's'),
    );
    expect(
      (await follow((await run('cron history billing')).out, 'jobs --run')).out.match(/^invoice/gm),
    ).toHaveLength(4);

    const abandoned = await follow((await follow(doctor, 'effects show')).out, 'abandon');
    const cancelled = await run('jobs cancel invoice cy');
    expect((await run('jobs cancel invoice --failed')).out).toMatch(/1 failed job.*To undo/);
    await reach(holdfast, 'invoice', {});
    // The provider has charged two customers whose jobs are now cancelled.
    await expectFindings(holdfast, ['unfinished-effect']);
    const reopened = await follow(abandoned.out, 'reopen');
    await follow(cancelled.out, 'retry');
    await run('jobs retry invoice di');
    await reach(holdfast, 'invoice', { failed: 2, 'in-doubt': 1 });

    fix();
    await follow(doctor, 'jobs retry invoice --failed');
    await reach(holdfast, 'invoice', { 'in-doubt': 1 });
    expect(await follow(reopened.out, 'response', '')).toEqual(
      failed(EXIT.usage, 'on standard input'),
    );
    const notJson = await follow(reopened.out, 'response', SECRET);
    expect([notJson.code, notJson.said.includes(SECRET)]).toEqual([EXIT.usage, false]);
    await follow(reopened.out, 'response', '"found"');
    await reach(holdfast, 'invoice', {});
    await expectFindings(holdfast, []);
    expect(await run('cron run billing')).toEqual(failed(EXIT.unavailable, '--extra'));
    expect(await holdfast.jobs.get('invoice', 'bob')).toMatchObject({
      state: 'completed',
      result: 'found',
    });
    expect(charges.sort()).toEqual(CUSTOMERS);
  },
);

describe.skipIf(!installed(...postgresCommands))('on PostgreSQL', () => {
  async function start() {
    const database = await startDatabase('postgres');
    return { ...database, holdfast: await database.openHoldfast() };
  }

  test('with only DATABASE_URL set, diagnostics read that database without creating a backend', async () => {
    const { url, holdfast: db } = await start();
    const home = temporaryDirectory();
    setEnv('XDG_STATE_HOME', home);
    for (const line of ['doctor', 'lock who seats', 'ls', 'cron ls', 'console'])
      expect((await holdfast(line)).code).toBe(EXIT.unavailable);
    setEnv('DATABASE_URL', url);
    await failBilling(db);
    expect(await holdfast('doctor')).toMatchObject({
      code: EXIT.unavailable,
      out: expect.stringMatching(/read from PostgreSQL.*failed-job/s),
    });
    expect((await holdfast(`cron ls --url ${url}`)).out).toContain('billing');
    for (const read of [
      'overview',
      'schedules',
      'runs&name=billing',
      'queue&name=a',
      'holders&name=a',
    ])
      await ask(db.console(MOUNT), read);
    await scrape(db);
    expect(readdirSync(home)).toEqual([]);
    await (await connect(join(home, 'holdfast'))).close();
    expect((await holdfast('doctor')).out).not.toContain(home);
    expect(await holdfast('lock who seats')).toEqual(
      failed(EXIT.unavailable, "isn't set up as a lock backend"),
    );
    expect(await query(url, `select from pg_namespace where nspname = 'holdfast'`)).toEqual([]);

    await db.locks.acquire('seats');
    expect((await holdfast('lock who seats')).out).toContain('holds');
    expect(await holdfast('lock who other')).toEqual(failed(EXIT.free, 'is free in postgres'));
    await poll(async () => (await ask(db.console(MOUNT), 'overview')).text).toContain('"held":1');
    setEnv('DATABASE_URL', 'sqlite:shop.db');
    expect(await holdfast('lock who seats')).toEqual(failed(EXIT.unavailable, '--url'));
  });

  test('`cron run` resumes a failed run instead of starting a new one', async () => {
    const { holdfast, run, expectFindings } = await start();
    const admin = holdfast.console({ ...MOUNT, allowActions: true });
    const runs: string[] = [];
    const billing = holdfast.schedule(
      'billing',
      RARELY,
      (_, { id }) => runs.push(id) < 3 && fail(),
      NO_RETRIES,
    );
    await expect(billing.triggerAndWait({ extra: true })).rejects.toThrow();
    expect(await expectFindings(holdfast, ['failed-job'])).toContain('the "billing" run');
    expect((await run('cron ls')).out).toContain('latest: failed');
    await run('cron run billing');
    await reach(holdfast, 'billing', { failed: 1 });
    await ask(admin, 'run&name=billing', POST);
    await reach(holdfast, 'billing', {});
    await expectFindings(holdfast, []);
    expect((await run('cron history billing')).out).toMatch(/^\S+ +completed .*3 attempts\n\n/);
    expect(await scrape(holdfast)).toContain(
      'last_success_timestamp_seconds{schedule="billing",store="database"}',
    );
    expect((await ask(admin, 'run&name=billing&extra=false', POST)).status).toBe(409);
    expect(new Set(runs).size).toBe(1);
    await run('cron run billing --extra');
    await poll(() => new Set(runs).size).toBe(2);
  });

  test("doctor doesn't suggest retrying a failed run if a later run has succeeded", async () => {
    const { url, holdfast, expectFindings } = await start();
    let isBroken = true;
    const sync = holdfast.schedule('sync', RARELY, () => isBroken && fail(), NO_RETRIES);
    await expect(sync.triggerAndWait({ extra: true })).rejects.toThrow();
    expect(await expectFindings(holdfast, ['failed-job'])).toContain('jobs retry sync --failed');
    const { id } = (await holdfast.jobs.list()).items[0]!;
    await holdfast.jobs.cancel('sync', id);
    isBroken = false;
    await sync.triggerAndWait({ extra: true });
    await query(url, `update holdfast_guard.jobs set state = 'failed' where id = '${id}'`);
    expect(await expectFindings(holdfast, ['failed-job'])).not.toContain('jobs retry');
  });

  test('a failed atMostOnce job can be retried only by ID, with --force', async () => {
    const { holdfast, run } = await start();
    const work = vi.fn(fail);
    await expect(
      holdfast
        .defineJob('mail', work, { cron: RARELY, atMostOnce: true })
        .triggerAndWait({ extra: true }),
    ).rejects.toThrow();
    const { id } = (await holdfast.jobs.list()).items[0]!;
    expect((await run('jobs retry mail --failed')).out).toMatch(/Retrying 0 .*atMostOnce/);
    expect(await run('jobs retry mail --failed --force')).toEqual(
      failed(EXIT.usage, 'a single job'),
    );
    expect(await run('cron run mail')).toEqual(
      failed(EXIT.unavailable, `retry the "mail" job "${id}"`),
    );
    expect(await run(`jobs retry mail ${id}`)).toEqual(failed(EXIT.unavailable, '--force'));
    expect(
      (
        await ask(
          holdfast.console({ ...MOUNT, allowActions: true }),
          `retry-job&name=mail&id=${id}&force=false`,
          POST,
        )
      ).status,
    ).toBe(409);
    await run(`jobs retry mail ${id} --force`);
    await poll(() => work.mock.calls.length).toBe(2);
  });

  test('resolving an effect fails if a response has arrived since the command was printed', async () => {
    const { holdfast, run, expectFindings } = await start();
    const response = Promise.withResolvers<string>();
    for (const id of ['pay', 'mail'])
      await expect(
        holdfast.effect(id, () => response.promise, {
          payload: null,
          store: (_, saved) => saved,
          ...SOON_IN_DOUBT,
        }),
      ).rejects.toThrow();
    await poll(async () => (await run('effects')).out).toContain('2 effects may or may not');
    const { out } = await run('effects');
    expect(out).toMatch(
      new RegExp(`:${process.pid}\\)? may only be paused.*make sure that process has exited`),
    );
    expect(out).not.toMatch(/resolve pay (reopen|acknowledge)/);
    expect(await run('effects resolve pay abandon')).toEqual(failed(EXIT.usage, '--version'));
    await follow(out, 'mail abandon');
    response.resolve(SECRET);
    await poll(async () => (await holdfast.effects.list()).items.map(({ state }) => state)).toEqual(
      ['responded', 'late-response'],
    );
    expect(await follow(out, 'pay abandon')).toEqual(failed(EXIT.unavailable, 'has changed'));
    expect(await holdfast.effect('pay', fail, { payload: null })).toBe(SECRET);
    await expectFindings(holdfast, ['late-response']);
    await follow((await run('effects')).out, 'acknowledge');
    await expectFindings(holdfast, []);
    expect((await run('effects show mail')).out).toContain(SECRET);
  });

  test("doctor doesn't flag a replica that's waiting for a job, or a late response that matches the saved one", async () => {
    const { holdfast, openHoldfast, expectFindings } = await start();
    const [late, end] = [Promise.withResolvers<string>(), Promise.withResolvers<void>()];
    const call = vi.fn(async () => 'paid').mockReturnValueOnce(late.promise);
    await poll(() => holdfast.effect('pay', call, { idempotentFor: '1h', ...SOON_IN_DOUBT })).toBe(
      'paid',
    );
    late.resolve('paid');
    const log = vi.fn();
    const standby = await openHoldfast({ log: (level) => level === 'warn' && log() });
    const runs = [holdfast, standby].map((one) =>
      one.defineJob('import', () => end.promise).enqueueAndWait(undefined, { id: 'a' }),
    );
    await reach(holdfast, 'import', { running: 1 });
    // This database has no lock backend, so there are no lock waits to report.
    expect(await expectFindings(holdfast, [])).toContain("doesn't store locks");
    end.resolve();
    await Promise.all(runs);
    expect(log).not.toHaveBeenCalled();
  });

  test('a stalled job, a job type without a worker, and an overdue schedule each need manual intervention', async () => {
    const { url, holdfast, run, openHoldfast, expectFindings } = await start();
    const gone = await openHoldfast();
    await gone.schedule('billing', RARELY, () => {}).triggerAndWait({ extra: true });
    await gone.close();
    await run('cron run billing --extra');
    await holdfast.defineJob('mail').enqueue(undefined, { id: 'a' });
    await holdfast
      .defineJob('import', (_, { attempt }) => attempt === 1 && Promise.withResolvers().promise)
      .enqueue(undefined, { id: 'a' });
    await reach(holdfast, 'import', { running: 1 });
    await query(
      url,
      `update holdfast_guard.jobs set due_at = ${LONG_AGO}, stalls_at = ${LONG_AGO}`,
    );
    await query(url, `update holdfast_guard.schedules set next_at = ${LONG_AGO}`);
    await follow(
      await expectFindings(holdfast, ['stalled-job', 'no-worker', 'overdue-schedule']),
      'jobs restart',
    );
    await run('cron rm billing');
    expect(
      await holdfast.defineJob('mail', () => 'sent').enqueueAndWait(undefined, { id: 'a' }),
    ).toBe('sent');
    await reach(holdfast, 'import', {});
    await expectFindings(holdfast, []);
  });

  test('doctor reports an ordering key that an in-doubt job blocks, and its commands unblock it', async () => {
    const { holdfast, run, expectFindings } = await start();
    const sync = holdfast.defineJob('sync', (payload: string, job) =>
      job.effect(job.id, () => (job.id === 'a' ? fail() : payload)),
    );
    await sync.enqueueMany(
      ['a', 'c', 'b'].map((id) => ({ id, payload: SECRET, orderingKey: '-7' })),
    );
    await sync.enqueue(SECRET, { id: 'other', orderingKey: '8', delay: '1h' });
    await reach(holdfast, 'sync', { 'in-doubt': 1, waiting: 2, delayed: 1 });
    const doctor = await expectFindings(holdfast, ['effect-in-doubt', 'blocked-key']);
    expect(doctor).toContain(
      'key "-7" of "sync" is blocked by the in-doubt job "a", with 2 jobs waiting',
    );
    expect((await ask(holdfast.console(MOUNT), 'overview')).text).not.toMatch(DATA);
    expect((await follow(doctor, '--ordering-key')).out.match(/^sync .*/gm)).toEqual([
      expect.stringMatching(/^sync +a +in-doubt +-7 \(holds it\)/),
      expect.stringMatching(/^sync +c +waiting +-7 .*waiting for its ordering key$/),
      expect.stringMatching(/^sync +b +waiting/),
    ]);
    expect((await run('jobs show sync b')).out).toMatch(
      /ordering key +-7\n.*key held by +a \(in-doubt\)\nwaiting for key +2 jobs\n/s,
    );
    expect((await run('jobs retry sync b')).out).toContain('as soon as it gets its ordering key');
    expect(await run('jobs --ordering-key 8')).toEqual(failed(EXIT.usage, 'name'));

    await follow((await follow(doctor, 'effects show')).out, 'response', '"found"');
    await reach(holdfast, 'sync', { delayed: 1 });
    await expectFindings(holdfast, []);
  });

  test('a retry that could run out of order warns first, and needs --include-ordered', async () => {
    const { holdfast, run } = await start();
    const sync = holdfast.defineJob('sync', (_, job) => job.attempt > 1 || fail(), NO_RETRIES);
    const entries = ['a', 'b', 'c', 'd'].map((id) => ({ id, orderingKey: '7' }));
    await holdfast
      .schedule('nightly', RARELY, (tx) => sync.enqueueMany(entries, { tx }))
      .triggerAndWait({ extra: true });
    await reach(holdfast, 'sync', { failed: 4 });
    const skipping =
      /Retrying 0 .*Skipped 4 jobs with an ordering key, because newer jobs .* already have run/;
    const [byName, byRun] = [await run('jobs retry sync --failed'), await run('cron run nightly')];
    for (const { out } of [byName, byRun]) expect(out).toMatch(skipping);
    expect(JSON.parse((await run('jobs retry sync --failed --json')).out)).toMatchObject({
      count: 0,
      skipped: { orderingKey: 4, atMostOnce: 0, uniqueKey: 0 },
    });
    for (const verb of ['retry', 'restart'])
      expect(await run(`jobs ${verb} sync a`)).toEqual(
        failed(EXIT.unavailable, '--include-ordered'),
      );
    const actions = holdfast.console({ ...MOUNT, allowActions: true });
    expect((await ask(actions, 'retry-job&name=sync&id=a', POST)).status).toBe(409);
    await reach(holdfast, 'sync', { failed: 4 });

    expect((await run('jobs retry sync a --include-ordered')).code).toBe(0);
    expect((await follow(byRun.out, '--include-ordered')).out).toContain('Retrying 3 ');
    expect((await follow(byName.out, '--include-ordered')).code).toBe(0);
    await reach(holdfast, 'sync', {});
  });

  test('reopening an effect tells the operator to retry its job if the job has an ordering key', async () => {
    const { holdfast, run } = await start();
    const sync = holdfast.defineJob('sync', (_, job) => job.effect('push', fail));
    await sync.enqueue(undefined, { id: 'a', orderingKey: '7' });
    await reach(holdfast, 'sync', { 'in-doubt': 1 });
    await follow((await run('effects show push')).out, 'abandon');
    await poll(async () => (await sync.get('a'))!.state).toBe('cancelled');
    const { out } = await follow((await run('effects show push')).out, 'reopen');
    expect(out).toContain('stays cancelled until you retry it');
    expect((await run('jobs show sync a')).out).toMatch(/then retry this job.*already have run/s);
    expect((await run('jobs retry sync a --include-ordered')).code).toBe(0);
    await reach(holdfast, 'sync', { 'in-doubt': 1 });
  });

  test("a delayed job isn't reported as lacking a worker until it's overdue", async () => {
    const { url, holdfast, run, expectFindings } = await start();
    const runAt = new Date(Date.now() + 86_400_000);
    for (const id of ['a', 'b', 'c'])
      await holdfast.defineJob('remind').enqueue(undefined, { id, runAt });
    await expectFindings(holdfast, []);
    for (const line of ['jobs --state delayed', 'jobs show remind a'])
      expect((await run(line)).out).toMatch(new RegExp(`delayed\\s+(due +)?${runAt.toJSON()}`));
    expect(await scrape(holdfast)).toContain('holdfast_jobs{name="remind",state="delayed"} 3');

    await query(url, `update holdfast_guard.jobs set due_at = ${LONG_AGO} where id = 'a'`);
    const doctor = await expectFindings(holdfast, ['no-worker']);
    expect(doctor).toContain('at least one of its delayed jobs is overdue');
    expect((await follow(doctor, '--state delayed')).out).toMatch(/remind +a +delayed +2020/);

    expect((await run('jobs cancel remind b')).out).toContain('not at its original time');
    expect((await run('jobs retry remind c')).out).toContain('rest of its delay was skipped');
    holdfast.defineJob('remind', () => {});
    await reach(holdfast, 'remind', {});
  });

  test('`cron ls` and `cron history` show when a snoozed run will resume', async () => {
    const { holdfast, run, expectFindings } = await start();
    const reminders = holdfast.defineJob('remind');
    holdfast.defineJob(
      'billing',
      (_, job) =>
        job.attempt === 1
          ? job.snooze('1h')
          : job.complete((tx) => reminders.enqueue(undefined, { id: 'a', tx, delay: '1h' })),
      { cron: RARELY },
    );
    await poll(() => holdfast.schedules.list()).toHaveLength(1);
    await run('cron run billing --extra');
    await reach(holdfast, 'billing', { delayed: 1 });
    await expectFindings(holdfast, []);
    for (const line of ['cron ls', 'cron history billing'])
      expect((await run(line)).out).toMatch(/delayed.*snoozed until \d{4}-/);

    await run('cron run billing');
    await reach(holdfast, 'billing', {});
    expect((await run('cron ls')).out).toContain('completed; jobs: 1 delayed');
    expect(await run('cron run billing')).toEqual(failed(EXIT.unavailable, '--extra'));
  });

  test('a job that keeps snoozing briefly is reported as stalled and snoozing', async () => {
    const { url, holdfast, expectFindings } = await start();
    await holdfast.defineJob('poll', (_, job) => job.snooze('10m')).enqueue(undefined, { id: 'a' });
    await reach(holdfast, 'poll', { delayed: 1 });
    await expectFindings(holdfast, []);
    await query(url, `update holdfast_guard.jobs set stalls_at = ${LONG_AGO}`);
    expect(await expectFindings(holdfast, ['stalled-job'])).toContain('has stalled, snoozing');
  });

  test("the errors of a job's attempts appear only when an operator asks for them", async () => {
    const { holdfast, run } = await start();
    const imports = holdfast.defineJob(
      'import',
      (_: string, job) => {
        if (job.attempt === 1) throw new Error(`${SECRET}${HOSTILE}\nsecond line`);
        if (job.attempt === 2) job.snooze(1);
      },
      { backoff: 0 },
    );
    await imports.enqueueAndWait('january.csv', { id: 'a' });
    const { out } = await run('jobs show import a');
    expect(out).toMatch(/^enqueued +\d{4}-.*^payload +"january.csv"/ms);
    expect(out.replace(/ +\d{4}-\S+Z +\d{4}-\S+Z +(\S+) +\S.*/g, ' $1')).toMatch(
      new RegExp(`\n1 error\n  Error: ${SECRET}.*\n  second line\n2 snoozed\n3 completed\n`),
    );
    expect(out).not.toMatch(CONTROLS);
    const admin = holdfast.console({ ...MOUNT, allowActions: true });
    expect((await ask(admin, 'job&name=import&id=a')).text).not.toMatch(/tok_secret|january/);
    expect((await ask(admin, 'job-data&name=import&id=a')).text).toContain(SECRET);
  });

  test("says when a job can't be retried because another job has its unique key", async () => {
    const { holdfast, run } = await start();
    const exports = holdfast.defineJob(
      'export',
      (_, job) => {
        job.updateProgress(42);
        return fail();
      },
      NO_RETRIES,
    );
    const key = { uniqueKey: 'report/7' };
    await holdfast
      .schedule('nightly', RARELY, (tx) => exports.enqueue(undefined, { id: 'old', tx, ...key }))
      .triggerAndWait({ extra: true });
    await reach(holdfast, 'export', { failed: 1 });
    await exports.enqueue(undefined, { id: 'new', delay: '1h', ...key });
    expect((await run('jobs')).out).toMatch(/^export +old +failed +42% .* report\/7 /m);
    expect((await run('jobs --name nightly')).out).not.toMatch(/PROGRESS|UNIQUE KEY/);
    expect((await run('jobs show export old')).out).toMatch(
      /^progress +42%\nunique key +report\/7$/m,
    );
    for (const line of ['jobs retry export --failed', 'cron run nightly'])
      expect((await run(line)).out).toMatch(/Retrying 0 .*Skipped 1 job with a unique key/);
    expect(await run('jobs retry export old')).toEqual(
      failed(EXIT.unavailable, 'the job "new" has its unique key'),
    );
  });

  test('truncates a large payload unless --json is passed', async () => {
    const { holdfast, run } = await start();
    const payload = 'x'.repeat(4 * 2 ** 20 - 2);
    await holdfast.defineJob<string>('import').enqueue(payload, { id: 'a' });
    const { out } = await run('jobs show import a');
    expect(out.length).toBeLessThan(10_000);
    expect(out).toContain('add --json to see all 4.0 MiB');
    expect(JSON.parse((await run('jobs show import a --json')).out).payload).toHaveLength(
      payload.length,
    );
  });

  test('cancelling a job whose onFailure is pending requires --force', async () => {
    const { url, holdfast, run, expectFindings } = await start();
    holdfast.defineJob('billing', fail, {
      ...NO_RETRIES,
      cron: RARELY,
      backoff: '1m',
      onFailure: () => Promise.reject(new Error('no table')),
    });
    await poll(() => holdfast.schedules.list()).toHaveLength(1);
    const { id } = await holdfast.schedules.trigger('billing', { extra: true });
    await poll(
      async () => (await holdfast.jobs.get('billing', id))?.failureHandlerError,
    ).toBeDefined();
    for (const line of ['jobs', 'cron ls', 'cron history billing'])
      expect((await run(line)).out).toMatch(/gave-up.*onFailure is being retried: Error: no table/);
    expect((await run(`jobs show billing ${id}`)).out).toMatch(
      /failure handler +pending\nfailure handler error +Error: no table.*has given up/s,
    );
    await query(url, `update holdfast_guard.jobs set stalls_at = ${LONG_AGO}`);
    const doctor = await expectFindings(holdfast, ['stalled-job']);
    expect(doctor).toContain('waiting for its onFailure handler');
    expect(doctor).not.toContain('jobs restart');

    for (const line of [
      `jobs retry billing ${id}`,
      `jobs restart billing ${id}`,
      'cron run billing',
    ])
      expect(await run(line)).toEqual(failed(EXIT.unavailable, "hasn't committed yet"));
    expect(await run(`jobs cancel billing ${id}`)).toEqual(failed(EXIT.unavailable, '--force'));
    expect((await run(`jobs cancel billing ${id} --force`)).out).toContain("won't run again");
    expect(await holdfast.jobs.get('billing', id)).toMatchObject({
      state: 'cancelled',
      failureHandler: 'failed',
    });
  });

  test('doctor points out a failed job whose onFailure never committed', async () => {
    const { holdfast, run, expectFindings } = await start();
    const exports = holdfast.defineJob('export', fail, {
      ...NO_RETRIES,
      backoff: 0,
      onFailure: (_, { id }) => id === 'lost' && fail(),
    });
    await expect(exports.enqueueAndWait(undefined, { id: 'handled' })).rejects.toThrow();
    expect(await expectFindings(holdfast, ['failed-job'])).not.toContain('onFailure');
    await expect(exports.enqueueAndWait(undefined, { id: 'lost' })).rejects.toThrow();
    expect(await expectFindings(holdfast, ['failed-job'])).toMatch(
      /such as "lost", and so has its onFailure handler.*never committed/s,
    );
    expect((await run('jobs show export lost')).out).toMatch(
      /failure handler +failed.*never committed/s,
    );
  });

  test('a cancellation that would erase a payload requires --erase-payload', async () => {
    const { holdfast, run } = await start();
    const resets = holdfast.defineJob('reset', (_: string) => fail(), {
      ...NO_RETRIES,
      keepPayload: false,
    });
    await resets.enqueueMany(['a', 'b'].map((id) => ({ id, payload: SECRET })));
    await reach(holdfast, 'reset', { failed: 2 });
    const lines = ['jobs cancel reset a', 'jobs cancel reset --failed'];
    for (const line of lines)
      expect(await run(line)).toEqual(failed(EXIT.unavailable, '--erase-payload'));
    const admin = holdfast.console({ ...MOUNT, allowActions: true });
    for (const action of ['cancel-job&id=a&force=true', 'cancel-failed'])
      expect((await ask(admin, `${action}&name=reset`, POST)).status).toBe(409);
    expect(await resets.get('a')).toMatchObject({ state: 'failed', payload: SECRET });

    for (const line of lines) {
      const { out } = await run(`${line} --erase-payload`);
      expect(out).toContain("can't be retried");
      expect(out).not.toMatch(/To undo|jobs retry/);
    }
    expect((await run('jobs show reset b')).out).toMatch(/payload +erased.*enqueue it again/s);
    expect(await run('jobs retry reset b')).toEqual(failed(EXIT.unavailable, 'enqueue it again'));
  });

  test('says whether retrying would resolve an in-doubt effect', async () => {
    const { url, holdfast, expectFindings } = await start();
    const payments = holdfast.defineJob(
      'pay',
      (_, job) => job.effect(job.id, fail, { idempotentFor: '23h' }),
      NO_RETRIES,
    );
    const readAdvice = () => expectFindings(holdfast, ['effect-in-doubt']);
    const closeWindow = (id: string) =>
      query(
        url,
        `update holdfast_guard.effects set retryable_until = ${LONG_AGO} where id = '${id}'`,
      );
    for (const id of ['a', 'b'])
      await expect(payments.enqueueAndWait(undefined, { id })).rejects.toThrow();
    const advice = await readAdvice();
    expect(advice).toMatch(
      /Until [\d-]+ \d\d:\d\d UTC, the provider deduplicates these calls.*simply retry/,
    );
    expect(advice).not.toContain('only helps');
    await closeWindow('a');
    expect(await readAdvice()).toContain('deduplicates 1 of these calls');
    await closeWindow('b');
    expect(await readAdvice()).toContain('No idempotentFor window is open');
  });

  test('a job that keeps retrying an idempotent effect is reported as stalled', async () => {
    const { url, holdfast, run, expectFindings } = await start();
    const payments = holdfast.defineJob(
      'pay',
      (_, job) => job.effect('charge', fail, { idempotentFor: '23h' }),
      { backoff: '10m' },
    );
    await payments.enqueue(undefined, { id: 'a' });
    await poll(() => payments.get('a')).toMatchObject({ state: 'waiting', attempts: 1 });
    await expectFindings(holdfast, []);
    await query(url, `update holdfast_guard.jobs set stalls_at = ${LONG_AGO}`);
    expect(await expectFindings(holdfast, ['stalled-job'])).toMatch(
      /waiting for a retry.*"charge" still has no response.*can safely keep retrying/s,
    );
    expect((await run('effects show charge')).out).toContain("you don't have to decide yet");
  });

  test('doctor reports one finding for several jobs that are blocked on the same effect', async () => {
    const { url, holdfast, expectFindings } = await start();
    const orders = holdfast.defineJob('order', (_, job) => job.effect('pay', fail));
    for (const id of ['a', 'b'])
      await expect(orders.enqueueAndWait(undefined, { id })).rejects.toThrow();
    await expectFindings(holdfast, ['effect-in-doubt']);
    await orders.stop();
    await query(url, 'delete from holdfast_guard.effects');
    await expectFindings(holdfast, ['in-doubt-job']);
  });

  test('doctor finds an in-doubt effect behind 1,500 abandoned ones', async () => {
    const { url, holdfast, run, expectFindings } = await start();
    await expect(holdfast.effect('pay', fail)).rejects.toThrow();
    await copyRow(url, 'effects', `'state', 'abandoned', 'first_called_at', ${LONG_AGO}`)(1_500);
    await expectFindings(holdfast, ['effect-in-doubt']);
    for (const line of ['doctor', 'jobs'])
      expect((await run(`${line} --namespace shop/`)).out).toContain(
        'other namespaces have unfinished work ("")',
      );
  });

  test('100,000 failed jobs can be paged through and retried in bulk', async () => {
    const { url, holdfast, run, expectFindings } = await start();
    await holdfast.defineJob('mail').enqueue(undefined, { id: 'a' });
    await copyRow(url, 'jobs', `'state', 'failed', 'at_most_once', false`)(100_000);
    await holdfast.jobs.cancel('mail', 'a');
    const doctor = await expectFindings(holdfast, ['failed-job']);
    expect(await scrape(holdfast)).toContain('holdfast_jobs{name="mail",state="failed"} 100000');
    const ids: string[] = [];
    for (let after: string | undefined = ''; after !== undefined;) {
      // This is the console's list, which would take 2,000 requests at the console's page length.
      const page: ReportPage<JobReport> = await holdfast.jobBrowser.list({
        state: 'failed',
        limit: 1_000,
        after: after || undefined,
      });
      ids.push(...page.items.map(({ id }) => id));
      after = page.next;
    }
    expect([ids.length, new Set(ids).size]).toEqual([100_000, 100_000]);
    const [next] = /--after=\S+/.exec((await run('jobs --limit 7')).out)!;
    // The command lists the oldest failed job first, and the console lists the newest first.
    expect(JSON.parse((await run(`jobs --json ${next}`)).out).items[0].id).toBe(ids.at(-8));
    expect((await follow(doctor, '--failed')).out).toContain('100000');
  });

  /** Returns a function that copies the only row of a table, with new ids and the given columns. */
  function copyRow(url: string, table: string, columns: string) {
    return (count: number) =>
      query(
        url,
        `insert into holdfast_guard.${table} select copy.* from holdfast_guard.${table} original, generate_series(1, ${count}) n,
          jsonb_populate_record(original, jsonb_build_object('key', md5(n::text), 'id', n, ${columns})) copy`,
      );
  }

  test('`cron rm` requires --store if both the database and the lock backend have the schedule', async () => {
    const { holdfast, run } = await start();
    await holdfast.schedule('billing', RARELY, () => {}).triggerAndWait({ extra: true });
    await runOnce(holdfast.locks, 'billing');
    expect(await run('cron rm billing')).toEqual(failed(EXIT.usage, '--store'));
    await run('cron pause billing');
    expect((await run('cron ls')).out).toMatch(
      /waiting .* backend .*\nbilling +paused .* database/,
    );
    await poll(() => scrape(holdfast)).toMatch(
      /store="backend",state="waiting"} 1.*store="database",state="paused"} 1/s,
    );
    // An operator can fix a schedule in the database even when the lock backend can't be read.
    await run(`cron resume billing --url ${temporaryDirectory()}/missing`);
    expect(JSON.parse((await ask(holdfast.console(MOUNT), 'schedules')).text)).toMatchObject({
      schedules: [{ state: 'waiting' }],
      lockSchedules: [{ lastRun: { state: 'completed' } }],
    });
    await run('cron rm billing --store backend');
    expect([
      await listLockSchedules(holdfast.locks),
      (await holdfast.schedules.list()).length,
    ]).toEqual([[], 1]);
  });

  test('the error behind an in-doubt effect appears only where an operator asks for it', async () => {
    const { holdfast, run } = await start();
    const call = () => Promise.reject(new Error(`socket hang up: ${SECRET}${HOSTILE}`));
    await expect(holdfast.effect('pay', call)).rejects.toMatchObject({ code: 'in-doubt' });
    const admin = holdfast.console({ ...MOUNT, allowActions: true });
    const { out } = await run('effects show pay');
    expect(out).toContain(`Error: socket hang up: ${SECRET}`);
    expect(out).not.toMatch(CONTROLS);
    expect((await ask(admin, 'effect-data&id=pay')).text).toContain(SECRET);
    for (const line of ['effects', 'effects --json', 'doctor'])
      expect((await run(line)).out).not.toContain(SECRET);
    for (const read of ['overview', 'effects', 'effect&id=pay'])
      expect((await ask(admin, read)).text).not.toContain(SECRET);
  });

  test('a read-only console rejects actions, and requests for payloads or responses', async () => {
    const { holdfast } = await start();
    await failBilling(holdfast);
    const [viewer, admin] = [
      holdfast.console(MOUNT),
      holdfast.console({ ...MOUNT, allowActions: true }),
    ];
    for (const read of [
      'overview',
      'jobs',
      'effects',
      'job-counts',
      'job-activity',
      'job-search&search=cy',
      'job&name=invoice&id=cy',
      'job&name=invoice&id=ada',
      'effect&id=charge/cy',
    ])
      expect(await ask(admin, read)).toEqual({
        status: 200,
        text: expect.not.stringMatching(DATA),
      });
    for (const read of ['job-data&name=invoice&id=cy', 'effect-data&id=charge/cy']) {
      expect((await ask(viewer, read)).status).toBe(403);
      expect((await ask(admin, read)).text).toContain(SECRET);
    }
    const readAll = () => Promise.all([holdfast.jobs.list(), holdfast.effects.list()]);
    const before = await readAll();
    const post = { ...POST, body: `"${SECRET}"` };
    const resolve = `resolve-effect&id=charge/bob&decision=response&version=${(await holdfast.effects.get('charge/bob'))!.version}`;
    const actions = [
      resolve,
      ...['retry-job', 'restart-job', 'retry-failed', 'cancel-failed', 'cancel-job'].map(
        (one) => `${one}&name=invoice&id=cy`,
      ),
    ];
    for (const action of actions) {
      expect((await ask(viewer, action, post)).status).toBe(403);
      expect((await ask(admin, action, { ...post, headers: {} })).status).toBe(403);
      expect((await ask(admin, action)).status).toBe(404);
    }
    expect((await ask(admin, `${resolve}0`, post)).status).toBe(409);
    expect((await ask(admin, 'cancel-failed', post)).status).toBe(400);
    for (const body of ['', SECRET, '1'.repeat(2 << 20)])
      expect(await ask(admin, `${resolve}&response=1`, { ...post, body })).toEqual({
        status: 400,
        text: expect.not.stringContaining(SECRET),
      });
    expect(await readAll()).toEqual(before);
    for (const action of actions) expect((await ask(admin, action, post)).status).toBe(200);
    expect(await holdfast.jobs.get('invoice', 'cy')).toMatchObject({ state: 'cancelled' });
  });

  test('the metrics add up the findings of several Holdfast instances', async () => {
    const { holdfast, openHoldfast } = await start();
    const other = await openHoldfast({ namespace: 'shop/' });
    for (const one of [holdfast, other]) await expect(one.effect('pay', fail)).rejects.toThrow();
    await poll(() => scrape(holdfast, other)).toMatch(/"unread"} 0.*"effect-in-doubt"} 2/s);
    await other.close();
    await poll(() => scrape(holdfast, other)).toMatch(/"unread"} 1.*"effect-in-doubt"} 1/s);
    expect(() => scrape({} as never)).toThrow('createHoldfast');
  });
});

test("the error for an unreachable database doesn't reveal its password", async () => {
  const folder = temporaryDirectory();
  expect(await holdfast(`jobs --database sqlite:${folder}/a.db`)).toEqual(
    failed(EXIT.unavailable, "file doesn't exist"),
  );
  expect(await holdfast(`jobs --url ${folder}/locks`)).toEqual(failed(EXIT.usage, '--database'));
  expect(await holdfast('jobs --database redis://a')).toEqual(failed(EXIT.usage, 'sqlite:PATH'));
  const port = await freePort();
  for (const url of [
    `postgres://a:${SECRET}@127.0.0.1:${port}/a`,
    `mysql://a:${SECRET}@127.0.0.1:${port}/a`,
    `mongodb://a:${SECRET}@/a`,
  ]) {
    const { out } = await holdfast(`doctor --url ${folder}/locks --database ${url}`);
    expect(out).toMatch(/fault +jobs +jobs and effects couldn't be read/);
    expect(out).not.toContain(SECRET);
  }
  expect(readdirSync(folder)).toEqual([]);
});
