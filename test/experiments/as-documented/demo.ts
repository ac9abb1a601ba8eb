/**
 * Tries the demo the way a visitor would. It clones the last commit, runs `npm start` as an
 * unprivileged user who has nothing but Node.js on the path, and clicks through all four stories in
 * Chromium. Then it kills the demo's processes, and the page must say so.
 *
 * Before the stories, it deletes everything in the clone, which is worse than what `npm test` or
 * `npm run site` does to it. The controls are the first three stories without their protection,
 * which must show the damage. `--screenshots FOLDER` saves what the visitor sees.
 */
import { execFileSync } from 'node:child_process';
import { chmodSync, mkdirSync, readdirSync, rmSync, symlinkSync } from 'node:fs';
import { join } from 'node:path';
import axe from 'axe-core';
import type { Page } from 'playwright-core';
import { type Demo, startDemo } from '#support/demo.ts';
import type { Context, Experiment } from '../../../scripts/experiment.ts';
import { locate } from '../../../scripts/packages.mjs';
import { inspectView, PHONE } from './console/accessibility.ts';
import { openBrowser } from './console/browser.ts';

const START_MS_MAX = 10_000;
const STORY_MS_MAX = 60_000;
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
    const inspect = async (view: string) => {
      await page.evaluate(axe.source);
      faults.push(...(await inspectView({ ...context, page }, `demo-${view}`)));
    };
    const visit = { ...context, page, demo, inspect };
    await page.locator('.locks li', { hasText: /^Email leaderworker-\d/ }).waitFor();
    await inspect('start');

    const checks = {
      'the first start shows the install': /^Installing .*pglite/m.test(first.output()),
      'Ctrl-C removes the temporary files': leftovers.length === 0,
      'a stale write is rejected': await freezeHolder(visit),
      'a leader that is cut off stops first': await cutOffLeader(visit),
      'every customer is billed once': await killBillingLeader(visit),
      'the visitor resolves a payment': await resolvePayment(visit),
    };
    const control = {
      'without fencing': await runUnprotected(visit, 'A lock holder freezes', 'stale-write'),
      'without stepping down': await runUnprotected(
        visit,
        'The leader is cut off',
        'cut-off-leader',
      ),
      'without checkpoints': await runUnprotected(visit, 'The leader dies', 'billing'),
    };
    await visitOtherTabs(visit);
    await killProcesses(visit);

    for (const fault of faults) context.log(fault);
    const broke =
      /^Seat 7 was sold twice/.test(control['without fencing']) &&
      /^Two leaders ran at once, and [1-9]/.test(control['without stepping down']) &&
      /^\d+ customers were billed twice/.test(control['without checkpoints']);
    return {
      ok: Object.values(checks).every(Boolean) && faults.length === 0 && broke,
      meetsTargets: demo.startMs <= START_MS_MAX,
      results: {
        'first start, with the install, in ms': first.startMs,
        'second start in ms': demo.startMs,
        ...checks,
        'page errors, serious findings of axe-core, and overflows': faults.length,
      },
      control: { broke, ...control },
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

/** Selects a story, clicks one of its buttons, and waits for the new run to start. */
async function press(page: Page, title: string, button: string): Promise<void> {
  await page.getByRole('link', { name: title }).click();
  await page.getByRole('button', { name: button }).click({ timeout: STORY_MS_MAX });
  await page.locator('.story[data-status="running"]').waitFor();
}

async function readVerdict({ page, inspect, log }: Visit, view: string): Promise<string> {
  const headline = (await page.locator('.banner strong').textContent({ timeout: STORY_MS_MAX }))!;
  log(`${view}: ${headline}`);
  await inspect(view);
  return headline;
}

/** Checks that the log has a step that matches each pattern, in this order. */
async function hasSteps(page: Page, ...patterns: RegExp[]): Promise<boolean> {
  const steps = await page.locator('.log li').allTextContents();
  let index = -1;
  return patterns.every((pattern) => {
    index = steps.findIndex((step, at) => at > index && pattern.test(step));
    return index >= 0;
  });
}

async function freezeHolder(visit: Visit): Promise<boolean> {
  const { page } = visit;
  await press(page, 'A lock holder freezes', 'Freeze a lock holder');
  await page
    .getByRole('listitem')
    .filter({ hasText: /^worker-1 frozen/ })
    .waitFor();
  const verdict = await readVerdict(visit, 'stale-write');
  return (
    verdict === 'Seat 7 was sold once, to Ben.' &&
    (await hasSteps(page, /worker-2 sells the seat/, /the database rejects the write/))
  );
}

async function cutOffLeader(visit: Visit): Promise<boolean> {
  await press(visit.page, 'The leader is cut off', 'Cut off the leader');
  return (
    (await readVerdict(visit, 'cut-off-leader')) === 'There was never more than one leader.' &&
    (await hasSteps(visit.page, /is cut off/, /so it stops/, /becomes the leader/, /rejoins/))
  );
}

async function killBillingLeader(visit: Visit): Promise<boolean> {
  const readPids = async () => (await visit.demo.readState()).workers.map(({ pid }) => pid);
  const before = await readPids();
  await press(visit.page, 'The leader dies during billing', 'Kill the leader mid-run');
  const verdict = await readVerdict(visit, 'billing');
  const replaced = (await readPids()).filter((pid) => !before.includes(pid));
  return (
    verdict === 'All 12 customers were billed exactly once.' &&
    replaced.length === 1 &&
    (await hasSteps(visit.page, /is killed/, /takes over the run, starting with (?!Ada)/))
  );
}

async function resolvePayment(visit: Visit): Promise<boolean> {
  const { page, inspect } = visit;
  await press(page, 'A payment is in doubt', 'Kill a worker mid-payment');
  const yes = page.getByRole('button', { name: 'Yes, it went through' });
  await yes.waitFor({ timeout: STORY_MS_MAX });
  await inspect('in-doubt');
  await yes.click();
  return (
    (await readVerdict(visit, 'checkout')) === 'The job finished, and the card was charged once.' &&
    (await hasSteps(page, /is killed/, /resumes the job from its checkpoint/, /is in doubt/))
  );
}

/** Runs a story without its protection. The verdict has to be in view, even on a phone. */
async function runUnprotected(visit: Visit, title: string, view: string): Promise<string> {
  const { page } = visit;
  await page.setViewportSize(PHONE);
  await press(page, title, 'Try it without');
  const banner = page.locator('.banner[data-outcome="damage"]');
  await page.locator('.banner strong').waitFor({ timeout: STORY_MS_MAX });
  const box = await banner.boundingBox();
  const isInView = box !== null && box.y >= 0 && box.y + box.height <= PHONE.height;
  const verdict = await readVerdict(visit, `${view}-unprotected`);
  return isInView ? verdict : `out of view: ${verdict}`;
}

async function visitOtherTabs({ page, inspect }: Visit): Promise<void> {
  const openTab = (name: string) => page.locator('.demo-tabs').getByRole('link', { name }).click();
  await openTab('Console');
  await page.locator('main .row', { hasText: 'notifier' }).waitFor();
  await page.getByRole('link', { name: 'Rejected writes' }).click();
  await page.locator('main .row', { hasText: 'seats/7' }).waitFor();
  await inspect('console');
  await openTab('Simulator');
  await page.locator('canvas').first().waitFor();
  await openTab('Demo');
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
