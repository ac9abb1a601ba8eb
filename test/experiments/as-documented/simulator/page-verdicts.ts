/**
 * Checks the verdicts that the page displays against the run's measurements and against the
 * terminal.
 */
import type { Page } from 'playwright-core';
import { record } from '../../../../packages/console/src/simulator/recording.ts';
import { parseRun, setupOf } from '../../../../packages/console/src/simulator/run-state.ts';
import {
  formatFigure,
  SCENARIOS,
  type VariantReport,
} from '../../../../packages/simulator/src/scenarios/index.ts';
import { missesRequirement } from './verdicts.ts';

/**
 * Checks that the open run shows the right verdict, and only draws a resource if its scenario has
 * one.
 */
export async function inspectVerdict(page: Page, query: string): Promise<string[]> {
  const { state } = parseRun(new URLSearchParams(query));
  const declared = SCENARIOS.find(({ name }) => name === state.scenario)?.variants.find(
    ({ name }) => name === state.variant,
  );
  const missed = record(state).figures.filter(missesRequirement);
  const text = (await page.locator('.side > .result').textContent())!;
  const isBroken = text.includes('this run: Broken');
  const hasResource = (declared?.setup(state.seed) ?? setupOf(state)).resource !== undefined;
  const faults = {
    'verdict: it contradicts the measurements': isBroken !== missed.length > 0,
    'verdict: it leaves out a measurement': missed.some(
      ({ what, measured, unit }) => !text.includes(`${what}: ${formatFigure(measured, unit)}`),
    ),
    "verdict: it isn't what the variant is meant to show":
      isBroken !== (declared?.isMeantToFail ?? !state.isGuarded),
    "resource: the picture doesn't match the scenario":
      (await page.locator('.resource').count()) !== Number(hasResource),
  };
  return Object.entries(faults).flatMap(([fault, isFound]) => (isFound ? fault : []));
}

/**
 * Checks that the page shows the same verdicts and measurements as the terminal for each variant of
 * a scenario.
 */
export async function inspectReports(
  page: Page,
  reports: readonly VariantReport[],
): Promise<string[]> {
  const faults: string[] = [];
  for (const [i, { name, verdict, figures }] of reports.entries()) {
    const card = page.locator('.report').nth(i);
    const shown = [
      await card.locator('.badge').textContent(),
      ...(await card.locator('td:last-child').allTextContents()),
    ];
    const printed = [
      verdict.label,
      ...figures.map(({ measured, unit }) => formatFigure(measured, unit)),
    ];
    if (`${shown}` !== `${printed}`) faults.push(`report: ${name} shows ${shown}, not ${printed}`);
  }
  return faults;
}
