/** Builds the simulator page and loads it in Chromium without a server. */
import { join } from 'node:path';
import { chromium, type Page } from 'playwright-core';
import { buildConsole } from '../../../../scripts/console.mjs';
import type { Context } from '../../../../scripts/experiment.ts';
import { locate } from '../../../../scripts/packages.mjs';

export const SIMULATOR = 'http://localhost/index.html#/run';
export const DESKTOP = { width: 1280, height: 800 };

export async function openSimulator({ cleanup, log }: Context): Promise<Page> {
  const error = await buildConsole();
  if (error !== undefined) throw new Error(error);
  const browser = await chromium.launch({
    executablePath: locate('chromium')!,
    args: ['--no-sandbox'],
  });
  cleanup(() => browser.close());
  log(`Chromium ${browser.version()}`);
  const page = await browser.newPage({ viewport: DESKTOP });
  await page.context().route('**', (route) =>
    route.fulfill({
      path: join('packages/console/dist/simulator', new URL(route.request().url()).pathname),
    }),
  );
  return page;
}
