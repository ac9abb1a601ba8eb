import fc from 'fast-check';
import { expect, test } from 'vitest';
import { contains, interval } from '../../kv/model/range.ts';
import type { Event } from '../../kv/model/watch/watch.ts';
import { EventIndex } from './event-index.ts';

test('finds the same events as a filter, in the same order', () => {
  const key = fc.uint8Array({ minLength: 1, maxLength: 2, max: 3 });
  const optionalEnd = fc.option(key, { nil: undefined });
  fc.assert(
    fc.property(fc.array(key, { maxLength: 30 }), key, optionalEnd, (keys, start, end) => {
      const events = keys.map((key, modRevision) => ({ kv: { key, modRevision } }) as Event);
      const range = interval({ key: start, end });
      const expected = events.filter(({ kv }) => contains(range, kv.key));
      expect(new EventIndex(events).inRange(range)).toEqual(expected);
    }),
  );
});
