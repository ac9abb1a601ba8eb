/**
 * Runs the code in docs/guides/delays-and-ordering.md as printed, on PostgreSQL. Each control
 * changes one thing in a sample.
 */
import { readFileSync } from 'node:fs';
import type pg from 'pg';
import { afterAll, beforeAll, describe, expect, test, vi } from 'vitest';
import { count, openRecipe, type Recipe, transact } from '#support/recipes.ts';
import { replaceOnce } from '#support/replace-once.ts';
import { installed } from '#support/servers/daemon.ts';
import { type Postgres, postgresCommands, startPostgres } from '#support/servers/postgres.ts';
import { eventually } from '#support/waiting.ts';
import type { JobHandle } from '../../packages/holdfast/src/index.ts';
import { NonRetryableError } from '../../packages/holdfast/src/index.ts';
import { findBlocks } from '../../scripts/markdown.ts';

const BLOCKS = findBlocks(readFileSync('docs/guides/delays-and-ordering.md', 'utf8'));
const [SCHEMA, SETUP, REMINDER, WEBHOOKS, DELIVERIES, REINDEX, TIMER, CANCEL, SNOOZE, PAYMENT] =
  BLOCKS.map(({ code }) => code);
const HOUR_MS = 3_600_000;
const PATIENCE_MS = 30_000;

type Tx = pg.PoolClient;
type Change = readonly [from: string, to: string];

/** The variables that the guide's code blocks declare. Each recipe only defines some of them. */
interface App extends Recipe {
  readonly reminders: JobHandle<Tx, unknown>;
  readonly webhooks: JobHandle<Tx, unknown>;
  readonly downloads: JobHandle<Tx, { url: string }>;
  readonly payments: JobHandle<Tx, { orderId: string }>;
  signUp(tx: Tx, email: string): Promise<void>;
  receiveWebhook(event: { id: string; accountId: string; plan: string }): Promise<void>;
  sendWebhook(tx: Tx, delivery: { url: string; event: { id: string } }): Promise<void>;
  saveDocument(tx: Tx, id: string, body: string): Promise<void>;
  resetTimer(tx: Tx, id: string, deadline: Date): Promise<void>;
  cancel(cartId: string): Promise<number>;
}

let postgres: Postgres;

/** Runs the setup and one recipe in a new database. `stubs` has the functions that the page leaves to the reader. */
async function open(recipe: string, stubs: object = {}, change?: Change): Promise<App> {
  const source = `${SETUP}${change ? replaceOnce(recipe, ...change) : recipe}`;
  const app = await openRecipe<App>(postgres, source, { NonRetryableError, ...stubs });
  await app.pool.query(SCHEMA!);
  return app;
}

function countJobs(app: App, state: string): Promise<number> {
  return count(app, `holdfast_guard.jobs where state = '${state}'`);
}

function waitForJobs(app: App, state: string, total: number): Promise<void> {
  const isReached = async () => (await countJobs(app, state)) >= total;
  return eventually(isReached, `${total} jobs to be ${state}`, PATIENCE_MS);
}

function waitForRowLock(app: App): Promise<void> {
  const blocked = "pg_stat_activity where wait_event = 'transactionid'";
  return eventually(async () => (await count(app, blocked)) > 0, 'a blocked job', PATIENCE_MS);
}

