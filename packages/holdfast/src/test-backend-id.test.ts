/** Tests when `memory:` counts as a test backend. */

import { expect, onTestFinished, test, vi } from 'vitest';
import { open } from './backend/memory.ts';
import { isTestBackendId } from './test-backend-id.ts';

test.each([
  ['development', true],
  ['production', false],
])('in a test worker with NODE_ENV=%s, `memory:` is a test backend: %s', async (name, isTest) => {
  vi.stubEnv('JEST_WORKER_ID', '1').stubEnv('NODE_ENV', name);
  onTestFinished(() => void vi.unstubAllEnvs());
  const backend = await open('memory:');
  onTestFinished(() => backend.close());
  expect(isTestBackendId((await backend.status()).backendId)).toBe(isTest);
});
