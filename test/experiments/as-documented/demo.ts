/**
 * Tries the demo the way a visitor would. It clones the last commit, runs `npm start` as an
 * unprivileged user who has nothing but Node.js on the path, and clicks through all four stories in
 * Chromium. Then it kills the demo's processes, and the page must say so.
 *
 * Before the stories, it deletes everything in the clone, which is worse than what `npm test` or
 * `npm run site` does to it. The control is the first story without fencing, which must sell the
 * seat twice. `--screenshots FOLDER` saves what the visitor sees.
 */
import { execFileSync } from 'node:child_process';
import { chmodSync, mkdirSync, readdirSync, rmSync, symlinkSync } from 'node:fs';
import { join } from 'node:path';
import axe from 'axe-core';
import type { Locator, Page } from 'playwright-core';
import { type Demo, startDemo } from '#support/demo.ts';
import type { Context, Experiment } from '../../../scripts/experiment.ts';
import { locate } from '../../../scripts/packages.mjs';
import { inspectView } from './console/accessibility.ts';
import { openBrowser } from './console/browser.ts';

const START_MS_MAX = 10_000;
const NOBODY = 65_534;

interface Visit extends Context {
  readonly page: Page;
  readonly demo: Demo;
  /** Checks the page's accessibility in each size and color scheme. */
  inspect(view: string): Promise<void>;
}

export const experiment: Experiment = {
  about:
    'in a fresh clone, an unprivileged visitor runs npm start and clicks through all four stories',
  needs: { chromium: 'chromium', git: 'git' },
  async run(context) {
    const { clone, temp, npmStart } = prepareVisitor(context);
    const first = await npmStart();
    first.signalAll('SIGINT');
    await first.closed;
    const leftovers = readdirSync(temp).filter((name) => name.startsWith('holdfast-demo-'));
    const demo = await npmStart();
    for (const name of readdirSync(clone)) rmSync(join(clone, name), { recursive: true });

    const page = await openBrowser(context);
    const faults: string[] = [];
    page.on('pageerror', ({ message }) => faults.push(message));
    await page.goto(demo.url);
    await page.evaluate(axe.source);
    const inspect = async (view: string) =>
      void faults.push(...(await inspectView({ ...context, page }, `demo-${view}`)));
    const visit = { ...context, page, demo, inspect };
    await page.getByText('allowUnsafe: true').waitFor();
    await inspect('start');

    const checks = {
      'the first start shows the install': /^Installing .*pglite/m.test(first.output()),
      'Ctrl-C removes the temporary files': leftovers.length === 0,
      'a stale write is rejected': await freezeHolder(visit),
      'a job survives its worker': await killWorker(visit),
      'jobs wait on an ordering key': await sendWebhooks(visit),
      'the visitor resolves a payment': await resolvePayment(visit),
    };
    const unfenced = await conclusion(await press(page, 'Without fencing'));
    await openSimulator(visit);
    await killProcesses(visit);

    for (const fault of faults) context.log(fault);
    const broke = unfenced.includes('was sold 2 times');
    return {
      ok: Object.values(checks).every(Boolean) && faults.length === 0 && broke,
      meetsTargets: demo.startMs <= START_MS_MAX,
      results: {
        'first start, with the install, in ms': first.startMs,
        'second start in ms': demo.startMs,
        ...checks,
        'page errors, serious findings of axe-core, and overflows': faults.length,
      },
      control: { broke, 'without fencing': unfenced },
    };
  },
};

function prepareVisitor({ scratch, cleanup }: Context) {
  const home = join(scratch, 'visitor');
  const [clone, bin, temp] = [join(home, 'holdfast'), join(home, 'bin'), join(home, 'tmp')];
  for (const folder of [bin, temp]) mkdirSync(folder, { recursive: true });
  execFileSync('git', ['clone', '--quiet', '--no-hardlinks', '.', clone]);
  for (const name of ['node', 'npm', 'sh']) symlinkSync(locate(name)!, join(bin, name));
  const isRoot = process.getuid?.() === 0;
  if (isRoot) {
    chmodSync(scratch, 0o755);
    execFileSync('chown', ['-Rh', `${NOBODY}:${NOBODY}`, home]);
  }
  const registry = execFileSync('npm', ['config', 'get', 'registry'], { encoding: 'utf8' }).trim();
  const { NODE_EXTRA_CA_CERTS } = process.env;
  const env = {
    HOME: home,
    PATH: bin,
    TMPDIR: temp,
    npm_config_registry: registry,
    NODE_EXTRA_CA_CERTS,
  };
  async function npmStart(): Promise<Demo> {
    const user = isRoot ? { uid: NOBODY, gid: NOBODY } : {};
    const demo = await startDemo(['npm', 'start'], { cwd: clone, env, ...user });
    cleanup(() => demo.signalAll('SIGKILL'));
    return demo;
  }
  return { clone, temp, npmStart };
}

