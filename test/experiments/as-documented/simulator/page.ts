/**
 * Looks at the page of the simulator as a visitor does. Every scenario must play when it opens and begin healthy. At several
 * moments, on a desktop and on a phone, its members, resource and sentence must be on the screen, without emoji and without
 * labels that overlap. The control plants each of these faults, and the same checks must find it.
 */
import axe from 'axe-core';
import type { Page } from 'playwright-core';
import { SYSTEMS } from '../../../../packages/console/src/simulator/systems.ts';
import type { Context, Report } from '../../../../scripts/experiment.ts';
import { DESKTOP, openSimulator, SIMULATOR } from './browser.ts';
import { BEGAN_HEALTHY, FIND_FAULTS, HAS_PLAYED, stopAt, WATCH } from './page-scripts.ts';

const PHONE = { width: 390, height: 800 };
/** Shares of the length of a run. */
const MOMENTS = [0.02, 0.15, 0.3, 0.45, 0.65, 1];
const PLAYS_WITHIN_MS = 4_000;
const REFUSED_WITHIN_MS = 20_000;

export async function checkPage(context: Context): Promise<Report> {
  const page = await openSimulator(context);
  const faults: string[] = [];
  page.on('pageerror', ({ message }) => faults.push(`script: ${message}`));
  await page.addInitScript(WATCH);

  const story = await watchFirstRun(page, context);
  faults.push(...story.faults);
  const queries = listRuns(context);
  for (const query of queries) {
    faults.push(...(await inspectRun(page, query, context)).map((fault) => `${query}: ${fault}`));
  }
  for (const fault of new Set(faults)) context.log(fault);
  const faultsOfPage = faults.length;
  const control = await plantFaults(page);
  const broke = Object.values(control).every(Boolean);
  return {
    ok: faultsOfPage === 0 && broke,
    results: {
      'seconds until the page shows a refused write': story.refusedSeconds,
      'runs seen in the browser': queries.length,
      'faults of the page': faultsOfPage,
    },
    control: { ...control, broke },
  };
}

function listRuns({ long }: Context): string[] {
  const runs = SYSTEMS.flatMap(({ name: scenario, variants }) =>
    variants.slice(0, long ? undefined : 1).map(({ name: variant }) => ({ scenario, variant })),
  );
  const largest = { scenario: 'group', variant: 'Raft leader election', members: '16' };
  return [...runs, largest].map((run) => `${new URLSearchParams(run)}`);
}

async function open(page: Page, address: string): Promise<void> {
  // Another fragment alone would not load the page again.
  await page.goto('about:blank');
  await page.setViewportSize(DESKTOP);
  await page.goto(address);
  await page.locator('.resource').waitFor();
}

/** The page that opens first must tell its story without any click, and show the harm after one. */
async function watchFirstRun(
  page: Page,
  context: Context,
): Promise<{ faults: string[]; refusedSeconds: number }> {
  await open(page, new URL('index.html', SIMULATOR).href);
  const startMs = performance.now();
  const faults: string[] = [];
  for (const text of ['All is well', 'is paused', 'takes over', 'writes late', 'refuses']) {
    await page.locator('.sentence', { hasText: text }).waitFor();
    faults.push(...(await page.evaluate<string[]>(FIND_FAULTS)));
  }
  const refusedMs = performance.now() - startMs;
  if (refusedMs > REFUSED_WITHIN_MS) faults.push('slow: the refusal came late');
  await save(page, 'refused', context);
  faults.push(...(await findBarriers(page)));
  await page.getByRole('button', { name: 'Remove the guard' }).click();
  await page.locator('.sentence', { hasText: 'overwrites the newer data' }).waitFor();
  await save(page, 'harm', context);
  await page.locator('.ledger [data-result=stale]').waitFor();
  faults.push(...(await findBarriers(page)));
  return { faults, refusedSeconds: +(refusedMs / 1_000).toFixed(1) };
}

/** Stops the run, and returns the serious findings of axe-core in light and dark. */
async function findBarriers(page: Page): Promise<string[]> {
  await page.getByRole('button', { name: 'Stop' }).click();
  await page.evaluate(axe.source);
  const barriers: string[] = [];
  for (const colorScheme of ['dark', 'light'] as const) {
    await page.emulateMedia({ colorScheme });
    const violations = await page.evaluate<axe.Result[]>(
      `axe.run({ resultTypes: ['violations'], preload: false }).then((all) => all.violations)`,
    );
    for (const { id, impact, nodes } of violations) {
      if (impact === 'serious' || impact === 'critical')
        barriers.push(`axe: ${colorScheme} ${id} ${nodes[0]?.html}`);
    }
  }
  return barriers;
}

async function inspectOpening(page: Page, query: string): Promise<string[]> {
  await open(page, `${SIMULATOR}?${query}`);
  const faults = await page
    .waitForFunction(HAS_PLAYED, undefined, { timeout: PLAYS_WITHIN_MS })
    .then(
      (): string[] => [],
      () => ['still: the run does not play'],
    );
  if (!(await page.evaluate(BEGAN_HEALTHY))) faults.push('unhealthy: the run begins with a fault');
  return [...faults, ...(await page.evaluate<string[]>(FIND_FAULTS))];
}

async function inspectRun(page: Page, query: string, context: Context): Promise<string[]> {
  const faults = await inspectOpening(page, query);
  await save(page, query, context);
  for (const size of [DESKTOP, PHONE]) {
    await page.setViewportSize(size);
    // The stage learns of its new size in one frame, and is drawn for it in the next.
    await page.evaluate(
      'new Promise((resolve) => requestAnimationFrame(() => requestAnimationFrame(resolve)))',
    );
    for (const share of MOMENTS) {
      await page.evaluate(stopAt(share));
      const found = await page.evaluate<string[]>(FIND_FAULTS);
      faults.push(...found.map((fault) => `${fault} (${size.width} pixels, at ${share})`));
    }
  }
  return faults;
}

async function save(page: Page, name: string, { options }: Context): Promise<void> {
  if (!options.screenshots) return;
  await page.screenshot({ path: `${options.screenshots}/${name.replaceAll(/\W+/g, '-')}.png` });
}

/** Returns for each planted fault whether the checks have found it. */
async function plantFaults(page: Page): Promise<Record<string, boolean>> {
  // A link to the power cut opens standing still, with eight crashed lights.
  const opening = await inspectOpening(page, 'scenario=traffic-lights&at=6000');
  const has = (faults: readonly string[], kind: string): boolean =>
    faults.some((fault) => fault.startsWith(kind));
  const plant = async (kind: string, script: string): Promise<boolean> => {
    const before = await page.evaluate<string[]>(FIND_FAULTS);
    await page.evaluate(script);
    return !has(before, kind) && has(await page.evaluate<string[]>(FIND_FAULTS), kind);
  };
  const select = (selector: string): string => `document.querySelector('${selector}')`;
  await page.getByRole('button', { name: 'Play' }).click();
  await page.evaluate(`${select('img')}.removeAttribute('alt')`);
  return {
    'finds a page that stands still': has(opening, 'still'),
    'finds an unhealthy beginning': has(opening, 'unhealthy'),
    'axe-core finds an image without a text': has(await findBarriers(page), 'axe'),
    'finds an emoji': await plant('emoji', `${select('.brand')}.append('\\u{1F6A6}')`),
    'finds labels that overlap': await plant(
      'overlap',
      `${select('.holds .label')}.style.lineHeight = '4px'`,
    ),
    'finds a stage below the edge': await plant(
      'outside',
      `${select('.choice')}.style.height = '500px'`,
    ),
  };
}
