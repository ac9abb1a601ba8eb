/** Tests the event queue against a sorted array. */

import * as fc from 'fast-check';
import { expect, test } from 'vitest';
import { EventQueue } from './event-queue.ts';

const STEPS = fc.array(fc.option(fc.nat(20)), { maxLength: 300 });

test('returns events in time order, and breaks ties by insertion order', async () => {
  await fc.assert(
    fc.property(STEPS, (steps) => {
      const queue = new EventQueue<number>();
      const model: { readonly atMs: number; readonly event: number }[] = [];
      for (const [event, atMs] of steps.entries()) {
        if (atMs !== null) {
          queue.push(atMs, event);
          model.push({ atMs, event });
          model.sort((a, b) => a.atMs - b.atMs || a.event - b.event);
          continue;
        }
        expect(queue.nextMs).toBe(model[0]?.atMs ?? Number.POSITIVE_INFINITY);
        expect(queue.pop()).toBe(model.shift()?.event);
      }
      expect(queue.size).toBe(model.length);
    }),
  );
});