/** Clicks a story's button, waits for the story to start, and returns its section of the panel. */
async function press(page: Page, name: string): Promise<Locator> {
  const button = page.getByRole('button', { name });
  const story = page.locator('.demo-story', { has: button });
  await button.click();
  await story.and(page.locator(':not([data-status="idle"])')).waitFor();
  return story;
}

async function conclusion(story: Locator): Promise<string> {
  return (await story.locator('li[data-tone]').textContent({ timeout: 60_000 }))!.trim();
}

async function freezeHolder({ page, inspect }: Visit): Promise<boolean> {
  const story = await press(page, 'Freeze a lock holder');
  await page
    .getByRole('listitem')
    .filter({ hasText: /^worker-1 frozen/ })
    .waitFor();
  const text = await conclusion(story);
  await inspect('lock');
  await story.getByRole('link', { name: 'See the rejected write' }).click();
  await page.locator('main .row', { hasText: 'seats/1' }).waitFor();
  await inspect('stale-write');
  return text === 'Seat 1 was sold once, to order B.';
}

async function killWorker({ page, demo, inspect }: Visit): Promise<boolean> {
  const readPids = async () => (await demo.readState()).workers.map(({ pid }) => pid);
  const before = await readPids();
  const story = await press(page, 'Kill a worker mid-job');
  const text = await conclusion(story);
  await story.getByText(/resumes the import at page ([5-9]|1\d)/).waitFor();
  await page
    .locator('main')
    .getByText(/^completed$/i)
    .first()
    .waitFor();
  await inspect('crashed-worker');
  const replaced = (await readPids()).filter((pid) => !before.includes(pid));
  return replaced.length === 1 && text === 'All 12 pages were imported exactly once.';
}

async function sendWebhooks({ page, inspect }: Visit): Promise<boolean> {
  const story = await press(page, 'Send a burst of webhooks');
  await page
    .locator('main .row', { hasText: 'account-1/event-5' })
    .getByText(/waiting/i)
    .first()
    .waitFor();
  await inspect('ordering-key');
  return /order 1, 2, 3, 4, 5, and account-2 didn't have to wait/.test(await conclusion(story));
}

async function resolvePayment({ page, inspect }: Visit): Promise<boolean> {
  const story = await press(page, "Lose a payment's response");
  const [response] = /"ch_\d+"/.exec((await story.getByText('Your turn').textContent())!)!;
  await story.getByRole('link', { name: 'Resolve the payment' }).click();
  await page.getByLabel('It went through').check();
  await page.getByLabel('as JSON').fill(response);
  await inspect('payment');
  await page.getByRole('button', { name: 'Resolve', exact: true }).click();
  return (await conclusion(story)).endsWith(`receipt ${response}. The card was charged once.`);
}

async function openSimulator({ page, demo }: Visit): Promise<void> {
  await page.getByRole('link', { name: 'simulator' }).click();
  await page.locator('canvas').first().waitFor();
  await page.goto(demo.url);
  await page.evaluate(axe.source);
}

/**
 * Kills a worker, the database, and finally the demo. Throws unless the page reports each of them.
 */
async function killProcesses({ page, demo, inspect }: Visit): Promise<void> {
  const alert = (hasText: string) => page.getByRole('alert').filter({ hasText });
  const { database, workers } = await demo.readState();
  process.kill(workers[1]!.pid!, 'SIGKILL');
  await alert('The worker-2 process died (SIGKILL).').waitFor();
  await inspect('dead-worker');
  await page.getByRole('button', { name: 'Restart it' }).click();
  await page
    .getByRole('listitem')
    .filter({ hasText: /^worker-2 PID/ })
    .waitFor();
  process.kill(database.pid!, 'SIGKILL');
  await alert('The database process died').waitFor();
  demo.signalAll('SIGINT');
  await demo.closed;
  await alert("The demo isn't responding.").waitFor();
}
