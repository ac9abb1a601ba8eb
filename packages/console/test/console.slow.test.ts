/** Tests the console in a real browser, with real clients holding locks. */

import { once } from 'node:events';
import { mkdtempSync, rmSync } from 'node:fs';
import type { AddressInfo } from 'node:net';
import { tmpdir } from 'node:os';
import { join } from 'node:path';
import { type Browser, type BrowserContextOptions, chromium, type Page } from 'playwright-core';
import {
  afterAll,
  afterEach,
  beforeAll,
  beforeEach,
  describe,
  expect,
  onTestFinished,
  test,
} from 'vitest';
import { holdfast, waitForOutput } from '#support/cli.ts';
import { lockNetwork, NETWORK_LOCK_MS } from '#support/network-lock.ts';
import { runOnce } from '#support/schedules.ts';
import { installed } from '#support/servers/daemon.ts';
import { startPostgres } from '#support/servers/postgres.ts';
import { clockWithoutTimeouts } from '#support/waiting.ts';
import { buildConsole } from '../../../scripts/console.mjs';
import { locate } from '../../../scripts/packages.mjs';
import type { Backend } from '../../holdfast/src/backend/contract.ts';
import { openMemoryBackend } from '../../holdfast/src/backend/memory.ts';
import { connect, type LockClient } from '../../holdfast/src/client/client.ts';
import { loopbackServer } from '../../holdfast/src/http/loopback-server.ts';
import { HoldfastError } from '../../holdfast/src/model/errors.ts';
import { consoleSite } from '../../holdfast/src/operator/console/site.ts';
import { findStores } from '../../holdfast/src/operator/stores.ts';

const FLAGS = ['--no-sandbox'];
const WAIT_MS = 20_000;

/** These expressions run in the browser. They measure the page's brightness and its overflow. */
const BRIGHTNESS = `getComputedStyle(document.documentElement).backgroundColor
  .match(/\\d+/g).reduce((sum, part) => sum + Number(part), 0)`;
const OVERFLOW = `Math.max(...['html', 'header', 'main', '.rows']
  .flatMap((part) => document.querySelector(part) ?? [])
  .map(({ scrollWidth, clientWidth }) => scrollWidth - clientWidth))`;

const BACKEND_URL = 'etcd://locks.example:2379';

interface Site {
  readonly backend: Backend;
  readonly url: string;
  readonly port: number;
  close(): Promise<void>;
}

/** Serves the console and the simulator for a new backend, the way `holdfast console` does. */
async function startSite(port = 0): Promise<Site> {
  const backend = openMemoryBackend();
  // Turn off timeouts, because a slow machine may not list 20,000 locks before a survey times out.
  const client = await connect(backend, { clock: clockWithoutTimeouts });
  const about = { isCommand: true, url: BACKEND_URL };
  const server = loopbackServer(
    consoleSite({ stores: findStores(client), about, mayChange: () => true }),
  );
  await once(server.listen(port, '127.0.0.1'), 'listening');
  const bound = (server.address() as AddressInfo).port;
  const close = async (): Promise<void> => {
    server.close().closeAllConnections();
    await client.close();
  };
  return { backend, url: `http://127.0.0.1:${bound}/`, port: bound, close };
}

