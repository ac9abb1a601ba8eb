/** A short version of `npm run prove -- fuzz-messages`. It should pass with any seed. */
import { describe, expect, test } from 'vitest';
import { runChecked } from '../../../../test/support/fuzz-checks.ts';
import { fuzz, TARGETS } from './fuzz.ts';

describe.each(TARGETS.map((target) => [target.name, target] as const))('%s', (name, target) => {
  test('a thousand inputs cause no failure and no leak', async () => {
    const { result, leaksMemory } = await runChecked(
      name,
      () => fuzz(target, 1, { inputs: 200 }),
      () => fuzz(target, 20_260, { inputs: 1_000 }),
    );
    expect(result).toMatchObject({ finding: undefined, inputs: 1_000 });
    expect(leaksMemory).toBe(false);
  });
});
