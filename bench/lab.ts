/** Counts the frames of the laboratory's page in Chromium while it plays runs of 16 members. The control is the page at rest. */
import { join } from 'node:path';
import { chromium } from 'playwright-core';
import { buildConsole } from '../scripts/console.mjs';
import type { Context, Experiment, Report } from '../scripts/experiment.ts';
import { locate } from '../scripts/packages.mjs';

const RUNS = {
  Lamport: 'choice=Lamport&members=16&span=500',
  'ad-hoc network': 'setting=ad-hoc-network',
};

/** The browser draws at most 60, so a single late frame already gives less. */
const FRAMES_PER_S_MIN = 59;

const COUNT_FRAMES = `(async () => {
  const frame = () => new Promise(requestAnimationFrame);
  for (let i = 0; i < 30; i++) await frame();
  const startMs = await frame();
  for (let frames = 1; ; frames++) {
    const passedMs = (await frame()) - startMs;
    if (passedMs >= 4000) return +((1000 * frames) / passedMs).toFixed(1);
  }
})()`;

export const experiment: Experiment = {
  about: 'frames a second of the laboratory with 16 members',
  needs: { chromium: 'chromium' },
  run,
};

async function run({ cleanup, log }: Context): Promise<Report> {
  const error = await buildConsole();
  if (error !== undefined) throw new Error(error);
  const browser = await chromium.launch({
    executablePath: locate('chromium')!,
    args: ['--no-sandbox'],
  });
  cleanup(() => browser.close());
  log(`Chromium ${browser.version()}`);
  const results: Record<string, number> = {};
  const control: Record<string, number> = {};
  for (const [name, query] of Object.entries(RUNS)) {
    const page = await browser.newPage({ viewport: { width: 1280, height: 1200 } });
    await page.context().route('**', (route) =>
      route.fulfill({
        path: join('packages/console/dist/lab', new URL(route.request().url()).pathname),
      }),
    );
    await page.goto(`http://localhost/index.html#/run?${query}`);
    await page.locator('.map button').nth(15).waitFor();
    control[`${name} at rest, frames a second`] = await page.evaluate<number>(COUNT_FRAMES);
    await page.getByRole('button', { name: 'Play' }).click();
    results[`${name}, frames a second`] = await page.evaluate<number>(COUNT_FRAMES);
    // The run was still playing.
    await page.getByRole('button', { name: 'Stop' }).click();
    await page.close();
  }
  const meetsTargets = Object.values(results).every((rate) => rate >= FRAMES_PER_S_MIN);
  return { ok: true, meetsTargets, results, control };
}
