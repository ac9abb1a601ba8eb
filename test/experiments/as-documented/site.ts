import axe from 'axe-core';
import type { Page } from 'playwright-core';
import type { Context, Experiment } from '../../../scripts/experiment.ts';
import { BUILT, buildSite, serveSite } from '../../../scripts/site/build.ts';
import { findDeadLinks, readBuiltFiles } from '../../../scripts/site/dead-links.ts';
import { DESKTOP, openBrowser } from './console/browser.ts';

const PHONE = { width: 390, height: 844 };
const VIEWED = [
  'systems',
  'start/postgres',
  'guides/why-fencing',
  'reference/commands',
  'benchmarks',
  'guides/setup',
  'examples/seats/index',
  'reference/api/holdfast',
  'reference/api/types/Holdfast',
];

/** Terms that people search for, and the page that has to be among the first three results. */
const SEARCHES = {
  Byzantine: '/guides/witnesses',
  Merkle: '/guides/witnesses',
  CRDT: '/guides/offline',
  Raft: '/systems',
  Paxos: '/systems',
  consensus: '/production/three-machines',
  quorum: '/production/three-machines',
  'split brain': '/production/three-machines',
  MANET: '/systems',
  'unit test': '/guides/testing',
  debounce: '/guides/delays-and-ordering',
  'threshold signatures': '/guides/threshold-signatures',
};

interface Visit extends Context {
  readonly page: Page;
  readonly origin: string;
  readonly faults: string[];
}

export const experiment: Experiment = {
  about: 'the site is accessible and has no dead links, and its search and demos work in Chromium',
  needs: { chromium: 'chromium' },
  async run(context) {
    if (!context.options.built) await buildSite(context.log);
    const files = readBuiltFiles(BUILT);
    const dead = findDeadLinks(files);
    for (const link of dead) context.log(`dead link: ${link}`);

    const visit = await beginVisit(context);
    const works = {
      'late write': await playLateWrite(visit),
      'search and reference': await search(visit),
      'textbook terms': await searchForTerms(visit),
      'URLs without .html': await openShortUrls(visit),
      simulator: await runSimulator(visit),
    };
    for (const route of VIEWED) {
      await visit.page.goto(`${visit.origin}/${route}.html`);
      await inspectLayout(visit, route.replaceAll('/', '-'));
    }
    const faults = visit.faults.splice(0);
    for (const fault of faults) context.log(fault);

    const planted = new Map(files).set('/planted.html', '<a href="gone.html"><a href="/#gone">');
    await visit.page.evaluate(
      `fetch('${visit.origin.replace('127.0.0.1', 'localhost')}', { mode: 'no-cors' }).catch(() => {})`,
    );
    await visit.page.evaluate(`document.querySelector('main').append(new Image(9, 9))`);
    const control = {
      'accessibility violations': (await findViolations(visit.page)).length,
      'dead links': findDeadLinks(planted).length - dead.length,
      'requests to other origins': visit.faults.filter((fault) =>
        fault.startsWith('another origin'),
      ).length,
    };
    const broke =
      control['accessibility violations'] === 1 &&
      control['dead links'] === 2 &&
      control['requests to other origins'] === 1;
    const pages = [...files.keys()].filter((path) => path.endsWith('.html')).length;
    return {
      ok: broke && dead.length + faults.length === 0 && Object.values(works).every(Boolean),
      results: {
        pages,
        'dead links': dead.length,
        'faults in the browser': faults.length,
        ...works,
      },
      control: { broke, ...control },
    };
  },
};

async function beginVisit(context: Context): Promise<Visit> {
  const { origin, close } = await serveSite(0);
  context.cleanup(close);
  const page = await openBrowser(context);
  await page.emulateMedia({ reducedMotion: 'reduce' });
  const faults: string[] = [];
  page.on('pageerror', ({ message }) => faults.push(`${page.url()}: ${message}`));
  page.on('console', (message) => {
    if (message.type() === 'error') faults.push(`${message.location().url}: ${message.text()}`);
  });
  page.on('request', (request) => {
    if (new URL(request.url()).origin !== origin) faults.push(`another origin: ${request.url()}`);
  });
  return { ...context, page, origin, faults };
}

