/** A short version of `npm run prove -- fuzz-tokens`. It should pass with any seed. */
import { describe, expect, test } from 'vitest';
import { runChecked } from '../../../../test/support/fuzz-checks.ts';
import { fuzzTokens, PLANTED, TOKENS_TARGETS } from './fuzz-tokens.ts';

test.each(TOKENS_TARGETS.map((target) => [target.name, target] as const))(
  '%s, sound, altered, crafted and late: the twin agrees on 2,000',
  async (name, target) => {
    const { result, leaksMemory } = await runChecked(
      name,
      () => fuzzTokens(target, 1, { inputs: 200 }),
      () => fuzzTokens(target, 20_260, { inputs: 2_000 }),
    );
    expect(result).toMatchObject({ finding: undefined, inputs: 2_000 });
    expect(leaksMemory).toBe(false);
  },
);

describe('control: a check with one fault is detected', () => {
  test.each(Object.entries(PLANTED))('%s', async (_name, [name, planted]) => {
    const target = TOKENS_TARGETS.find((one) => one.name === name)!;
    const { finding } = await fuzzTokens(target, 20_260, { inputs: 10_000 }, planted);
    expect(finding).toBeDefined();
  });
});
