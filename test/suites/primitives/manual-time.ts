/**
 * Advances a manual clock for the primitive suite. It fires timers one at a time, and lets each
 * one's effects settle before the next.
 */
import type { ManualClock } from '../../../packages/holdfast/src/base/clock.ts';
import type { Fixture } from './world.ts';

export function advanceManualClock(clock: ManualClock): Fixture['advance'] {
  return async (ms, settle) => {
    const target = clock.now() + ms;
    await settle();
    let next = clock.nextAlarmAt();
    while (next !== undefined && next <= target) {
      clock.advanceTo(next);
      await settle();
      next = clock.nextAlarmAt();
    }
    clock.advanceTo(target);
    await settle();
  };
}
