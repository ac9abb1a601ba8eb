/** Fills a database with a million jobs, and times console pages against it. */
import { readFile } from 'node:fs/promises';
import { setTimeout as pause } from 'node:timers/promises';
import pg from 'pg';
import type { Page } from 'playwright-core';
import { eventually } from '#support/waiting.ts';
import { createHoldfast } from '../../../../packages/holdfast/src/database/postgres/index.ts';
import { JOB_STATES } from '../../../../packages/holdfast/src/operator/advice.ts';
import { forgetSurvey } from '../../../../packages/holdfast/src/operator/console/overview.ts';
import type { Stores } from '../../../../packages/holdfast/src/operator/stores.ts';
import type { Context } from '../../../../scripts/experiment.ts';

interface View {
  readonly name: string;
  readonly route: string;
  /** The page has loaded once all of these elements exist. */
  readonly selectors: readonly string[];
  /** Whether it looks different enough from the other pages to need its own accessibility check. */
  readonly isDistinct?: boolean;
}

const LOADS = 3;
const LIST = ['a.row', '.tabs .count'];
const TAB = [...LIST, '.plot'];
/** An idle PostgreSQL connection reports its statistics within ten seconds. */
const STATISTICS_MS = 11_000;

export function listPages(): View[] {
  const view = (name: string, route: string, ...selectors: string[]) => ({
    name,
    route,
    selectors,
  });
  const distinct = [
    view('overview', 'overview', '.trouble', '.plot'),
    view('jobs', 'jobs', ...TAB),
    view('completed jobs of a type', 'jobs?name=sync-account&state=completed', ...TAB),
    view('ordering key', 'jobs?name=sync-account&orderingKey=account/7', ...LIST),
    view('search by ordering key', 'jobs?search=account/7', 'a.row'),
    view('search without a match', 'jobs?search=nothing', '.empty', '.links span'),
    view('job in line', 'jobs/backfill%2F39000?name=sync-account', '.story'),
    view('failed job', 'jobs/hook%2F6999?name=deliver-webhook', '.story'),
    view('completed job', 'jobs/invoice%2F25000?name=charge-invoice', '.story a[href*="charge"]'),
    view('in-doubt job', 'jobs/order%2F1042?name=refund', '.decision'),
    view('effect', 'effects/refund%2Forder%2F1042', '.decision'),
    view('effects', 'effects', 'a.row'),
  ];
  return [
    ...distinct.map((one) => ({ ...one, isDistinct: true })),
    ...JOB_STATES.map((state) => view(`${state} tab`, `jobs?state=${state}`, ...TAB)),
    view('all jobs of a type', 'jobs?name=send-email', ...TAB),
    view('child jobs', 'jobs?parentName=bill-customers&parentId=january', ...LIST),
    view('search by ID', 'jobs?search=email/123456', 'a.row'),
    view('search by part of an ID', 'jobs?search=email/37999', 'a.row'),
    view('schedules', 'schedules', 'a.row'),
    view('schedule', 'schedules/cleanup', 'a.row'),
    view('locks', 'locks', 'a.row'),
    view('lock', 'queue/inventory', '.lock-request'),
    view('distributions', 'distributions', '.connection.live'),
    view('rejected writes', 'rejections', '.connection.live'),
  ];
}

/**
 * Returns the median time from navigation until the data is on the page. Nothing is cached, in the
 * browser or the handler.
 */
export async function timePage(
  page: Page,
  { address, route, selectors, stores }: View & { address: string; stores: Stores },
): Promise<number> {
  const times: number[] = [];
  while (times.length < LOADS) {
    await page.goto('about:blank');
    forgetSurvey(stores);
    await page.goto(`${address}#/${route}`, { waitUntil: 'commit' });
    times.push(await page.evaluate<number>(waitInPage(selectors)));
    // A survey that's still running would slow down the next load.
    await page.locator('.connection.live').waitFor();
  }
  return Math.round(times.sort((a, b) => a - b)[(LOADS - 1) / 2]!);
}

/**
 * Returns a script that measures the load time inside the page, because Playwright's own waits only
 * poll as often as every half second.
 */
function waitInPage(selectors: readonly string[]): string {
  return `new Promise((resolve, reject) => {
    const selectors = ${JSON.stringify(selectors)};
    setTimeout(() => reject(new Error('The page never showed ' + selectors)), 30_000);
    const look = () =>
      selectors.every((one) => document.querySelector(one)) ? resolve(performance.now()) : requestAnimationFrame(look);
    look();
  })`;
}

export async function startBusyShop({ cleanup }: Context, url: string) {
  const pool = new pg.Pool({ connectionString: url }).on('error', () => {});
  cleanup(() => pool.end());
  const holdfast = await createHoldfast(pool, { holder: 'api-1', log: () => {} });
  cleanup(() => holdfast.close());
  await pool.query(await readFile(new URL('million.sql', import.meta.url), 'utf8'));
  // Autovacuum would have done this long before a real table reached this size.
  await pool.query('vacuum analyze holdfast_guard.jobs, holdfast_guard.effects');

  await holdfast.locks.acquire('inventory');
  await holdfast.schedule('cleanup', '0 3 * * *', () => {}).triggerAndWait({ extra: true });
  const refunds = holdfast.defineJob(
    'refund',
    async (_: unknown, job) => {
      await job.saveCheckpoint('restocked');
      await job.effect(`refund/${job.id}`, () => Promise.reject(new Error('socket hang up')));
    },
    { initialCheckpoint: 'new' },
  );
  for (const id of ['order/1042', 'order/1043'])
    await refunds.enqueue({ amount: 4_900 }, { id, orderingKey: 'customer/17' });
  await eventually(
    async () => (await refunds.get('order/1042'))?.state === 'in-doubt',
    'the in-doubt refund',
  );

  const readNumber = async (sql: string) => Number((await pool.query(sql)).rows[0].number);
  return {
    holdfast,
    countJobs: () => readNumber('select count(*) as number from holdfast_guard.jobs'),
    searchWithoutIndex: () => pool.query(`select from holdfast_guard.jobs where holder = 'nobody'`),
    async countTableScans(): Promise<number> {
      await pause(STATISTICS_MS);
      return await readNumber(
        `select sum(seq_scan) as number from pg_stat_user_tables where schemaname = 'holdfast_guard' and relname in ('jobs', 'effects')`,
      );
    },
  };
}
