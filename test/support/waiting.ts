/** Helpers that wait in tests. */
import { sleep } from '../../packages/holdfast/src/base/clock.ts';
import { systemClock } from '../../packages/holdfast/src/base/node/system.ts';

export { eventually, PATIENCE_MS, within } from '../../packages/holdfast/src/testing/waiting.ts';

/** Lets all pending callbacks run, due timers and I/O included. */
export function turn(): Promise<void> {
  return sleep(systemClock, 0);
}
