/**
 * Checks a page with axe-core, which the caller must have loaded into it, and looks for content
 * that's too wide.
 */
import type axe from 'axe-core';
import type { Page } from 'playwright-core';
import type { Context } from '../../../../scripts/experiment.ts';
import { DESKTOP } from './browser.ts';

export const PHONE = { width: 390, height: 800 };
const OVERFLOWS = `[...document.querySelectorAll('html, nav, main, .rows, .queue, .wraps .row > span')].some((part) => part.scrollWidth > part.clientWidth)`;

/**
 * Returns the current view's accessibility and overflow problems, in each size and color scheme.
 */
export async function inspectView(
  { page, options }: Pick<Context, 'options'> & { readonly page: Page },
  view: string,
): Promise<string[]> {
  const faults: string[] = [];
  for (const size of [PHONE, DESKTOP]) {
    await page.setViewportSize(size);
    for (const colorScheme of ['dark', 'light'] as const) {
      await page.emulateMedia({ colorScheme });
      const name = `${size.width}-${colorScheme}-${view}`;
      faults.push(...(await findFaults(page)).map((fault) => `${name}: ${fault}`));
      if (options.screenshots) await saveScreenshot(page, `${options.screenshots}/${name}.png`);
    }
  }
  return faults;
}

/** The page scrolls inside its main element, so the window has to grow to show all of it. */
async function saveScreenshot(page: Page, path: string): Promise<void> {
  const size = page.viewportSize()!;
  const hidden = await page
    .locator('main')
    .evaluate((main) => main.scrollHeight - main.clientHeight);
  await page.setViewportSize({ ...size, height: size.height + Math.min(hidden, size.height * 2) });
  await page.screenshot({ path });
  await page.setViewportSize(size);
}

export async function findFaults(page: Page): Promise<string[]> {
  const violations = await page.evaluate<axe.Result[]>(
    `axe.run({ resultTypes: ['violations'], preload: false }).then((all) => all.violations)`,
  );
  return violations
    .filter(({ impact }) => impact === 'serious' || impact === 'critical')
    .map(({ id, nodes }) => `${id} ${nodes[0]?.html}`)
    .concat((await page.evaluate(OVERFLOWS)) ? 'wider than the screen' : []);
}