async function playLateWrite(visit: Visit): Promise<boolean> {
  const { page, origin } = visit;
  const readAccounts = async (): Promise<string> =>
    String(await page.locator('.balance, .verdict, .guarded .token, li.refused').allInnerTexts());
  await page.goto(origin, { waitUntil: 'networkidle' });
  for (let step = 0; step < 5; step++) await page.locator('button.suggested').click();
  const guided = await readAccounts();
  await inspectLayout(visit, 'front');

  // This time, the stale write arrives between B's read and B's write.
  for (const name of ['Start again', 'A: Lock', 'A: Freeze', 'B: Lock', 'A: Wake', 'B: Write']) {
    await page.getByRole('button', { name }).click();
  }
  const guarded =
    'newest token 34,150,nothing lost,Stale fencing token 33: this resource has already seen token 34 from a newer lock holder. Acquire the lock again before retrying.';
  return guided === `110,50 lost,${guarded}` && (await readAccounts()) === `150,10 lost,${guarded}`;
}

async function search(visit: Visit): Promise<boolean> {
  const { page } = visit;
  for (const [words, route] of [
    ['redlock', '/from/redlock'],
    ['idleTimeout', '/reference/api/types/PostgresHoldfastOptions'],
  ] as const) {
    await page.getByRole('button', { name: 'Search' }).click();
    await page.locator('#localsearch-input').fill(words);
    await page.locator(`a.result[href^="${route}"]`).first().click();
    await page.locator(`.vp-doc.${route.replaceAll('/', '_')}`).waitFor();
  }
  await inspectLayout(visit, 'api');
  return await page.getByRole('row', { name: /^idleTimeout.*Defaults to the TTL/ }).isVisible();
}

async function searchForTerms({ page, faults }: Visit): Promise<boolean> {
  const before = faults.length;
  for (const [term, route] of Object.entries(SEARCHES)) {
    await page.getByRole('button', { name: 'Search' }).click();
    await page.locator('#localsearch-input').fill(term);
    // The box starts out with the previous search's results, so wait until this term is highlighted.
    const highlight = page.locator('mark', { hasText: term.split(' ').at(-1)! });
    await page.locator('a.result', { has: highlight }).first().waitFor();
    const results = (await page.locator('a.result').all()).slice(0, 3);
    const links = await Promise.all(results.map((result) => result.getAttribute('href')));
    if (!links.some((link) => link?.startsWith(`${route}.html`))) {
      faults.push(`"${term}" finds ${links.join(', ')} instead of ${route}`);
    }
    await page.keyboard.press('Escape');
  }
  return faults.length === before;
}

async function openShortUrls({ page, origin, faults }: Visit): Promise<boolean> {
  const before = faults.length;
  for (const path of ['/guides/jobs', '/guides/jobs/', '/examples/seats']) {
    await page.goto(origin + path, { waitUntil: 'networkidle' });
    if (!(await page.locator('.vp-doc h1').isVisible())) faults.push(`${path} is blank`);
  }
  return faults.length === before;
}

async function runSimulator({ page }: Visit): Promise<boolean> {
  await page.getByRole('link', { name: 'Simulator', exact: true }).first().click();
  await page.getByRole('link', { name: 'Compare', exact: true }).click();
  // A worker simulates the algorithm to draw these dots.
  await page.locator('main circle').first().waitFor();
  return await page.getByRole('img', { name: /\d+ members: [\d.]+ messages/ }).isVisible();
}

async function inspectLayout({ page, options, faults }: Visit, name: string): Promise<void> {
  for (const size of [PHONE, DESKTOP]) {
    await page.setViewportSize(size);
    if (await page.evaluate('document.documentElement.scrollWidth > innerWidth')) {
      faults.push(`${name} is wider than ${size.width} pixels`);
    }
    for (const colorScheme of ['dark', 'light'] as const) {
      await page.emulateMedia({ colorScheme });
      for (const violation of await findViolations(page)) {
        faults.push(`${name}, ${size.width} pixels, ${colorScheme}: ${violation}`);
      }
      if (!options.screenshots) continue;
      await page.evaluate('scrollTo(0, 0)');
      const path = `${options.screenshots}/${name}-${size.width}-${colorScheme}.png`;
      await page.screenshot({ path, fullPage: true, clip: { x: 0, y: 0, ...size, height: 2_000 } });
    }
  }
}

/** Returns the serious and critical accessibility violations that axe-core finds. */
async function findViolations(page: Page): Promise<string[]> {
  await page.evaluate(axe.source);
  const violations = await page.evaluate<axe.Result[]>(
    `axe.run({ resultTypes: ['violations'], preload: false }).then((all) => all.violations)`,
  );
  return violations
    .filter(({ impact }) => impact === 'serious' || impact === 'critical')
    .map(({ id, nodes }) => `${id} ${nodes[0]?.html}`);
}
