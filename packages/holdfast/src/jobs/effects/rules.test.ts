/** Tests the rules for retrying and expiring effects. */

import { expect, it } from 'vitest';
import type { EffectRow } from '../store/schema.ts';
import { hashValue } from '../values.ts';
import { addResponse, isRetryable, mayHaveExpired } from './rules.ts';

it.each([
  ['an identical response from the only call is discarded', 1, 'last', '"paid"', false],
  ['a different response from the only call needs review', 1, 'last', '"declined"', true],
  ['an identical response from a second call needs review', 2, 'last', '"paid"', true],
  ['an identical response from an unrecorded call needs review', 1, 'lost', '"paid"', true],
])(
  'after a recovery without an idempotency key, %s',
  (_, calls, callId, text, needsIntervention) => {
    const row = {
      state: 'responded',
      calls,
      call_id: 'last',
      response_hash: hashValue('"paid"'),
      responded_by: null,
      late_responses: null,
    } as EffectRow;
    const change = addResponse(row, { text, callId, isIdempotent: false });
    expect(change?.has_unseen_response ?? false).toBe(needsIntervention);
  },
);

it("doesn't retry an effect's call once its retry window has closed", () => {
  const row = { retryable_until: 1_000 } as EffectRow;
  expect([isRetryable(row, 999), isRetryable(row, 1_000)]).toEqual([true, false]);
});

it('assumes that an effect may have expired as soon as its retention has passed', () => {
  const seen = { updated_at: 1_000, retention_ms: 500 } as EffectRow;
  expect([mayHaveExpired(seen, 1_499), mayHaveExpired(seen, 1_500)]).toEqual([false, true]);
});
