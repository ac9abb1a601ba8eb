/** A short version of `npm run prove -- fuzz-signed-tokens`. It should pass with any seed. */
import { describe, expect, test } from 'vitest';
import { runChecked } from '../../../../test/support/fuzz-checks.ts';
import { fuzzSignedTokens, PLANTED } from './fuzz-signed-tokens.ts';

test('a guard and the reference model agree on 3,000 valid, altered and mixed signed tokens', async () => {
  const { result, leaksMemory } = await runChecked(
    'signed-tokens',
    () => fuzzSignedTokens(1, { inputs: 200 }),
    () => fuzzSignedTokens(20_260, { inputs: 3_000 }),
  );
  expect(result).toEqual({ inputs: 3_000, finding: undefined });
  expect(leaksMemory).toBe(false);
});

describe('control: a guard with one fault is detected', () => {
  test.each(Object.entries(PLANTED))('%s', (_name, planted) => {
    expect(fuzzSignedTokens(20_260, { inputs: 20_000 }, planted).finding).toBeDefined();
  });
});
