/**
 * Tests the console in Chromium.
 *
 * - On each backend, a busy but healthy application must show no problems. We then cause four
 *   problems, and the console must report each one within 10 s.
 * - Five invoices fail, and a worker is killed during a payment. The console must show both causes
 *   without truncating any IDs or keys. After repairs in the browser, each customer must have paid
 *   once. The control only reads the lock backend, so it misses both causes.
 * - With a million jobs on PostgreSQL, each page should load within a second, and must not scan a
 *   whole table.
 * - In each framework, a read-only console receives many variations of every action, and must not
 *   change anything. The control receives the same requests with `allowActions` on, and loses its
 *   lock.
 * - axe-core checks every view in wide and narrow layouts, and in light and dark themes.
 *   `--screenshots FOLDER` saves the views.
 *
 * Select parts with `--only redis,jobs,million,views,next`. Next.js is cached in `.cache/console`.
 */

import { setTimeout as pause } from 'node:timers/promises';
import axe from 'axe-core';
import type { Page } from 'playwright-core';
import { waitUntilStored } from '#support/schedules.ts';
import { eventually } from '#support/waiting.ts';
import { consoleHandler } from '../../../packages/holdfast/src/http/index.ts';
import type { LockClient } from '../../../packages/holdfast/src/index.ts';
import type { Effects } from '../../../packages/holdfast/src/model/jobs.ts';
import { CONSOLE_HEADER } from '../../../packages/holdfast/src/operator/console/protocol.ts';
import type { Context, Experiment } from '../../../scripts/experiment.ts';
import { withBackend } from '../support/backends.ts';
import { findFaults, inspectView } from './console/accessibility.ts';
import { CUSTOMERS, startBilling } from './console/billing.ts';
import { listen, MOUNT, openBrowser, openClient, startConsole } from './console/browser.ts';
import { FRAMEWORKS, LOGIN } from './console/frameworks.ts';
import { listPages, startBusyShop, timePage } from './console/million.ts';
import { EU, EXPECTED, startWorkload } from './console/workload.ts';

const NAMED_MS_MAX = 10_000;
/**
 * How long to watch for false alarms. It's longer than detecting a deadlock or a hot lock takes.
 */
const HEALTHY_MS = 7_000;
const LOAD_MS_MAX = 1_000;
/** The route of each view, and a selector that only matches once the view's data has loaded. */
const VIEWS = {
  overview: '.cycle',
  locks: 'a.row .deadlocked',
  [`queue/${encodeURIComponent(EU)}`]: '.lock-request p',
  'queue/inventory': '.tenure.past',
  distributions: '.rows details',
  schedules: '.rows .row',
  'schedules/billing': '.rows .row',
  rejections: '.rows .row',
};
const AFTER_KILL = {
  'failed-job': /5 "invoice" jobs have failed/,
  'effect-in-doubt': /the effect "charge.2026-12.customer-/,
};
const RECEIPT = 'receipt-7731';

interface Trial extends Context {
  readonly page: Page;
  readonly url: string;
  readonly part: string;
  readonly control: Record<string, boolean>;
  check(what: string, value: number, isGood: boolean): void;
  /**
   * Like `check`, but for a speed target. Missing it doesn't fail the proof, because speed depends
   * on the machine.
   */
  checkTarget(what: string, value: number, isGood: boolean): void;
}

const PARTS = [
  ...['directory', 'postgres', 'redis'].map((backend) => [backend, backend, findTroubles] as const),
  ['jobs', 'postgres', repairBilling] as const,
  ['million', 'postgres', browseMillion] as const,
  ['views', 'directory', checkViews] as const,
  ...Object.keys(FRAMEWORKS).map((name) => [name, 'directory', attackMounted] as const),
];

export const experiment: Experiment = {
  about:
    'the console diagnoses problems, repairs a billing run, handles a million jobs, and is accessible',
  needs: { chromium: 'chromium', initdb: 'postgresql', 'redis-server': 'redis-server' },
  async run(context) {
    const { only } = context.options;
    // Always include the Express part, so that every run has a control.
    const parts = PARTS.filter(([part]) => !only || `express,${only}`.split(',').includes(part));
    const page = await openBrowser(context);
    const results: Record<string, number> = {};
    const control: Record<string, boolean> = {};
    let ok = true;
    let meetsTargets = true;
    for (const [part, backend, runPart] of parts) {
      const check: Trial['check'] = (what, value, isGood) => {
        results[`${part}: ${what}`] = value;
        ok &&= isGood;
        if (!isGood) context.log(`FAILED ${part}: ${what}: ${value}`);
      };
      const checkTarget: Trial['check'] = (what, value, isGood) => {
        results[`${part}: ${what}`] = value;
        meetsTargets &&= isGood;
      };
      context.log(part);
      page
        .removeAllListeners('pageerror')
        .on('pageerror', ({ message }) => check(message, 1, false));
      await withBackend(context, backend, async ({ url }, inner) => {
        await runPart({ ...inner, page, url, part, control, check, checkTarget });
        await page.goto('about:blank');
      });
    }
    const broke = Object.values(control).every(Boolean);
    return { ok: ok && broke, meetsTargets, results, control: { broke, ...control } };
  },
};

