import fc from 'fast-check';
import { describe, expect, it } from 'vitest';
import { seededRandom } from '../../../../holdfast/src/base/random.ts';
import { conversation, outcome } from '../../../test/http2/conversation.ts';

describe('the result does not depend on how the input is split into chunks', () => {
  it('for random conversations, valid and invalid, and random splits', () => {
    fc.assert(
      fc.property(
        fc.integer(),
        fc.constantFrom('server' as const, 'client' as const),
        fc.array(fc.double({ min: 0, max: 1, noNaN: true }), { maxLength: 40 }),
        (seed, role, cuts) => {
          const bytes = conversation(role, seededRandom(seed));
          const places = cuts.map((cut) => Math.floor(cut * bytes.length)).sort((a, b) => a - b);
          expect(outcome(role, bytes, places)).toEqual(outcome(role, bytes, []));
        },
      ),
      { numRuns: 400 },
    );
  });

  it('for chunks of one byte', () => {
    for (let seed = 0; seed < 40; seed++) {
      for (const role of ['server', 'client'] as const) {
        const bytes = conversation(role, seededRandom(seed));
        const all = Array.from(bytes, (_, i) => i);
        expect(outcome(role, bytes, all)).toEqual(outcome(role, bytes, []));
      }
    }
  });
});
