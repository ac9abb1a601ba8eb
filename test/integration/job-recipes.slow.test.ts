/**
 * Runs the job recipes in docs/guides/jobs.md, docs/guides/schedules.md, and docs/production/platforms.md as printed, on
 * PostgreSQL. Each control changes one thing in a recipe.
 */
import type pg from 'pg';
import { afterAll, beforeAll, describe, expect, test, vi } from 'vitest';
import { count, findRecipe, openRecipe, type Recipe, transact } from '#support/recipes.ts';
import { replaceOnce } from '#support/replace-once.ts';
import { installed } from '#support/servers/daemon.ts';
import { type Postgres, postgresCommands, startPostgres } from '#support/servers/postgres.ts';
import { createHoldfast } from '../../packages/holdfast/src/database/postgres/index.ts';
import type { JobHandle, RunDueJobsResult } from '../../packages/holdfast/src/index.ts';
import { runJobs } from '../../packages/holdfast/src/testing/index.ts';

const SETUP = 'docs/guides/setup.md';
const JOBS = 'docs/guides/jobs.md';
const SCHEDULES = 'docs/guides/schedules.md';
const PLATFORMS = 'docs/production/platforms.md';
const HOUR_MS = 3_600_000;

type Tx = pg.PoolClient;
type Change = readonly [from: string, to: string];

/** The variables that the guide's code blocks declare. Each recipe only defines some of them. */
interface App extends Recipe {
  readonly reports: JobHandle<Tx, { reportId: number }>;
  readonly thumbnails: JobHandle<Tx, { files: string[] }>;
  readonly invoices: JobHandle<Tx, { month: string; customer: string }>;
  readonly emails: JobHandle<Tx, string>;
  requestSync(accountId: string): Promise<{ id: string; message: string }>;
  readPercent(id: string): Promise<number>;
  scheduleReport(tx: Tx, tenantId: string, runAt: Date): Promise<void>;
  GET(request: Request): Promise<Response>;
  handler(): Promise<RunDueJobsResult>;
}

let postgres: Postgres;

/** Keeps the locks in memory, so that `runJobs` can skip through delays and backoff. */
function open(source: string, stubs: object, change?: Change): Promise<App> {
  return openRecipe<App>(postgres, change ? replaceOnce(source, ...change) : source, {
    createHoldfast: (pool: pg.Pool) => createHoldfast(pool, { locks: 'memory:', log: () => {} }),
    ...stubs,
  });
}

function openFromJobsGuide(part: string, stubs: object, change?: Change): Promise<App> {
  return open(findRecipe(SETUP, 'createHoldfast(pool)') + findRecipe(JOBS, part), stubs, change);
}