describe.skipIf(!installed(...postgresCommands))('the guide (needs PostgreSQL)', () => {
  beforeAll(async () => {
    postgres = await startPostgres();
  });
  afterAll(() => postgres?.stop());

  test('every code block in the guide has a test', () => {
    expect(BLOCKS.at(-1)!.code).toBe(PAYMENT);
  });

  describe('a reminder', () => {
    test("is due 24 hours after signup, and only goes to users who haven't finished onboarding", async () => {
      const sendReminder = vi.fn(async () => 'sent');
      const app = await open(REMINDER!, { sendReminder });
      const beforeMs = Date.now();
      for (const email of ['new@example.com', 'onboarded@example.com'])
        await transact(app, (tx) => app.signUp(tx, email));
      const job = await app.reminders.get('signup/1');
      expect(job?.state).toBe('delayed');
      expect((job!.dueAtMs! - beforeMs) / HOUR_MS).toBeCloseTo(24, 1);
      expect(sendReminder).not.toHaveBeenCalled();

      await app.pool.query('update users set is_onboarded = true where id = 2');
      for (const id of ['signup/1', 'signup/2']) await app.holdfast.jobs.retry('reminder', id);
      await waitForJobs(app, 'completed', 2);
      expect(sendReminder.mock.calls).toEqual([['new@example.com', expect.any(String)]]);
    });

    test('can be cancelled until it has been sent, and its ID stays taken', async () => {
      const app = await open(REMINDER!, { sendReminder: async () => 'sent' });
      const cancel = (id: string) => app.holdfast.jobs.cancel('reminder', id);
      for (const email of ['cancelled@example.com', 'sent@example.com'])
        await transact(app, (tx) => app.signUp(tx, email));
      await cancel('signup/1');
      await app.reminders.enqueue({ userId: 1 }, { id: 'signup/1', delay: '1h' });
      expect(await app.reminders.get('signup/1')).toMatchObject({ state: 'cancelled' });

      await app.holdfast.jobs.retry('reminder', 'signup/2');
      await waitForJobs(app, 'completed', 1);
      await expect(cancel('signup/2')).rejects.toMatchObject({ code: 'conflict' });
      await expect(cancel('signup/3')).rejects.toMatchObject({ code: 'not-found' });
    });

    async function countRemindersAfterRollback(change?: Change): Promise<number> {
      const app = await open(REMINDER!, {}, change);
      const failedSignup = transact(app, async (tx) => {
        await app.signUp(tx, 'new@example.com');
        throw new Error('declined');
      });
      await expect(failedSignup).rejects.toThrow('declined');
      return await countJobs(app, 'delayed');
    }

    test('is rolled back with its signup', async () => {
      expect(await countRemindersAfterRollback()).toBe(0);
    });

    test('control: without tx, it outlives a signup that was rolled back', async () => {
      expect(await countRemindersAfterRollback([' tx, delay', ' delay'])).toBe(1);
    });
  });

  describe('webhooks', () => {
    /** The first event fails once, so it's backing off when the second one arrives. */
    async function findFinalPlan(change?: Change): Promise<string> {
      const app = await open(WEBHOOKS!, {}, change);
      await app.pool.query(`insert into accounts values ('a', 'free'), ('b', 'free');
        alter table accounts add constraint outage check (plan <> 'trial')`);
      const first = { id: '1', accountId: 'a', plan: 'trial' };
      await app.receiveWebhook(first);
      const hasFailed = async () => (await app.webhooks.get('1'))?.error !== undefined;
      await eventually(hasFailed, 'the first attempt to fail', PATIENCE_MS);
      await app.receiveWebhook({ id: '2', accountId: 'a', plan: 'pro' });
      await app.receiveWebhook({ id: '3', accountId: 'b', plan: 'pro' });
      // Another account's event doesn't have to wait. In the control, neither does the second
      // event.
      await waitForJobs(app, 'completed', change ? 2 : 1);
      await app.pool.query('alter table accounts drop constraint outage');
      await app.receiveWebhook(first);
      await waitForJobs(app, 'completed', 3);
      return (await app.pool.query("select plan from accounts where id = 'a'")).rows[0].plan;
    }

    test('for one account are applied in order, even if the first one is retried', async () => {
      expect(await findFinalPlan()).toBe('pro');
    });

    test('control: without the ordering key, the older event overwrites the newer one', async () => {
      expect(await findFinalPlan([', orderingKey: event.accountId', ''])).toBe('trial');
    });
  });

  describe('outgoing webhooks', () => {
    /** The receiver rejects the first four requests, which is one more than the default retries. */
    async function listDelivered(change?: Change): Promise<string[]> {
      const delivered: string[] = [];
      let requests = 0;
      const fetch = async (_url: string, { headers }: { headers: Record<string, string> }) => {
        if (++requests <= 4) return new Response('', { status: 500 });
        delivered.push(headers['webhook-id']!);
        return new Response('');
      };
      const app = await open(DELIVERIES!, { fetch }, change);
      await transact(app, async (tx) => {
        for (const id of ['1', '2']) await app.sendWebhook(tx, { url: 'shop', event: { id } });
      });
      await eventually(() => delivered.includes('2'), 'the second event', 2 * PATIENCE_MS);
      return delivered;
    }

    test('stay in order while the receiver is down', async () => {
      expect(await listDelivered()).toEqual(['1', '2']);
    }, 90_000);

    test('control: with the default retries, the first event is skipped', async () => {
      expect(await listDelivered(['retries: 84, ', ''])).toEqual(['2']);
    });
  });

  describe('reindexing', () => {
    /** Commits three edits, and then a fourth while the first run is in progress. */
    async function listIndexedBodies(change?: Change): Promise<string[]> {
      const bodies: string[] = [];
      const [running, edited] = [Promise.withResolvers<void>(), Promise.withResolvers<void>()];
      const updateSearchIndex = async ({ body }: { body: string }): Promise<void> => {
        running.resolve();
        await edited.promise;
        bodies.push(body);
      };
      const app = await open(REINDEX!, { updateSearchIndex }, change);
      await app.pool.query("insert into documents values ('d', '')");
      await transact(app, async (tx) => {
        for (const body of ['one', 'two', 'three']) await app.saveDocument(tx, 'd', body);
      });
      await running.promise;
      await transact(app, (tx) => app.saveDocument(tx, 'd', 'four'));
      edited.resolve();
      const unfinished = "holdfast_guard.jobs where state not in ('completed', 'skipped')";
      await eventually(async () => (await count(app, unfinished)) === 0, 'all runs', PATIENCE_MS);
      return bodies;
    }

    test('runs once for a burst of edits, and once more for an edit during that run', async () => {
      expect(await listIndexedBodies()).toEqual(['three', 'four']);
    });

    test('control: without coalesce, reindexing runs for every edit', async () => {
      expect(await listIndexedBodies(['coalesce: true', 'coalesce: false'])).toHaveLength(4);
    });
  });

  describe('a timer', () => {
    const inMs = (ms: number): Date => new Date(Date.now() + ms);

    async function openCart(change?: Change): Promise<App> {
      const cancel = `async function cancel(cartId) { ${CANCEL} return count; }`;
      const app = await open(TIMER + cancel, {}, change);
      await app.pool.query("insert into carts values ('c', 'infinity')");
      return app;
    }

    test('fires at its latest deadline, whether that moved earlier or later', async () => {
      const app = await openCart();
      await transact(app, async (tx) => {
        for (const ms of [0, HOUR_MS, 2 * HOUR_MS]) await app.resetTimer(tx, 'c', inMs(ms));
      });
      await waitForJobs(app, 'completed', 1);
      expect(await count(app, 'carts')).toBe(1);
      expect(await countJobs(app, 'delayed')).toBe(1);

      await transact(app, (tx) => app.resetTimer(tx, 'c', inMs(200)));
      await eventually(async () => (await count(app, 'carts')) === 0, 'the expiry', PATIENCE_MS);
    });

    /** The reset locks the cart before the timer starts, and commits after that. */
    async function countCartsAfterLateReset(change?: Change): Promise<number> {
      const app = await openCart(change);
      await transact(app, async (tx) => {
        await app.resetTimer(tx, 'c', inMs(HOUR_MS));
        await tx.query("update carts set expires_at = now() - interval '1s'");
      });
      const { rows } = await app.pool.query('select id from holdfast_guard.jobs');
      await transact(app, async (tx) => {
        await app.resetTimer(tx, 'c', inMs(HOUR_MS));
        await app.holdfast.jobs.retry('expire-cart', rows[0].id);
        await waitForRowLock(app);
      });
      await waitForJobs(app, 'completed', 1);
      return await count(app, 'carts');
    }

    test("honors a reset that commits just after the timer's job has started", async () => {
      expect(await countCartsAfterLateReset()).toBe(1);
    });

    test("control: if the timer doesn't check the deadline, it deletes the cart anyway", async () => {
      expect(await countCartsAfterLateReset(['if (cart.is_due)', 'if (true)'])).toBe(0);
    });

    test('control: without the row lock, the timer misses a reset that commits just after it starts', async () => {
      expect(await countCartsAfterLateReset([' for update', ''])).toBe(0);
    });

    test("can be cancelled by key, which leaves other carts' timers alone", async () => {
      const app = await openCart();
      for (const id of ['c', 'c', 'other'])
        await transact(app, (tx) => app.resetTimer(tx, id, inMs(HOUR_MS)));
      expect(await app.cancel('c')).toBe(2);
      expect(await countJobs(app, 'delayed')).toBe(1);
    });
  });

  test('a payment snoozes on 429, fails on 402, and is in doubt after any other error', async () => {
    const charge = (status: string) => Promise.reject({ status: Number(status) });
    const app = await open(PAYMENT!, { charge });
    for (const orderId of ['429', '402', '500'])
      await app.payments.enqueue({ orderId }, { id: orderId });
    for (const state of ['delayed', 'failed', 'in-doubt'] as const)
      await waitForJobs(app, state, 1);
    expect((await app.holdfast.effects.list()).items).toMatchObject([{ id: 'charge/500' }]);
  });

  test('a download snoozes on 429, and fails on 404 without a retry', async () => {
    const fetch = async (url: string) => new Response('', { status: Number(url) });
    const app = await open(SNOOZE!, { fetch });
    for (const url of ['429', '404']) await app.downloads.enqueue({ url }, { id: url });
    await Promise.all([waitForJobs(app, 'delayed', 1), waitForJobs(app, 'failed', 1)]);
    expect(await app.downloads.get('429')).toMatchObject({ state: 'delayed', error: undefined });
    expect(await app.downloads.get('404')).toMatchObject({ state: 'failed', attempts: 1 });
  });
});