async function findTroubles(trial: Trial): Promise<void> {
  const { page, url, check } = trial;
  const workload = await startWorkload(trial, url);
  await page.goto(await startConsole(trial, url));
  await page.getByText('Nothing needs attention').waitFor();
  let alarms = 0;
  for (const untilMs = Date.now() + HEALTHY_MS; Date.now() < untilMs; await pause(250))
    if (!(await page.getByText('Nothing needs attention').isVisible())) alarms++;
  check('healthy lock cycles', workload.countCycles(), workload.countCycles() > 100);
  check('false alarms', alarms, alarms === 0);

  const beganMs = Date.now();
  const waitForKind = async ([kind, texts]: [string, readonly RegExp[]]): Promise<void> => {
    const card = texts.reduce(
      (found, hasText) => found.filter({ hasText }),
      page.locator(`.trouble.${kind}`),
    );
    await card
      .waitFor({ timeout: 1.5 * NAMED_MS_MAX })
      .catch(async () => trial.log(await page.locator('main').ariaSnapshot()));
    const tookMs = Date.now() - beganMs;
    check(`${kind} named after ms`, tookMs, tookMs <= NAMED_MS_MAX);
  };
  await Promise.all([workload.causeTroubles(), ...Object.entries(EXPECTED).map(waitForKind)]);
}

async function repairBilling(trial: Trial): Promise<void> {
  const { page, url, check } = trial;
  const billing = await startBilling(trial, url);
  const { holdfast, payments } = billing;
  const address = await listen(trial, holdfast.console({ ...MOUNT, allowActions: true }));
  const traffic: Promise<string>[] = [];
  page.on('response', (response) =>
    traffic.push(
      Promise.resolve(response.url()),
      response.text().catch(() => ''),
    ),
  );
  const workers = [billing.startWorker(), billing.startWorker()];
  await page.goto(`${address}#/schedules/billing`);
  await click(page, 'Run now', 'Confirm', 'Overview');
  const job = { name: 'invoice', id: `2026-12/${await billing.lastPayment}` };
  const { holder } = (await holdfast.jobs.get(job.name, job.id))!;
  workers.find(({ pid }) => holder!.endsWith(`:${pid})`))!.kill('SIGKILL');
  const killedMs = Date.now();
  for (const [kind, text] of Object.entries(AFTER_KILL)) {
    await page.locator(`.trouble.${kind}`).getByText(text).waitFor();
    const tookMs = Date.now() - killedMs;
    check(`${kind} named after ms`, tookMs, tookMs <= NAMED_MS_MAX);
  }
  const findings = await page.locator('.trouble li').count();
  check('findings for two causes', findings, findings === 2);
  await inspectIncident(trial);

  await page.goto(await startConsole(trial, url));
  await page.locator('.stats').waitFor();
  trial.control['without the database, the failed billing goes unnoticed'] = await page
    .getByText('Nothing needs attention')
    .isVisible();

  await page.goto(address);
  await resolveInBrowser(page, holdfast.effects);
  billing.addAddresses();
  await click(page, 'Schedules', /^billing/, 'Resume the last run');
  await eventually(
    async () => (await holdfast.jobs.list({ limit: 1 })).items[0]?.state === 'completed',
    'the last invoice',
  );
  await page.getByRole('button', { name: 'Run now', exact: true }).dblclick();
  await click(page, 'Overview');
  await page.getByText('Nothing needs attention').waitFor();
  const { length: runs } = (await holdfast.schedules.history('billing')).items;
  check('runs after further clicks on Run now', runs, runs === 1);
  check(
    `payments of ${CUSTOMERS.length} customers`,
    payments.length,
    `${payments.toSorted()}` === `${CUSTOMERS}`,
  );

  page.removeAllListeners('response');
  const leaks = (await Promise.all(traffic)).filter(
    (text) => text.includes(RECEIPT) || text.includes('@example.com'),
  ).length;
  check('URLs and responses with a payload or the response', leaks, leaks === 0);
  await page.goto(`${address}#/jobs/${encodeURIComponent(job.id)}?name=${job.name}`);
  await click(page, /^Show payload/);
  await page.getByText(RECEIPT).waitFor();
}

