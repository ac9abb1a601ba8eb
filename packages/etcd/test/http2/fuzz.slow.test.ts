import { describe, expect, it } from 'vitest';
import { runChecked } from '../../../../test/support/fuzz-checks.ts';
import { fuzz, TARGETS } from './fuzz.ts';

describe('fuzzing the HTTP/2 machine', () => {
  it.each(TARGETS.map((target) => [target.name, target] as const))(
    'finds nothing in %s',
    async (name, target) => {
      const { result, leaksMemory } = await runChecked(
        name,
        () => fuzz(target, 1, { inputs: 200, forMs: 2_000 }),
        () => fuzz(target, 1, { inputs: 3_000, forMs: 8_000 }),
      );
      expect(result.finding).toBeUndefined();
      expect(leaksMemory).toBe(false);
    },
  );
});
