/** A setup file of Vitest. It saves the time and coverage of a test file, in the file that `HOLDFAST_TEST_COVERAGE` names. */
import { writeFileSync } from 'node:fs';
import { Session } from 'node:inspector/promises';
import { afterAll, beforeAll } from 'vitest';

const session = new Session();
session.connect();
await session.post('Profiler.enable');
await session.post('Profiler.startPreciseCoverage', { callCount: false, detailed: true });

let beganMs = 0;

beforeAll(() => {
  beganMs = performance.now();
});

afterAll(async () => {
  const tookMs = performance.now() - beganMs;
  const { result } = await session.post('Profiler.takePreciseCoverage');
  const scripts = result.filter(({ url }) => url.includes('/packages/holdfast/src/'));
  writeFileSync(process.env.HOLDFAST_TEST_COVERAGE!, JSON.stringify({ tookMs, scripts }));
});
