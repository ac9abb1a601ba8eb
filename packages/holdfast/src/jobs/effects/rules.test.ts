import { expect, it } from 'vitest';
import type { EffectRow } from '../store/schema.ts';
import { hashValue } from '../values.ts';
import { addAnswer } from './rules.ts';

it.each([
  ['an equal answer of the only call is discarded', 1, 'last', '"paid"', false],
  ['another answer of the only call needs a person', 1, 'last', '"declined"', true],
  ['an equal answer of a second call needs a person', 2, 'last', '"paid"', true],
  ['an equal answer of a call that the row has lost needs a person', 1, 'lost', '"paid"', true],
])('after a recovery without an idempotency key, %s', (_, calls, callId, text, needsPerson) => {
  const row = {
    state: 'answered',
    calls,
    call_id: 'last',
    answer_hash: hashValue('"paid"'),
    answered_by: null,
    late_answers: null,
  } as EffectRow;
  const change = addAnswer(row, { text, callId, isIdempotent: false });
  expect(change?.has_unseen_answer ?? false).toBe(needsPerson);
});
