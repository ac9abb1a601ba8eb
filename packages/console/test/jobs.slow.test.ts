/**
 * Tests the console's pages for jobs, effects, and database schedules in a real browser, with real
 * workers.
 */

import pg from 'pg';
import { type Browser, chromium } from 'playwright-core';
import { afterAll, beforeAll, describe, expect, onTestFinished, test } from 'vitest';
import { temporaryDirectory } from '#support/directory.ts';
import { lockNetwork, NETWORK_LOCK_MS } from '#support/network-lock.ts';
import { hasPostgres } from '#support/postgres-backend.ts';
import { installed } from '#support/servers/daemon.ts';
import { STORES } from '#support/stores/index.ts';
import { buildConsole } from '../../../scripts/console.mjs';
import { locate } from '../../../scripts/packages.mjs';
import { listenAt } from '../../holdfast/src/cli/address.ts';
import type { Holdfast } from '../../holdfast/src/database/holdfast.ts';
import { loopbackServer } from '../../holdfast/src/http/loopback-server.ts';

const WAIT_MS = 20_000;

function fail(message: string): Promise<never> {
  return Promise.reject(new Error(message));
}

describe.skipIf(!installed('chromium') || !hasPostgres)('the console with a database', () => {
  let browser: Browser;

  beforeAll(lockNetwork, NETWORK_LOCK_MS);
  beforeAll(async () => {
    expect(await buildConsole()).toBeUndefined();
    const executablePath = locate('chromium')!;
    browser = await chromium.launch({ executablePath, args: ['--no-sandbox'] });
  });
  afterAll(() => browser?.close());

  async function start({ allowActions = true } = {}) {
    const cleanup = (end: () => unknown) => onTestFinished(async () => void (await end()));
    const store = await STORES.postgres();
    const { address } = await store.start({ cleanup, scratch: temporaryDirectory() });
    const notes = await store.open(address);
    cleanup(() => notes.close());
    const holdfast = (await notes.guard({ log: () => {} })) as Holdfast<unknown>;
    cleanup(() => holdfast.close());
    const server = loopbackServer(
      holdfast.console({ path: '/', authorize: () => true, allowActions }),
    );
    cleanup(() => server.close().closeAllConnections());
    const url = `http://${await listenAt(server)}/`;
    const page = await browser.newPage({ viewport: { width: 1280, height: 720 } });
    page.setDefaultTimeout(WAIT_MS);
    const errors: string[] = [];
    page.on('console', (line) => line.type() === 'error' && errors.push(line.text()));
    page.on('pageerror', (error) => errors.push(error.message));
    cleanup(() => page.close().then(() => expect(errors).toEqual([])));
    await page.goto(url);
    return {
      holdfast,
      address,
      page,
      visit: (route: string) => page.goto(`${url}#/${route}`),
      click: (role: 'link' | 'button', name: string | RegExp) =>
        page.getByRole(role, { name, exact: true }).click(),
      texts: (selector: string) =>
        expect.poll(() => page.locator(selector).allTextContents(), { timeout: WAIT_MS }),
    };
  }

  test('hides the lock pages until the database has a lock backend', async () => {
    const { holdfast, texts } = await start();
    const pages = ['Overview', 'Jobs', 'Effects', 'Schedules'];
    await texts('header nav a').toEqual(pages);
    await holdfast.locks.acquire('printer');
    await texts('header nav a').toEqual([...pages, 'Locks', 'Rejected writes']);
  });

  test('collapses its menu when the console is narrow, even in a wide window', async () => {
    const { page, click } = await start();
    const jobs = page.getByRole('link', { name: 'Jobs', exact: true });
    await jobs.waitFor();
    await page.evaluate(`document.body.style.paddingLeft = '890px'`);
    await jobs.waitFor({ state: 'hidden' });
    await click('button', 'Menu');
    await jobs.click();
    await page.getByText('There are no jobs yet').waitFor();
    expect(await jobs.isVisible()).toBe(false);
  });

  test('has a tab with a count for each state, a chart, and a filter for the job type', async () => {
    const { holdfast, page, visit, click, texts } = await start();
    const emails = holdfast.defineJob('email', (_, { id }) => id === 'bad' && fail('bounced'), {
      retries: 0,
    });
    await emails.enqueueMany([{ id: 'a' }, { id: 'b' }, { id: 'bad' }]);
    await holdfast.defineJob('export').enqueue(undefined, { id: 'later', delay: '1h' });
    await visit('jobs');
    const usedTabs = '.tabs a:has(.count:not(:text-is("0")))';
    await texts(usedTabs).toEqual(['Delayed 1', 'Failed 1', 'Completed 2']);
    await page.getByRole('img', { name: /^2 jobs completed and 1 failed/ }).waitFor();
    expect(await page.locator('.plot rect.failed:not([height="0"])').count()).toBe(1);

    await click('link', 'Failed 1');
    await texts('a.row').toEqual([expect.stringMatching(/^badError: bounced.*Failed.*\d m?s/)]);
    expect(await page.getByText('Retry all failed').count()).toBe(0);
    await page.getByLabel('Job type').selectOption('email');
    await texts(usedTabs).toEqual(['Failed 1', 'Completed 2']);
    await click('button', 'Cancel all failed');
    await click('button', 'Confirm');
    await page.getByText('There are no failed jobs').waitFor();
    await page.getByText('Cancelled 1 failed job').waitFor();
  });

  test('shows the exact size of a backlog, but caps the count of finished jobs', async () => {
    const { holdfast, visit, texts } = await start();
    const jobs = holdfast.defineJob('import');
    const key = { orderingKey: 'file' };
    await jobs.enqueueMany(Array.from({ length: 10_001 }, () => key));
    await visit('jobs');
    await texts('.tabs a:has-text("Waiting")').toEqual(['Waiting 10,001']);
    await jobs.cancel(key);
    await texts('.tabs a:has-text("Cancelled")').toEqual(['Cancelled 10,000+']);
  });

  test('finds a job by its ID or ordering key without knowing its type', async () => {
    const { holdfast, page, visit, texts } = await start();
    await holdfast.defineJob('email').enqueue(undefined, { id: 'order/42' });
    await holdfast.defineJob('sync').enqueue(undefined, { id: 'event/1', orderingKey: 'acme' });
    const search = async (text: string) => {
      await page.getByRole('searchbox').fill(text);
      await page.keyboard.press('Enter');
    };
    await visit('jobs');
    await search(' order/42 ');
    await texts('a.row b').toEqual(['order/42']);
    await search('acme');
    await texts('a.row b').toEqual(['event/1']);
    await search('ORDER');
    await page.getByText("There's no exact match").waitFor();
    await texts('a.row b').toEqual(['order/42']);
    await search('missing');
    await page.getByText('No jobs found').waitFor();
    await visit('jobs?orderingKey=acme');
    await texts('a.row b').toEqual(['event/1']);
  });

  test("shows a job's history, including a failed attempt, a checkpoint, and an effect", async () => {
    const { holdfast, page, visit, click, texts } = await start();
    let attempts = 0;
    const imports = holdfast.defineJob(
      'import',
      async (_: { file: string }, job) => {
        if (++attempts === 1) await fail('disk full');
        await job.saveCheckpoint(1);
        await job.effect('notify', () => 'sent');
      },
      { initialCheckpoint: 0, backoff: '10ms' },
    );
    await imports.enqueueAndWait({ file: 'january.csv' }, { id: 'january' });
    await visit('jobs/january?name=import');
    await texts('.story b').toEqual([
      'Enqueued',
      'Attempt 1 threw an error',
      'Attempt 2 started',
      'Saved a checkpoint',
      'Called an external API',
      'Completed',
    ]);
    await texts('.story li:has(time) b').toContain('Enqueued');
    await texts('.story li:has-text("Attempt") p').toContainEqual(
      expect.stringMatching(/^On .+\. It ran for [\d.]+ m?s\.$/),
    );
    expect(await page.locator('main').textContent()).not.toMatch(/disk full|january\.csv/);
    await click('button', 'Show payload, result, and errors');
    await texts('.hidden-data dl').toEqual([
      expect.stringMatching(/january\.csv.*Attempt 1\nError: disk full/s),
    ]);
  });

  test("lists an external call before the error that it caused in a job's history", async () => {
    const { holdfast, visit, texts } = await start();
    const payments = holdfast.defineJob(
      'payment',
      (_, job) => job.effect('charge', () => fail('declined'), { hadNoEffect: () => true }),
      { retries: 0 },
    );
    await expect(payments.enqueueAndWait(undefined, { id: 'a' })).rejects.toThrow();
    await visit('jobs/a?name=payment');
    await texts('.story b').toEqual([
      'Enqueued',
      'Called an external API',
      'Attempt 1 threw an error',
      'Failed',
    ]);
  });

  test('says how many attempts are missing from a long history', async () => {
    const { holdfast, visit, texts } = await start();
    const imports = holdfast.defineJob('import', () => fail('no'), { retries: 11, backoff: 0 });
    await expect(imports.enqueueAndWait(undefined, { id: 'a' })).rejects.toThrow();
    await visit('jobs/a?name=import');
    await texts('.story b').toEqual([
      'Enqueued',
      '2 earlier attempts',
      ...Array.from({ length: 10 }, (_, at) => `Attempt ${at + 3} threw an error`),
      'Failed',
    ]);
  });

  test("shows a job's progress and unique key in the list and on its page", async () => {
    const { holdfast, page, visit, click, texts } = await start();
    const end = Promise.withResolvers<void>();
    const exports = holdfast.defineJob('export', (_, job) => {
      job.updateProgress(42);
      return end.promise;
    });
    await exports.enqueue(undefined, { id: 'a', uniqueKey: 'report/7' });
    const bar = page.getByRole('progressbar', { name: 'Progress' });
    await visit('jobs');
    expect(await bar.getAttribute('value')).toBe('42');
    await texts('a.row .note').toEqual(['unique key: report/7']);
    await click('link', /report\/7/);
    await texts('.facts').toEqual([expect.stringMatching(/Progress42%.*Unique keyreport\/7/)]);
    expect(await bar.getAttribute('value')).toBe('42');
    end.resolve();
    await texts('h1 .badge').toEqual(['Completed']);
    expect(await bar.count()).toBe(0);
  });

  test('truncates a large payload or result', async () => {
    const { holdfast, page, visit, click, texts } = await start();
    const rows = Array.from({ length: 2_000_000 }, () => 1);
    await holdfast
      .defineJob('copy', (payload: number[]) => payload)
      .enqueueAndWait(rows, { id: 'a' });
    await visit('jobs/a?name=copy');
    const response = page.waitForResponse(/api=job-data/);
    await click('button', 'Show payload and result');
    expect((await (await response).body()).length).toBeLessThan(10_000);
    await texts('.hidden-data dd:has(pre)').toEqual(
      Array(2).fill(expect.stringMatching(/^\[1,1,.*….*To see all 3\.8 MiB/)),
    );
  });

  test('offers "Cancel and skip onFailure" instead of a retry while a job\'s onFailure is pending', async () => {
    const { holdfast, page, visit, click, texts } = await start();
    const exports = holdfast.defineJob('export', () => fail('no paper'), {
      retries: 0,
      backoff: '1m',
      onFailure: () => fail('no table'),
    });
    await exports.enqueue(undefined, { id: 'a' });
    await visit('jobs');
    await texts('a.row :is(.note, .badge)').toEqual([
      'Error: no paper',
      'onFailure is being retried: Error: no table',
      'Gave up',
    ]);
    await click('link', /no paper/);
    await texts('.story b').toEqual([
      'Enqueued',
      'Attempt 1 threw an error',
      'Gave up',
      'onFailure is pending',
    ]);
    await texts('main button').toEqual([
      'Cancel and skip onFailure',
      'Show payload and full error',
    ]);
    await click('button', 'Cancel and skip onFailure');
    await page.getByText('may never learn that the job failed').waitFor();
    expect(await exports.get('a')).toMatchObject({ failureHandler: 'pending' });
    await click('button', 'Confirm');
    await texts('h1 .badge').toEqual(['Cancelled']);
  });

  test('warns about a failed job only if its onFailure never committed', async () => {
    const { holdfast, page, visit, texts } = await start();
    const exports = holdfast.defineJob('export', () => fail('no paper'), {
      retries: 0,
      backoff: 0,
      onFailure: (_, { id }) => id === 'lost' && fail('no table'),
    });
    for (const id of ['handled', 'lost'])
      await expect(exports.enqueueAndWait(undefined, { id })).rejects.toThrow();
    await page.getByText('such as "lost", and so has its onFailure handler').waitFor();
    await visit('jobs');
    await texts('a.row .rejected').toEqual(['onFailure failed: Error: no table']);
    await visit('jobs/lost?name=export');
    await texts('.notice.alarming').toEqual([expect.stringContaining('never committed')]);
    await texts('.story pre').toEqual(['Error: no paper', 'Error: no table']);
    await visit('jobs/handled?name=export');
    await page.getByText('onFailure committed').waitFor();
    expect(await page.locator('.notice.alarming').count()).toBe(0);
  });

  test("doesn't offer to resume a run whose onFailure is pending", async () => {
    const { holdfast, page, visit, texts } = await start();
    const options = { retries: 0, backoff: '1m', onFailure: () => fail('no table') } as const;
    holdfast.schedule('billing', '0 2 1 * *', () => fail('no paper'), options);
    await expect.poll(() => holdfast.schedules.list(), { timeout: WAIT_MS }).toHaveLength(1);
    await holdfast.schedules.trigger('billing', { extra: true });
    await visit('schedules/billing');
    await page.getByText('The last run has given up').waitFor();
    await texts('a.row .badge').toEqual(['Gave up']);
    await texts('main button').toEqual(['Pause']);
  });

  test('warns before a cancellation erases a payload', async () => {
    const { holdfast, page, visit, click, texts } = await start();
    const resets = holdfast.defineJob<string>('reset', { keepPayload: false });
    await resets.enqueue('secret', { id: 'a' });
    await visit('jobs/a?name=reset');
    await click('button', 'Cancel the job');
    await texts('.confirmation').toEqual([expect.stringContaining('erases its payload')]);
    expect(await resets.get('a')).toMatchObject({ state: 'waiting', payload: 'secret' });
    await click('button', 'Confirm');
    await texts('.notice').toEqual([expect.stringContaining("can't be retried")]);
    await texts('main button').toEqual(['Show payload and result']);
    await click('button', 'Show payload and result');
    await page.getByText("Erased, because the job's type has keepPayload: false").waitFor();
  });

  test('asks again before cancelling all failed jobs erases their payloads', async () => {
    const { holdfast, page, visit, click, texts } = await start();
    const resets = holdfast.defineJob('reset', (_: string) => fail('no'), {
      retries: 0,
      keepPayload: false,
    });
    await expect(resets.enqueueAndWait('secret', { id: 'a' })).rejects.toThrow();
    await visit('jobs?name=reset');
    // The browser would log the rejected request as an error.
    page.removeAllListeners('console');
    await click('button', 'Cancel all failed');
    await click('button', 'Confirm');
    await click('button', 'Cancel all failed and erase their payloads');
    await texts('.confirmation').toEqual([expect.stringContaining("won't be able to retry")]);
    expect(await resets.get('a')).toMatchObject({ state: 'failed', payload: 'secret' });
    await click('button', 'Confirm');
    await page.getByText(/Cancelled 1 failed job.*can't be retried/).waitFor();
  });

  test("explains why a job whose unique key is taken wasn't retried", async () => {
    const { holdfast, page, visit, click } = await start();
    const exports = holdfast.defineJob('export', () => fail('no'), { retries: 0 });
    const key = { uniqueKey: 'report/7' };
    await expect(exports.enqueueAndWait(undefined, { id: 'old', ...key })).rejects.toThrow();
    await exports.enqueue(undefined, { id: 'new', delay: '1h', ...key });
    await visit('jobs?name=export');
    await click('button', 'Retry all failed');
    await page.getByText('Skipped 1 job with a unique key').waitFor();
    await visit('jobs/old?name=export');
    // The browser would log the rejected request as an error.
    page.removeAllListeners('console');
    await click('button', 'Retry now');
    await page.getByText('while the job "new" has its unique key').waitFor();
  });

  test('shows a crash in the history of a job whose worker was lost', async () => {
    const { holdfast, address, page, visit } = await start();
    await holdfast.defineJob('import').enqueue(undefined, { id: 'january' });
    // This is the row that a worker leaves behind when it crashes.
    const pool = new pg.Pool({ connectionString: address });
    await pool.query(`update holdfast_guard.jobs set state = 'running', attempts = 1, holder = 'gone', started_at = due_at,
      worker = gen_random_uuid(), attempt_id = gen_random_uuid()`);
    await pool.end();
    holdfast.defineJob('import', () => {});
    await visit('jobs/january?name=import');
    await page
      .getByText(/Attempt 1 crashed.*On gone.*The worker died/)
      .first()
      .waitFor();
    await page.getByText('Attempt 2 started').waitFor();
  });

  test("resolves an in-doubt effect on its job's page", async () => {
    const { holdfast, page, visit, click, texts } = await start();
    const payments = holdfast.defineJob('pay', (_, job) =>
      job.effect('charge/1', () => fail('socket hang up')),
    );
    await payments.enqueue(undefined, { id: 'order' });
    await visit('jobs/order?name=pay');
    await page.getByText('Did this call go through?').waitFor();
    await texts('h1 .badge').toEqual(['In doubt']);
    expect(await page.locator('.resolution').textContent()).not.toContain('socket hang up');
    await click('button', 'Show the error message and payload');
    await page.locator('.resolution').getByText('socket hang up').waitFor();
    await page.getByLabel('It went through').check();
    await page.getByLabel('as JSON').pressSequentially('"receipt/7"');
    await click('button', 'Resolve');
    await texts('h1 .badge').toEqual(['Completed']);
    await page.getByText('The response is saved').waitFor();
    expect((await payments.get('order'))?.result).toBe('receipt/7');
  });

  test("doesn't offer any action or data when it's read-only", async () => {
    const { holdfast, page, visit, texts } = await start({ allowActions: false });
    const payments = holdfast.defineJob('pay', (_, job) => job.effect('charge', () => fail('no')));
    await payments.enqueue(undefined, { id: 'order' });
    await visit('jobs/order?name=pay');
    await texts('p:has-text("This console is read-only")').toHaveLength(2);
    expect(await page.locator('main :is(button, input)').count()).toBe(0);
  });

  test("charts the newest jobs of a batch that's too large to read completely", async () => {
    const { holdfast, address, page, visit } = await start();
    await holdfast
      .defineJob('bill')
      .enqueueMany(Array.from({ length: 12_000 }, (_, at) => ({ id: `${100_000 + at}` })));
    // The jobs share one due time, and ran in the order of their IDs.
    const pool = new pg.Pool({ connectionString: address });
    const ranAt = `now() - interval '5 ms' * (112000 - id::int)`;
    await pool.query(`update holdfast_guard.jobs set state = 'completed', started_at = ${ranAt}, updated_at = ${ranAt},
      due_at = date_trunc('second', now()) - interval '2 min', expires_at = now() + interval '1 day'`);
    await pool.end();
    await visit('jobs');
    await page.getByRole('img', { name: /^5000 jobs completed/ }).waitFor();
  });

  test("doesn't retry a job that has changed since the page showed it", async () => {
    const { holdfast, page, visit, click } = await start();
    let runs = 0;
    const emails = holdfast.defineJob('email', () => fail(`run ${++runs}`), { atMostOnce: true });
    await emails.enqueue(undefined, { id: 'a' });
    await visit('jobs/a?name=email');
    await page.getByText('run 1').waitFor();
    await click('button', 'Retry now');
    await page.route(/api=job(&|$)/, () => {});
    await holdfast.jobs.retry('email', 'a', { force: true });
    await expect
      .poll(() => emails.get('a'), { timeout: WAIT_MS })
      .toMatchObject({ state: 'failed', attempts: 2 });
    // The browser would log the rejected request as an error.
    page.removeAllListeners('console');
    await click('button', 'Confirm');
    await page.getByText('The job changed after this page loaded it').waitFor();
    expect(await emails.get('a')).toMatchObject({ state: 'failed', attempts: 2 });
  });

  test("doesn't offer to retry a job that's already in the queue", async () => {
    const { holdfast, page, visit } = await start();
    await holdfast.defineJob('export').enqueue(undefined, { id: 'a' });
    await visit('jobs/a?name=export');
    await page.getByRole('button', { name: 'Cancel the job' }).waitFor();
    await page.getByRole('button', { name: 'Retry now' }).waitFor({ state: 'detached' });
  });

  test('says that resuming a scheduled run skipped its failed atMostOnce job', async () => {
    const { holdfast, page, visit, click } = await start();
    const emails = holdfast.defineJob('email', () => fail('bounced'), { atMostOnce: true });
    await holdfast
      .schedule('news', '0 2 1 * *', (tx) => emails.enqueue(undefined, { tx }))
      .triggerAndWait({ extra: true });
    await visit('schedules/news');
    await page.getByText('jobs: 1 failed').waitFor();
    await click('button', 'Resume the last run');
    await page.getByText(/Skipped 1 job with atMostOnce/).waitFor();

    await click('button', 'Pause');
    const unpause = page.getByRole('button', { name: 'Unpause' });
    await unpause.waitFor();
    const isSent = page.waitForRequest(/api=resume/, { timeout: 3_000 }).then(
      () => true,
      () => false,
    );
    await unpause.dispatchEvent('click', { detail: 2 });
    expect(await isSent).toBe(false);
  });

  test.each([
    ['the overview', '', 'Retry all'],
    ['the list of jobs', 'jobs?name=sync', 'Retry all failed'],
    ["the schedule's page", 'schedules/nightly', 'Resume the last run'],
  ])('a bulk retry from %s warns before it retries ordered jobs', async (_, route, label) => {
    const { holdfast, page, visit, click, texts } = await start();
    const sync = holdfast.defineJob('sync', (_, job) => job.attempt > 1 || fail('timeout'), {
      retries: 0,
    });
    const entries = ['a', 'b'].map((id) => ({ id, orderingKey: 'acme' }));
    await holdfast
      .schedule('nightly', '0 2 1 * *', (tx) => sync.enqueueMany(entries, { tx }))
      .triggerAndWait({ extra: true });
    await expect(sync.enqueueAndWait(undefined, { id: 'b' })).rejects.toThrow();
    await visit(route);
    await click('button', label);
    await page.getByText('Skipped 2 jobs with an ordering key').waitFor();
    await click('button', 'Retry 2 jobs with an ordering key');
    await texts('.confirmation').toEqual([expect.stringContaining('may already have run')]);
    expect((await sync.get('a'))!.state).toBe('failed');
    await click('button', 'Confirm');
    await expect
      .poll(async () => (await sync.get('b'))!.state, { timeout: WAIT_MS })
      .toBe('completed');
  });

  test('warns that retrying an atMostOnce job with an ordering key may run it twice and out of order', async () => {
    const { holdfast, page, visit, click, texts } = await start();
    const sync = holdfast.defineJob('sync', (_, job) => job.attempt > 1 || fail('timeout'), {
      atMostOnce: true,
    });
    await expect(
      sync.enqueueAndWait(undefined, { id: 'a', orderingKey: 'acme' }),
    ).rejects.toThrow();
    await visit('jobs/a?name=sync');
    await click('button', 'Retry now');
    await texts('.confirmation').toEqual([expect.stringMatching(/twice.*may already have run/)]);
    await page.getByRole('button', { name: 'Confirm' }).click();
    await texts('h1 .badge').toEqual(['Completed']);
  });

  test('runs, pauses, and resumes a schedule in the database', async () => {
    const { holdfast, page, click } = await start();
    holdfast.schedule('billing', '0 2 1 * *', () => fail('no paper'));
    await click('link', 'Schedules');
    await page.locator('a.row', { hasText: 'billing' }).click();
    await page.getByText("This schedule hasn't run yet").waitFor();
    await click('button', 'Run now');
    await click('button', 'Confirm');
    await page.locator('.row', { hasText: 'no paper' }).getByText('failed').waitFor();
    await click('button', 'Pause');
    await page.getByRole('button', { name: 'Unpause' }).waitFor();
    expect(await holdfast.schedules.list()).toMatchObject([{ isPaused: true }]);
    await click('button', 'Unpause');
    await page.getByRole('button', { name: 'Pause', exact: true }).waitFor();
    expect(await holdfast.schedules.list()).toMatchObject([{ isPaused: false }]);
  });

  test('links a blocked ordering key to the job that blocks it', async () => {
    const { holdfast, page, click, texts } = await start();
    const sync = holdfast.defineJob(
      'sync',
      (_, job) => job.id === 'first' && job.effect('push', () => fail('timed out')),
      { coalesce: true },
    );
    await sync.enqueue(undefined, { id: 'first', orderingKey: 'account/7' });
    await page.getByText('is blocked by the in-doubt job "first"').waitFor();
    for (const id of ['second', 'third'])
      await sync.enqueue(undefined, { id, orderingKey: 'account/7' });
    await sync.enqueue(undefined, { id: 'other', orderingKey: 'account/8', delay: '1h' });
    await page.getByText('with 2 jobs waiting').waitFor();
    await click('link', "View the key's jobs");
    await texts('a.row b').toEqual(['first', 'second', 'third']);
    await texts('a.row .note').toEqual([
      'waiting for the effect "push"',
      ...Array(2).fill('waiting for job "first"'),
    ]);
    expect(await page.getByText('Retry all failed').count()).toBe(0);

    await click('link', /^third/);
    await texts('.story li:last-child p').toEqual([
      'Waiting for first, which holds account/7 and is in doubt. This job is in line behind 1 job, right after second.',
    ]);
    await texts('.facts').toEqual([expect.stringContaining('Waiting for the key2 jobs')]);
    const waiting = page.url();
    await click('link', 'first');
    await page.getByText('(held by this job)').waitFor();
    await click('button', 'Cancel the job');
    await page.getByText("this job's effect is still in doubt").waitFor();
    expect((await sync.get('first'))?.state).toBe('in-doubt');
    await click('button', 'Confirm');

    await page.goto(waiting);
    await page.locator('.story li', { hasText: 'Coalesced into' }).getByText('second').click();
    await texts('h1').toEqual(['second Completed']);
  });

  test('shows when a delayed job is due, and runs it early only after a confirmation', async () => {
    const { holdfast, page, click, texts } = await start();
    const reminders = holdfast.defineJob('remind', () => {});
    await reminders.enqueue(undefined, { id: 'welcome/ada', delay: '24h' });
    await click('link', '1 Delayed');
    await page.getByText('due in 24 h').waitFor();
    await click('link', /^welcome/);
    await page.locator('.story').getByText('Due in 24 h').waitFor();
    await click('button', 'Run now');
    await page.getByText("This skips the rest of the job's delay").waitFor();
    expect((await reminders.get('welcome/ada'))?.state).toBe('delayed');
    await click('button', 'Confirm');
    await texts('h1 .badge').toEqual(['Completed']);
  });
});
