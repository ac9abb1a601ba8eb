import { expect, onTestFinished, test, vi } from 'vitest';
import { open } from './engine/memory.ts';
import { isTestAuthority } from './test-authority.ts';

test.each([
  ['development', true],
  ['production', false],
])('in a worker with NODE_ENV=%s, `memory:` is the engine of a test: %s', async (name, isTest) => {
  vi.stubEnv('JEST_WORKER_ID', '1').stubEnv('NODE_ENV', name);
  onTestFinished(() => void vi.unstubAllEnvs());
  const engine = await open('memory:');
  onTestFinished(() => engine.close());
  expect(isTestAuthority((await engine.status()).authority)).toBe(isTest);
});
