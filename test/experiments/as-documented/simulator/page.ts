/**
 * Looks at the simulator's page the way a visitor does. Every variant must show the right verdict,
 * and every scenario must start healthy and play when it opens. At several points in each run, on a
 * desktop and on a phone, the picture, caption, and verdict must be on the screen, without emoji or
 * overlapping labels. The control plants these faults, and the same checks must find them.
 */
import axe from 'axe-core';
import type { Page } from 'playwright-core';
import { SYSTEMS } from '../../../../packages/console/src/simulator/systems.ts';
import type { Context, Report } from '../../../../scripts/experiment.ts';
import { DESKTOP, openSimulator, SIMULATOR } from './browser.ts';
import { BEGAN_HEALTHY, FIND_FAULTS, HAS_PLAYED, stopAt, WATCH } from './page-scripts.ts';
import { inspectReports, inspectVerdict } from './page-verdicts.ts';
import type { TerminalReports } from './verdicts.ts';

const PHONE = { width: 390, height: 800 };
/** The points at which we check the layout, as fractions of a run's length. */
const MOMENTS = [0.02, 0.15, 0.3, 0.45, 0.65, 1];
const PLAYS_WITHIN_MS = 4_000;
const REJECTED_WITHIN_MS = 20_000;

export async function checkPage(reports: TerminalReports, context: Context): Promise<Report> {
  const page = await openSimulator(context);
  const faults: string[] = [];
  page.on('pageerror', ({ message }) => faults.push(`script: ${message}`));
  await page.addInitScript(WATCH);

  const story = await watchFirstRun(page, context);
  faults.push(...story.faults);
  const runs = listRuns(context);
  for (const { query, scenario, isFirst, checksLayout } of runs) {
    const found = checksLayout ? await inspectRun(page, query, context) : [];
    if (!checksLayout) await open(page, `${SIMULATOR}?${query}&at=0`);
    found.push(...(await inspectVerdict(page, query)));
    if (isFirst) {
      found.push(...(await inspectReports(page, reports.get(scenario) ?? [])));
      found.push(...(await findBarriers(page)));
    }
    faults.push(...found.map((fault) => `${query}: ${fault}`));
  }
  for (const fault of new Set(faults)) context.log(fault);
  const faultsOfPage = faults.length;
  const control = await plantFaults(page, reports);
  const broke = Object.values(control).every(Boolean);
  return {
    ok: faultsOfPage === 0 && broke,
    results: {
      'seconds until the page shows a rejected write': story.rejectedSeconds,
      'runs seen in the browser': runs.length,
      'faults of the page': faultsOfPage,
    },
    control: { ...control, broke },
  };
}

interface Run {
  readonly query: string;
  readonly scenario: string;
  /** Whether it's the first variant of its scenario. */
  readonly isFirst: boolean;
  readonly checksLayout: boolean;
}

function listRuns({ long }: Context): Run[] {
  const toRun = (query: Record<string, string>, isFirst: boolean, checksLayout: boolean): Run => ({
    query: `${new URLSearchParams(query)}`,
    scenario: query.scenario!,
    isFirst,
    checksLayout,
  });
  return [
    ...SYSTEMS.flatMap(({ name: scenario, variants }) =>
      variants.map(({ name: variant }, i) =>
        toRun({ scenario, variant }, i === 0, long || i === 0),
      ),
    ),
    toRun({ scenario: 'algorithms', variant: 'Raft leader election', members: '16' }, false, true),
    toRun({ scenario: 'paused-leader', guard: 'no' }, false, false),
  ];
}

async function open(page: Page, address: string): Promise<void> {
  // Go to a blank page first, because changing only the URL's fragment wouldn't reload the page.
  await page.goto('about:blank');
  await page.setViewportSize(DESKTOP);
  await page.goto(address);
  await page.locator('.map > *').waitFor({ state: 'attached' });
}

/**
 * Checks that the default scenario plays through to the rejected write without any clicks, and that
 * one click on "Remove the guard" shows the damage.
 */
async function watchFirstRun(
  page: Page,
  context: Context,
): Promise<{ faults: string[]; rejectedSeconds: number }> {
  await open(page, new URL('index.html', SIMULATOR).href);
  const startMs = performance.now();
  const faults: string[] = [];
  for (const text of ['accepts it', 'is paused', 'takes over', 'wakes up and writes', 'rejects']) {
    await page.locator('.sentence', { hasText: text }).waitFor();
    faults.push(...(await page.evaluate<string[]>(FIND_FAULTS)));
  }
  const rejectedMs = performance.now() - startMs;
  if (rejectedMs > REJECTED_WITHIN_MS) faults.push('slow: the rejection took too long');
  await save(page, 'rejected', context);
  await page.getByRole('button', { name: 'Stop' }).click();
  faults.push(...(await findBarriers(page)));
  await page.getByRole('button', { name: 'Remove the guard' }).click();
  await page.locator('.sentence', { hasText: 'stale write overwrites' }).waitFor();
  await save(page, 'harm', context);
  await page.locator('.ledger [data-result=stale]').waitFor();
  await page.getByRole('button', { name: 'Stop' }).click();
  faults.push(...(await findBarriers(page)));
  return { faults, rejectedSeconds: +(rejectedMs / 1_000).toFixed(1) };
}

/** Returns axe-core's serious findings in light and dark mode. The run must be stopped. */
async function findBarriers(page: Page): Promise<string[]> {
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
    // Wait two frames. The stage detects its new size in the first, and redraws in the second.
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

const has = (faults: readonly string[], kind: string): boolean =>
  faults.some((fault) => fault.startsWith(kind));

/**
 * Edits the page for the broken CDN variant, so that it claims to be OK and shows a resource that
 * doesn't exist. Returns which of these lies the checks caught.
 */
async function plantLies(page: Page, reports: TerminalReports): Promise<Record<string, boolean>> {
  const variants = reports.get('cdn')!;
  const query = `${new URLSearchParams({ scenario: 'cdn', variant: variants.at(-1)!.name, at: '0' })}`;
  await open(page, `${SIMULATOR}?${query}`);
  await page.locator('.report[data-broken=true]').waitFor();
  await page.evaluate(`{
    document.querySelector('.side > .result h2').textContent = 'Verdict for this run: OK';
    document.querySelector('.report[data-broken=true] .badge').textContent = 'OK';
    document.querySelector('.tally').classList.add('resource');
  }`);
  const found = [...(await inspectVerdict(page, query)), ...(await inspectReports(page, variants))];
  return {
    'finds a false verdict': has(found, 'verdict'),
    'finds a report that differs from the terminal': has(found, 'report'),
    "finds a resource that the scenario doesn't have": has(found, 'resource'),
  };
}

/** Plants faults in the page, and returns which of them the checks found. */
async function plantFaults(page: Page, reports: TerminalReports): Promise<Record<string, boolean>> {
  const lies = await plantLies(page, reports);
  // This link opens in the middle of the power outage, with playback stopped and eight lights
  // crashed, so the checks on how a run opens must fail.
  const opening = await inspectOpening(page, 'scenario=traffic-lights&at=6000');
  const plant = async (kind: string, script: string): Promise<boolean> => {
    const before = await page.evaluate<string[]>(FIND_FAULTS);
    await page.evaluate(script);
    return !has(before, kind) && has(await page.evaluate<string[]>(FIND_FAULTS), kind);
  };
  const select = (selector: string): string => `document.querySelector('${selector}')`;
  await page.evaluate(`${select('img')}.removeAttribute('alt')`);
  return {
    ...lies,
    'finds a page that fails to play': has(opening, 'still'),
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