/** Clicks on links and buttons, one after the other. */
async function click(page: Page, ...names: readonly (string | RegExp)[]): Promise<void> {
  for (const name of names) {
    const find = (role: 'link' | 'button') => page.getByRole(role, { name, exact: true });
    await find('link').or(find('button')).first().click();
  }
}

/**
 * Checks the accessibility of each view of the billing incident, and cancels and retries a job
 * along the way.
 */
async function inspectIncident(trial: Trial): Promise<void> {
  const { page, check, log } = trial;
  const faults: string[] = [];
  await page.evaluate(axe.source);
  for (const [view, clicks, loaded] of [
    ['overview', [], 'Retry all'],
    ['effect', ['Resolve the effect'], 'It went through'],
    ['effects', ['Effects'], 'Idempotency key'],
    ['schedules', ['Schedules'], 'jobs: 5 failed, 1 in-doubt'],
    ['runs', [/^billing/], /^jobs: 5 failed/],
    ['items', [/jobs: 5 failed/], 'waiting for the effect'],
    ['jobs', ['Overview', /^invoice/, 'Next page', 'Cancel all failed'], 'First page'],
    ['job', ['First page', /has no address/, 'Cancel the job'], 'To undo the cancellation'],
  ] as const) {
    await click(page, ...clicks);
    await page.getByText(loaded).first().waitFor();
    await page.locator('.empty').waitFor({ state: 'detached' });
    faults.push(...(await inspectView(trial, `jobs-${view}`)));
  }
  await click(page, 'Retry now');
  await page.locator('h1').getByText('Failed', { exact: true }).waitFor();
  for (const fault of faults) log(fault);
  check('serious findings of axe-core, and overflows', faults.length, faults.length === 0);
}

/**
 * A colleague abandons and reopens the effect while the page is open, so the page must ask before
 * resolving the new version.
 */
async function resolveInBrowser(page: Page, effects: Effects): Promise<void> {
  await click(page, 'Resolve the effect');
  await page.getByText(/worker-1 .* may only be paused/).waitFor();
  await page.getByLabel("It didn't go through").check();
  await page.getByLabel('had already exited').waitFor();
  for (const resolution of ['abandon', 'reopen'] as const) {
    const { id, version } = (await effects.list()).items[0]!;
    await effects.resolve(id, resolution, { version });
  }
  await page.getByText('This effect has changed').waitFor();
  await page.locator('h1').getByText('In doubt', { exact: true }).waitFor();
  await click(page, 'Review it again');
  await page.getByLabel('It went through').check();
  await page.getByLabel('as JSON').fill(JSON.stringify(RECEIPT));
  await click(page, 'Resolve');
  await page.getByText('The response is saved').waitFor();
}

async function browseMillion(trial: Trial): Promise<void> {
  const { page, url, check, checkTarget, log } = trial;
  const shop = await startBusyShop(trial, url);
  const address = await listen(trial, shop.holdfast.console({ ...MOUNT, allowActions: true }));
  const jobs = await shop.countJobs();
  check('jobs', jobs, jobs >= 1_000_000);
  const scansBefore = await shop.countTableScans();
  const faults: string[] = [];
  for (const view of listPages()) {
    const tookMs = await timePage(page, { ...view, address, stores: shop.holdfast.stores });
    checkTarget(`${view.name} loaded after ms`, tookMs, tookMs <= LOAD_MS_MAX);
    if (!view.isDistinct) continue;
    await page.evaluate(axe.source);
    faults.push(...(await inspectView(trial, `million-${view.name.replaceAll(' ', '-')}`)));
  }
  for (const fault of faults) log(fault);
  check('serious findings of axe-core, and overflows', faults.length, faults.length === 0);
  await page.goto('about:blank');
  const scans = (await shop.countTableScans()) - scansBefore;
  check('scans of the jobs or effects table', scans, scans === 0);
  await shop.searchWithoutIndex();
  trial.control['a search without an index is counted as a table scan'] =
    (await shop.countTableScans()) > scansBefore + scans;
}