describe.skipIf(!installed('chromium'))('the console', () => {
  let browser: Browser;
  let site: Site;
  let locks: LockClient;
  /** The errors that the browser logged. */
  let errors: string[];
  /**
   * Matches the browser errors that the current test expects. Some only appear as the page closes.
   */
  let expectedErrors: RegExp | undefined;

  beforeAll(lockNetwork, NETWORK_LOCK_MS);
  beforeAll(async () => {
    expect(await buildConsole()).toBeUndefined();
    const executablePath = locate('chromium')!;
    browser = await chromium.launch({ executablePath, args: FLAGS });
  });
  afterAll(() => browser?.close());

  beforeEach(async () => {
    site = await startSite();
    locks = await connect(site.backend, { holder: 'api-7' });
    errors = [];
    expectedErrors = undefined;
  });
  afterEach(async () => {
    await Promise.all(browser.contexts().map((context) => context.close()));
    await locks.close();
    await site.close();
    await site.backend.close();
    expect(errors.filter((line) => !expectedErrors?.test(line))).toEqual([]);
  });

  async function open(hash = '', options: BrowserContextOptions = {}): Promise<Page> {
    const context = await browser.newContext({
      viewport: { width: 1280, height: 720 },
      ...options,
    });
    context.setDefaultTimeout(WAIT_MS);
    const page = await context.newPage();
    page.on('console', (line) => {
      if (line.type() === 'error') errors.push(line.text());
    });
    page.on('pageerror', (error) => errors.push(error.message));
    await page.goto(new URL(hash, site.url).href);
    return page;
  }

  /** Acquires the locks `PREFIX/0` to `PREFIX/(count - 1)`, 25 at a time. */
  async function acquireMany(prefix: string, count: number): Promise<void> {
    for (let from = 0; from < count; from += 25)
      await locks.acquire(
        Array.from({ length: 25 }, (_, i) => `${prefix}/${from + i}`),
        { ttl: '10m' },
      );
  }

  test('shows how to get started until a lock is acquired, and then lists that lock', async () => {
    const page = await open();
    await page.getByText('No locks are held right now').waitFor();
    await page.getByText(`holdfast run --url ${BACKEND_URL} orders/42`).waitFor();
    const grant = await locks.acquire('orders/42');
    await page.getByRole('link', { name: '1 Locks held' }).click();
    const row = page.locator('a.row', { hasText: 'orders/42' });
    await row.getByText('api-7').waitFor();
    await row.getByText(String(grant.token), { exact: true }).waitFor();
    await row.locator('.ttl.well').waitFor();
    await grant.release();
    await row.waitFor({ state: 'detached' });
  });

  test("says what it couldn't read or list, instead of showing a zero", async () => {
    const queues = site.backend.queues.bind(site.backend);
    site.backend.queues = async (query) => ({
      ...(await queues(query)),
      unlisted: ['api-8 holds 1 lock'],
    });
    site.backend.records = () =>
      Promise.reject(new HoldfastError('permission-denied', 'No access.'));
    const page = await open();
    await page.getByRole('link', { name: 'Unknown Schedules' }).waitFor();
    await page.getByRole('link', { name: 'Unknown Writes rejected' }).click();
    await page.getByText("Some or all of the rejected writes couldn't be read.").waitFor();
    await page.getByRole('link', { name: 'Locks', exact: true }).click();
    await page.getByText('Some locks are missing: api-8 holds 1 lock.').waitFor();
    await page.getByText('None of the listed locks match.').waitFor();
  });

  test('shows which replica of a distribution holds a name, and which one waits for it', async () => {
    const other = await connect(site.backend, { holder: 'api-8' });
    onTestFinished(() => other.close());
    const page = await open('#/distributions');
    await page.getByText('No process is running locks.distribute').waitFor();
    const cells = (holder: string) =>
      expect.poll(
        () => page.locator('.row', { hasText: holder }).locator('> span').allTextContents(),
        { timeout: WAIT_MS },
      );
    const hang = () => new Promise(() => {});
    const first = locks.distribute('eu/pollers', ['acme/1', 'globex'], hang);
    const second = other.distribute('eu/pollers', [], hang);
    await cells('api-7').toEqual(['eu/pollers', expect.any(String), '2', 'acme/1, globex', '–']);
    await cells('api-8').toEqual(['eu/pollers', expect.any(String), '0', '–', '–']);
    void first.stop();
    second.update(['globex', 'initech']);
    await cells('api-8').toEqual(['eu/pollers', expect.any(String), '1', 'initech', 'globex']);
    await page.getByText(/api-7.*leaving/).waitFor();
    await page.getByRole('searchbox').fill('ACME');
    await cells('api-8').toEqual([]);
    await cells('api-7').toContain('acme/1');
  });

  test('shows a stale write on the timeline and in the list of rejected writes', async () => {
    const late = await locks.acquire('printer');
    const page = await open('#/queue/printer');
    await page.locator('.tenure.held').waitFor();
    await late.release();
    const next = await locks.acquire('printer');
    await page.locator('.tenure.past').waitFor();
    expect(await page.locator('.rejection').count()).toBe(0);
    const rejection = { guard: 'file', resource: 'pages', holder: 'api-7' };
    locks.reportRejection({ ...rejection, token: late.token, mark: next.token });
    const title = page.locator('.rejection title');
    await title.waitFor({ state: 'attached' });
    const told = `api-7 lost the lock, and .* later it tried to write to file pages. Its token ${late.token} is older than token ${next.token}, so it was rejected`;
    expect(await title.textContent()).toMatch(new RegExp(told));
    await page.locator('.timeline .notice', { hasText: new RegExp(told) }).waitFor();
    await page.getByRole('link', { name: 'Rejected writes' }).click();
    const row = page.locator('.row', { hasText: `${late.token} older` });
    await row.getByText(`${next.token} newer`).waitFor();
    expect(await row.locator('.differing').count()).toBe(2);
  });

  test.for(['directory', 'postgres'])(
    'holdfast console shows locks, rejected writes, and schedules: %s',
    async (backend, { skip }) => {
      skip(backend === 'postgres' && !installed('postgres'));
      const server = backend === 'postgres' ? await startPostgres() : undefined;
      const url = server?.url ?? mkdtempSync(join(tmpdir(), 'holdfast-console-'));
      onTestFinished(() => (server ? server.stop() : rmSync(url, { recursive: true })));
      await using app = await connect(url, { holder: 'api-9', namespace: 'shop/' });
      const late = await app.acquire('printer');
      await runOnce(app, 'billing');
      const run = holdfast([
        'console',
        url,
        '--port',
        '0',
        '--namespace',
        'shop/',
        '--allow-actions',
      ]);
      onTestFinished(() => void run.child.kill('SIGKILL'));
      const page = await open((await waitForOutput(run, /http:\S+/))[0]);
      await page.getByRole('link', { name: 'Locks', exact: true }).click();
      const row = page.locator('a.row', { hasText: 'shop/printer' });
      await row.locator('.ttl.well').waitFor();
      expect(await page.locator('body').textContent()).not.toMatch(/keys|revision|etcd/i);
      await row.click();
      await page.locator('.tenure.held').waitFor();
      await late.release();
      const next = await app.acquire('printer');
      await page.locator('.tenure.past').waitFor();
      app.reportRejection({
        guard: 'file',
        resource: 'pages',
        token: late.token,
        mark: next.token,
      });
      await page.locator('.rejection title').waitFor({ state: 'attached' });
      await page.getByRole('link', { name: 'Schedules' }).click();
      await page.locator('.row', { hasText: 'billing' }).getByText('completed on api-9').waitFor();
      await page.close();
      run.child.kill('SIGTERM');
      expect(await run.ended).toBe(0);
    },
  );

  test('breaking a lock has no effect if its holder has changed since the dialog opened', async () => {
    const first = await locks.acquire('printer');
    const page = await open('#/queue/printer');
    const confirm = async (outcome: string): Promise<void> => {
      await page.getByLabel('Reason').fill('paper jam');
      await page.keyboard.press('Enter');
      await page.getByText(outcome).waitFor();
    };
    await page.getByRole('button', { name: 'Break the lock' }).click();
    await first.release();
    const { token, signal } = await locks.acquire('printer');
    await page.locator('.lock-request', { hasText: `token ${token}` }).waitFor();
    await confirm('no longer had the lock');
    await page.getByRole('button', { name: 'Break the lock' }).click();
    await confirm('was taken from its holder');
    await expect.poll(() => signal.reason?.message, { timeout: WAIT_MS }).toContain('paper jam');
  });

  test('escapes HTML in lock names', async () => {
    const name = '<img src=x onerror=alert(1)>"\'&';
    await locks.acquire(name);
    const page = await open('#/locks');
    await page.locator('a.row', { hasText: name }).click();
    await page.getByRole('heading', { name }).waitFor();
    expect(await page.locator('main img').count()).toBe(0);
  });

  test('renders just the visible rows of 10,000 locks, but searches all of them', async () => {
    await acquireMany('seats', 10_000);
    const page = await open('#/locks');
    await page.getByText('10,000 shown').waitFor();
    expect(await page.locator('a.row').count()).toBeLessThan(60);
    await page.locator('.rows').evaluate((rows) => rows.scrollTo(0, rows.scrollHeight));
    await page.locator('a.row', { hasText: 'seats/9999' }).waitFor();
    await page.keyboard.press('/');
    await page.keyboard.type('seats/4711');
    await page.getByText('1 shown').waitFor();
    await page.locator('a.row', { hasText: 'seats/4711' }).waitFor();
  });

  test('still has a page for a lock that was cut from an overlong list', async () => {
    await acquireMany('a', 21_100);
    await locks.acquire('z');
    const other = await connect(site.backend, { holder: 'api-8' });
    const page = await open();
    await page.getByText(/only the first \d+ locks/).waitFor();
    await page.getByText("Some of the state couldn't be read").waitFor();
    await page.goto(`${page.url()}#/queue/z`);
    const waiting = other.acquire('z');
    await page.locator('.tenure.held').waitFor();
    await page.locator('.lock-request.holds', { hasText: 'api-7' }).waitFor();
    await page.locator('.lock-request.waits', { hasText: 'api-8' }).waitFor();
    await locks.close();
    await waiting;
    await other.close();
  });

  test('the timeline shows a holder that got the lock before the page opened', async () => {
    await locks.acquire('printer');
    const other = await connect(site.backend, { holder: 'api-8' });
    const page = await open('#/queue/printer');
    await page.locator('.tenure.held').waitFor();
    const waiting = other.acquire('printer');
    await page.locator('.lock-request.waits', { hasText: 'api-8' }).waitFor();
    expect(await page.locator('.tenure title').allTextContents()).toEqual([
      expect.stringContaining('api-7'),
    ]);
    await locks.close();
    await page.locator('.tenure.held title', { hasText: 'api-8' }).waitFor({ state: 'attached' });
    await waiting;
    await other.close();
  });

  test("shows a schedule's last result, without any controls", async () => {
    const page = await open('#/schedules');
    await page.getByText('There are no schedules').waitFor();
    await runOnce(locks, 'billing', () => Promise.reject(new Error('no paper')));
    const row = page.locator('.row', { hasText: 'billing' });
    await row.getByText(/Failed on api-7, .* no paper/).waitFor();
    await row.getByText('waiting').waitFor();
    expect(await page.getByRole('button', { name: /Run now|Pause/ }).count()).toBe(0);
  });

  test("hides the Jobs and Effects pages when there's no database", async () => {
    // The page asks for jobs until it learns that the console has no database.
    expectedErrors = /status of 404/;
    const page = await open('#/jobs');
    await page.getByText('Nothing needs attention').waitFor();
    const menu = page.getByRole('navigation', { name: 'Main' });
    expect(await menu.getByRole('link').allTextContents()).toEqual([
      'Overview',
      'Schedules',
      'Locks',
      'Rejected writes',
      'Simulator',
    ]);
    await menu.getByRole('link', { name: 'Locks' }).click();
    await page.getByRole('navigation', { name: 'Locks' }).getByText('Distributions').click();
    await page.locator('.tabs [aria-current]', { hasText: 'Distributions' }).waitFor();
    expect(await menu.locator('[aria-current]').textContent()).toBe('Locks');
  });

  test('fits on a phone, including in dark mode', async () => {
    await runOnce(locks, 'billing', () => {}, { timeZone: 'Europe/Berlin' });
    await locks.acquire('orders/42');
    const phone = { viewport: { width: 375, height: 700 }, colorScheme: 'dark' } as const;
    const page = await open('#/schedules', phone);
    const row = page.locator('.row', { hasText: 'billing' });
    await row.getByText('waiting').waitFor();
    expect(await page.getByText('Europe/Berlin').count()).toBe(0);
    expect(await page.evaluate(BRIGHTNESS)).toBeLessThan(150);
    expect(await page.evaluate(OVERFLOW)).toBeLessThanOrEqual(0);
    for (const title of ['Locks', 'Distributions', 'Rejected writes']) {
      expect(await page.getByRole('link', { name: 'Overview' }).isVisible()).toBe(false);
      if (title !== 'Distributions') await page.getByRole('button', { name: 'Menu' }).click();
      await page.getByRole('link', { name: title, exact: true }).click();
      await page.locator(`:is(h1, .tabs [aria-current]):text-is('${title}')`).waitFor();
      expect({ title, overflow: await page.evaluate(OVERFLOW) }).toEqual({ title, overflow: 0 });
    }
  });

  describe('the simulator', () => {
    test('shows one still picture per caption if the reader prefers reduced motion', async () => {
      const page = await open('simulator/', { reducedMotion: 'reduce' });
      await page.locator('.sentence', { hasText: 'accepts it' }).waitFor();
      const pictures = await page.evaluate<number>(`new Promise((resolve) => {
        const seen = new Set();
        const look = () => {
          if (!document.querySelector('.sentence').textContent.includes('accepts it')) return resolve(seen.size);
          seen.add(document.querySelector('.map').innerHTML);
          requestAnimationFrame(look);
        };
        look();
      })`);
      expect(pictures).toBe(1);
      await page.getByRole('button', { name: 'holds the lock, paused' }).waitFor();
    });

    test('"Pause the holder" pauses it for long enough that its write is rejected', async () => {
      const page = await open('simulator/#/run?scenario=algorithms&at=0');
      await page.getByRole('button', { name: 'Pause the holder' }).click();
      await page.getByText('The guard rejects a stale write').waitFor();
      await page.getByRole('button', { name: 'Previous event' }).click();
      await page.getByRole('button', { name: 'Next event' }).click();
      await page.getByRole('button', { name: 'Play' }).waitFor();
    });

    test('shows a stale write without and with a guard, step by step', async () => {
      const page = await open('simulator/#/story');
      await page.locator('.bar.stale').waitFor();
      await page.clock.install();
      await page.getByRole('button', { name: 'Watch what goes wrong' }).click();
      await page.clock.fastForward(6_000);
      await page.locator('[aria-current=step]', { hasText: 'A freezes' }).waitFor();
      expect(await page.locator('.bar.stale').count()).toBe(0);
      await page.clock.fastForward(12_000);
      await page.locator('.bar.stale').waitFor();
      await page.getByText('rejects A', { exact: true }).waitFor();
    });

    test('a run with injected faults looks the same when you open its URL again', async () => {
      // The variants are measured in the background and appear one at a time, so wait for the last.
      const readFinished = async (tab: Page): Promise<string | null> => {
        const variants = await tab.getByLabel('Variant').locator('option').count();
        await expect
          .poll(() => tab.locator('.report').count(), { timeout: WAIT_MS })
          .toBe(variants);
        return await tab.locator('article').textContent();
      };
      const page = await open('simulator/#/run?scenario=algorithms');
      await page.getByText('Verdict for this run: OK').waitFor();
      await page.getByRole('button', { name: 'Stop' }).click();
      await page.getByRole('button', { name: 'Play' }).click();
      await page.getByRole('slider', { name: 'Time' }).fill('1020');
      await page.getByRole('button', { name: 'Pause', exact: true }).click();
      await page.getByText('The guard rejects a stale write').waitFor();
      await page.getByRole('button', { name: 'Remove the guard' }).click();
      await page.getByText('Verdict for this run: Broken').waitFor();
      const late = page.locator('li', { hasText: 'It replaces newer data' });
      await late.getByRole('button').click();
      for (const member of ['Select A', 'Select B']) {
        await page.getByRole('button', { name: member }).click();
      }
      await page.getByRole('button', { name: 'Partition', exact: true }).click();
      await page.locator('li', { hasText: 'a partition cuts off members A and B' }).waitFor();
      await page.waitForURL(/partition.*at=2/);
      await page.getByText('is still waiting when the run stops').first().waitFor();
      const shown = await readFinished(page);
      const other = await open(`simulator/${new URL(page.url()).hash}`);
      await other.getByText('It replaces newer data').waitFor();
      expect(await readFinished(other)).toBe(shown);
    });

    test('clicking a member injects the selected fault', async () => {
      const page = await open('simulator/#/run?scenario=algorithms&at=1020');
      await page.getByRole('button', { name: 'holds the lock' }).click();
      await page.getByText('The guard rejects a stale write').waitFor();
      await page.getByLabel('Clicking a member').selectOption('cut');
      await page.getByRole('button', { name: 'holds the lock, paused' }).click();
      await page.locator('.broken[d^=M]').waitFor({ state: 'attached' });
      await page.getByRole('button', { name: 'cut off' }).click();
      await page.locator('li', { hasText: 'the partition heals' }).waitFor();
      await page.getByLabel('Clicking a member').selectOption('crash');
      await page.getByRole('button', { name: 'B: idle' }).click();
      await page.getByRole('button', { name: 'B: crashed' }).click();
      await page.locator('li', { hasText: 'member B restarts' }).waitFor();
      const robots = await open('simulator/#/run?scenario=robots&at=21000');
      await robots.getByRole('button', { name: 'B: cut off' }).waitFor();
    });

    test('marks a CDN run as broken when caches stay stale, and draws those caches', async () => {
      const page = await open('simulator/#/run?scenario=cdn&at=1000');
      await page.getByText('Verdict for this run: OK').waitFor();
      await page.getByLabel('Variant').selectOption('Two purges, caches apply every one');
      await page.getByText('Verdict for this run: Broken').waitFor();
      await page.getByRole('slider', { name: 'Time' }).fill('10000');
      await page.locator('[data-state=reverted]', { hasText: /^1,8\d\d stale/ }).waitFor();
      expect(await page.locator('.resource, .ledger').count()).toBe(0);
    });

    test('plays a run of 16 members', async () => {
      const page = await open('simulator/#/run?scenario=algorithms&variant=Lamport&members=16');
      await page.getByText('Verdict for this run: OK').waitFor();
      await page.getByRole('button', { name: 'Stop' }).waitFor();
    });

    test('links back to the page that hosts it', async () => {
      const page = await open('simulator/#/story');
      await page.getByRole('link', { name: 'Back to Holdfast' }).click();
      await page.locator('a[href="simulator/"]').waitFor();
    });

    test('compares algorithms, and fits on a phone in dark mode', async () => {
      const phone = { viewport: { width: 375, height: 700 }, colorScheme: 'dark' } as const;
      const page = await open('simulator/#/compare?algorithm=Lamport', phone);
      await page.getByRole('img', { name: '36 members: 105 messages' }).waitFor();
      // If the central coordinator crashes, nobody can get the lock, so the table has to say
      // "stuck."
      await page
        .locator('tr', { hasText: 'Central coordinator' })
        .first()
        .getByText('stuck in 3')
        .waitFor();
      for (const title of ['Compare', 'Step by step', 'Simulator']) {
        await page.getByRole('link', { name: title }).first().click();
        await page.locator(`nav [aria-current]:text('${title}')`).waitFor();
        expect(await page.evaluate(OVERFLOW)).toBeLessThanOrEqual(0);
      }
      expect(await page.evaluate(BRIGHTNESS)).toBeLessThan(150);
    });
  });

  test("hidden tabs don't use up the browser's six connections to the console", async () => {
    await locks.acquire('orders/42');
    const page = await open();
    for (let tabs = 0; tabs < 7; tabs++) {
      const tab = await page.context().newPage();
      await tab.goto(page.url());
      // A lock's page keeps a request open to follow its holders.
      await tab.locator('a.ranked', { hasText: 'api-7' }).click();
      await tab.locator('.tenure.held').waitFor();
      await tab.evaluate(`Object.defineProperty(document, 'hidden', { value: true });
        document.dispatchEvent(new Event('visibilitychange'))`);
    }
  });

  test('shows a lost connection and reconnects automatically', async () => {
    await locks.acquire('printer');
    const page = await open('#/queue/printer');
    await page.locator('.connection.live').waitFor();
    await site.close();
    await page.locator('.connection.failed').waitFor();
    await page.locator('.lock-request', { hasText: 'api-7' }).waitFor();
    await locks.close();
    await site.backend.close();
    site = await startSite(site.port);
    await page.locator('.connection.live').waitFor();
    await page.locator('.lock-request').waitFor({ state: 'detached' });
    const other = await connect(site.backend, { holder: 'api-8' });
    await other.acquire('printer');
    await page.locator('.tenure.held title', { hasText: 'api-8' }).waitFor({ state: 'attached' });
    await other.close();
    // Which error a request gets depends on how far along it was when the server closed.
    expectedErrors = /ERR_(CONNECTION_(REFUSED|RESET)|EMPTY_RESPONSE|INCOMPLETE)/;
  });
});
