/** A setup file of Vitest. It saves which parts of the library a test file has run, in the file that `HOLDFAST_TEST_COVERAGE` names. */
import { writeFileSync } from 'node:fs';
import { Session } from 'node:inspector/promises';
import { afterAll } from 'vitest';

const session = new Session();
session.connect();
await session.post('Profiler.enable');
await session.post('Profiler.startPreciseCoverage', { callCount: false, detailed: true });

afterAll(async () => {
  const { result } = await session.post('Profiler.takePreciseCoverage');
  const scripts = result.filter(({ url }) => url.includes('/packages/holdfast/src/'));
  writeFileSync(process.env.HOLDFAST_TEST_COVERAGE!, JSON.stringify(scripts));
});