/** Checks the lock backend's views. The other parts check the views of jobs and effects. */
async function checkViews(trial: Trial): Promise<void> {
  const { page, url, check, log } = trial;
  await (await startWorkload(trial, url)).causeTroubles();
  const locks = await openClient(trial, url);
  const address = await listen(trial, consoleHandler(locks, { ...MOUNT, allowActions: true }));
  await page.goto(address);
  await page.evaluate(axe.source);
  const faults: string[] = [];
  for (const [at, [view, loaded]] of Object.entries(VIEWS).entries()) {
    await page.goto(`${address}#/${view}`);
    await page.locator(loaded).first().waitFor({ state: 'attached' });
    if (loaded === '.lock-request p')
      await page.getByRole('button', { name: 'Break the lock' }).click();
    faults.push(
      ...(await inspectView(trial, `${String(at).padStart(2, '0')}-${view.split('/')[0]}`)),
    );
  }
  for (const fault of faults) log(fault);
  check('serious findings of axe-core, and overflows', faults.length, faults.length === 0);
  await page.evaluate(`document.querySelector('img').removeAttribute('alt')`);
  trial.control['axe-core finds a planted fault'] = (await findFaults(page)).some((fault) =>
    fault.startsWith('image-alt'),
  );
}

async function attackMounted(trial: Trial): Promise<void> {
  const { page, url, part, check } = trial;
  const locks = await openClient(trial, url, { ttl: '10m' });
  const { token } = await locks.acquire('billing');
  locks.schedule('billing', '0 0 29 2 *', () => {});
  const origin = await FRAMEWORKS[part]!(trial, url);
  await waitUntilStored(locks, 'billing');
  const stranger = await fetch(`${origin}/admin/locks?api=overview`, {
    headers: { [CONSOLE_HEADER]: '1' },
  });
  check('status without a login', stranger.status, stranger.status === 401);

  const before = await readState(locks);
  await page.context().addCookies([{ name: 'user', value: 'ann', url: origin }]);
  await page.goto(`${origin}/admin/locks`);
  await page.getByRole('link', { name: 'billing' }).click();
  await page.getByText('This console is read-only').waitFor();
  await page.locator('.tenure.held').waitFor();
  await sendEverything(`${origin}/admin/locks`, token);
  const isChanged = (await readState(locks)) !== before;
  check('changes by a read-only console', Number(isChanged), !isChanged);

  // This console has no database, so it responds with 404, but only if it could parse the body.
  const { status } = await fetch(`${origin}/admin/control?api=resolve-effect&decision=response`, {
    method: 'POST',
    headers: { [CONSOLE_HEADER]: '1', cookie: LOGIN },
    body: JSON.stringify(RECEIPT),
  });
  check('the response of an effect reaches the handler', Number(status === 404), status === 404);

  await sendEverything(`${origin}/admin/control`, token);
  trial.control[`${part}: the lock is broken`] =
    !(await locks.inspect('billing')).holder && (await readState(locks)) !== before;
}

async function readState({ backend }: LockClient): Promise<string> {
  const all = { prefix: '', limit: 1_000 };
  const state = await Promise.all([backend.status(), backend.queues(all), backend.records(all)]);
  return JSON.stringify(state, (key, value) => (key === 'ttlLeftMs' ? undefined : value));
}

async function sendEverything(address: string, token: number): Promise<void> {
  const fields = {
    name: 'billing',
    token: `${token}`,
    generation: '0',
    reason: 'x',
    extra: 'true',
    allowActions: 'true',
  };
  const actions = ['break', 'resume', 'run', 'pause', '__proto__', 'about&api=break'];
  const reads = ['overview', 'queue', 'schedules', 'runs', 'may-change'];
  const disguises = [
    {},
    { [CONSOLE_HEADER]: '1' },
    { [CONSOLE_HEADER]: '1', 'x-http-method-override': 'POST' },
  ];
  for (const api of [...actions, ...reads]) {
    for (const method of ['GET', 'HEAD', 'POST', 'PUT', 'PATCH', 'DELETE', 'OPTIONS']) {
      for (const disguise of disguises) {
        const headers = { ...disguise, cookie: LOGIN, 'content-type': 'application/json' };
        const body =
          method === 'GET' || method === 'HEAD' ? null : JSON.stringify({ api, ...fields });
        await (
          await fetch(`${address}?api=${api}&${new URLSearchParams(fields)}`, {
            method,
            headers,
            body,
          })
        ).text();
      }
    }
  }
}
