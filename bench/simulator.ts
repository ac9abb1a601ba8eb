/**
 * Measures the simulator's frame rate in Chromium while it plays its initial run and runs with 16
 * members. The control is the idle page.
 */
import type { Context, Experiment, Report } from '../scripts/experiment.ts';
import { openSimulator, SIMULATOR } from '../test/experiments/as-documented/simulator/browser.ts';

const RUNS = {
  'paused leader': 'scenario=paused-leader',
  Lamport: 'scenario=algorithms&variant=Lamport&members=16&span=500',
  'ad-hoc network': 'scenario=ad-hoc-network',
};

/**
 * The target is just under the browser's limit of 60, because one late frame lowers the average.
 */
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
  about: "measures the simulator's frame rate with up to 16 members",
  needs: { chromium: 'chromium' },
  run,
};

async function run(context: Context): Promise<Report> {
  const page = await openSimulator(context);
  const results: Record<string, number> = {};
  const control: Record<string, number> = {};
  for (const [name, query] of Object.entries(RUNS)) {
    await page.goto(`${SIMULATOR}?${query}&at=0`);
    await page.locator('.resource').waitFor();
    control[`${name} at rest, frames a second`] = await page.evaluate<number>(COUNT_FRAMES);
    await page.getByRole('button', { name: 'Play' }).click();
    results[`${name}, frames a second`] = await page.evaluate<number>(COUNT_FRAMES);
    // This click fails if playback already finished, which would have made the measurement invalid.
    await page.getByRole('button', { name: 'Stop' }).click();
  }
  const meetsTargets = Object.values(results).every((rate) => rate >= FRAMES_PER_S_MIN);
  return { ok: true, meetsTargets, results, control };
}