describe.skipIf(!installed(...postgresCommands))('job recipes (need PostgreSQL)', () => {
  beforeAll(async () => {
    postgres = await startPostgres();
  });
  afterAll(() => postgres?.stop());

  describe('a sync', () => {
    /** Asks for a sync twice while the first one is unfinished, and once more afterward. */
    async function requestThreeSyncs(change?: Change) {
      const finished = Promise.withResolvers<void>();
      const syncAccount = vi.fn(() => finished.promise);
      const app = await openFromJobsGuide('requestSync', { syncAccount }, change);
      const responses = [await app.requestSync('a'), await app.requestSync('a')];
      finished.resolve();
      await runJobs(app.holdfast);
      responses.push(await app.requestSync('a'));
      await runJobs(app.holdfast);
      return { responses, syncs: syncAccount.mock.calls.length };
    }

    test('is skipped while another one is unfinished, but not afterward', async () => {
      const { responses, syncs } = await requestThreeSyncs();
      expect(responses).toEqual([
        { id: expect.any(String), message: 'Sync started' },
        { id: responses[0]!.id, message: 'Already syncing' },
        { id: expect.any(String), message: 'Sync started' },
      ]);
      expect(syncs).toBe(2);
    });

    test('control: with an ID instead of a unique key, it never runs again', async () => {
      expect((await requestThreeSyncs(['uniqueKey:', 'id:'])).syncs).toBe(1);
    });
  });

  test("a job's progress can be read while it's running", async () => {
    const finished = Promise.withResolvers<void>();
    const resize = (file: string) => (file === 'slow' ? finished.promise : undefined);
    const app = await openFromJobsGuide('updateProgress', { resize });
    const { id } = await app.thumbnails.enqueue({ files: ['a', 'b', 'slow'] });
    await expect.poll(() => app.readPercent(id)).toBe(67);
    finished.resolve();
    await runJobs(app.holdfast);
    expect(await app.readPercent(id)).toBe(100);
  });

  describe('a report', () => {
    /** The first report always fails, and the second one only fails once. */
    async function renderTwoReports(change?: Change): Promise<unknown[]> {
      const tried = new Set<number>();
      async function renderReport(reportId: number): Promise<string> {
        if (reportId === 2 && tried.has(reportId)) return 'report.pdf';
        tried.add(reportId);
        throw new Error('out of paper');
      }
      const app = await openFromJobsGuide('onFailure', { renderReport }, change);
      await app.pool.query(`create table reports (id int, status text, url text, error text);
        insert into reports values (1, 'processing'), (2, 'processing')`);
      for (const reportId of [1, 2]) await app.reports.enqueue({ reportId });
      await runJobs(app.holdfast);
      return (await app.pool.query('select status, url, error from reports order by id')).rows;
    }

    test('is marked as failed once its job has given up, but not after a single error', async () => {
      expect(await renderTwoReports()).toEqual([
        { status: 'failed', url: null, error: 'Error: out of paper' },
        { status: 'ready', url: 'report.pdf', error: null },
      ]);
    });

    test("control: if onFailure doesn't write, the report is stuck in processing", async () => {
      const reports = await renderTwoReports(['error }) => {', 'error }) => { return;']);
      expect(reports).toMatchObject([{ status: 'processing' }, { status: 'ready' }]);
    });
  });

  describe('an invoice', () => {
    async function billDuringOutage(outage: string, change?: Change) {
      const keys = new Set<string>();
      let isDown = true;
      async function charge(_customer: string, cents: number, key: string) {
        keys.add(key);
        if (isDown) throw new Error('503');
        return { id: 'payment', cents };
      }
      const saveInvoice = vi.fn();
      const stubs = { charge, saveInvoice, readAmount: () => 500, findUnbilled: () => [] };
      const app = await openFromJobsGuide('findUnbilled', stubs, change);
      const { id } = await app.invoices.enqueue({ month: '2027-01', customer: 'ada' });
      await runJobs(app.holdfast, { advanceBy: outage });
      isDown = false;
      await runJobs(app.holdfast, { advanceBy: '2h' });
      const { state } = (await app.invoices.get(id))!;
      return { state, keys: keys.size, saved: saveInvoice.mock.calls.length };
    }

    test("is paid after a provider's outage, without an operator", async () => {
      expect(await billDuringOutage('6h')).toEqual({ state: 'completed', keys: 1, saved: 1 });
    });

    test('is in doubt if the outage lasts longer than the window', async () => {
      expect(await billDuringOutage('24h')).toEqual({ state: 'in-doubt', keys: 1, saved: 0 });
    });

    test('control: with explicit retries, a shorter outage leaves it in doubt', async () => {
      const result = await billDuringOutage('6h', ['  }),\n);', '  }), { retries: 3 });']);
      expect(result.state).toBe('in-doubt');
    });
  });

  describe("a tenant's schedule", () => {
    /** Tenant `a` gets a report every day, and tenant `b` every other day. */
    async function openTenants({ change, brokenHour }: { change?: Change; brokenHour?: number }) {
      const startMs = Date.now();
      const written: string[] = [];
      function writeReport(_tx: Tx, tenantId: string, dueAt: string): void {
        const hour = (Date.parse(dueAt) - startMs) / HOUR_MS;
        if (hour === brokenHour) throw new Error('bad data');
        written.push(`${tenantId} at ${hour}`);
      }
      const app = await open(findRecipe(SCHEDULES, 'report-timer'), { writeReport }, change);
      await app.pool.query(findRecipe(SCHEDULES, 'create table tenants'));
      await app.pool.query("insert into tenants values ('a', 24), ('b', 48)");
      return {
        app,
        start: (tenantId: string, hour: number) =>
          transact(app, (tx) =>
            app.scheduleReport(tx, tenantId, new Date(startMs + hour * HOUR_MS)),
          ),
        async listReportsAfter(advanceBy: string): Promise<string[]> {
          await runJobs(app.holdfast, { advanceBy });
          return written.splice(0);
        },
      };
    }

    test("repeats at the tenant's own interval, and can be moved or stopped", async () => {
      const { app, start, listReportsAfter } = await openTenants({});
      await start('a', 1);
      await start('b', 2);
      expect(await listReportsAfter('60h')).toEqual([
        'a at 1',
        'b at 2',
        'a at 25',
        'a at 49',
        'b at 50',
      ]);
      await start('a', 80);
      await app.pool.query("update tenants set next_report_at = null where id = 'b'");
      expect(await listReportsAfter('60h')).toEqual(['a at 80', 'a at 104']);
    });

    test('continues after a report has finally failed', async () => {
      const { app, start, listReportsAfter } = await openTenants({ brokenHour: 25 });
      await start('a', 1);
      expect(await listReportsAfter('60h')).toEqual(['a at 1', 'a at 49']);
      expect(await count(app, "holdfast_guard.jobs where state = 'failed'")).toBe(1);
    });

    async function startTwice(change?: Change): Promise<string[]> {
      const { start, listReportsAfter } = await openTenants({ ...(change && { change }) });
      await Promise.all([start('a', 1), start('a', 1)]);
      return await listReportsAfter('30h');
    }

    test("isn't doubled by starting it twice", async () => {
      expect(await startTwice()).toEqual(['a at 1', 'a at 25']);
    });

    test("control: if timers don't check their due time, starting the schedule twice doubles it", async () => {
      const change = ['next_report_at = $2 for', '$2::text is not null for'] as const;
      expect(await startTwice(change)).toEqual(['a at 1', 'a at 1', 'a at 25', 'a at 25']);
    });
  });

  describe('a serverless function', () => {
    async function openFunction(file: string) {
      const sendWelcome = vi.fn();
      const source = findRecipe(PLATFORMS, '// jobs.ts') + findRecipe(PLATFORMS, file);
      const app = await openRecipe<App>(postgres, source, {
        createHoldfast: (pool: pg.Pool) => createHoldfast(pool, { serverless: true }),
        env: { CRON_SECRET: 'secret' },
        sendWelcome,
      });
      await app.pool.query('create table carts as select 1');
      await app.emails.enqueue('ada@example.com');
      return { app, sendWelcome };
    }

    test('on Vercel runs due jobs, but only for a request with the secret', async () => {
      const { app, sendWelcome } = await openFunction('// route.ts');
      const request = (authorization: string) =>
        app.GET(new Request('http://localhost/', { headers: { authorization } }));
      expect((await request('Bearer guess')).status).toBe(401);
      expect(sendWelcome).not.toHaveBeenCalled();
      const response = await request('Bearer secret');
      expect(await response.json()).toMatchObject({ completed: 1, failed: 0, hasTimedOut: false });
      expect(sendWelcome.mock.calls).toEqual([['ada@example.com']]);
    });

    test("on Lambda runs a schedule once it's due, and leaves a delayed job for later", async () => {
      const { app, sendWelcome } = await openFunction('// lambda.ts');
      await app.emails.enqueue('later@example.com', { delay: '1h' });
      expect(await app.handler()).toMatchObject({ completed: 1 });
      expect(await count(app, 'carts')).toBe(1);

      await app.pool.query(`update holdfast_guard.schedules
        set next_at = next_at - interval '24 hours', decided_at = decided_at - interval '24 hours'`);
      expect(await app.handler()).toMatchObject({ completed: 1 });
      expect(await count(app, 'carts')).toBe(0);
      expect(sendWelcome.mock.calls).toEqual([['ada@example.com']]);
    });
  });
});
