/** Tests how `follow` tracks the callbacks of earlier holders that are still running. */

import { expect, test } from 'vitest';
import { ManualClock } from '../base/clock.ts';
import { realClock } from '../base/node/system.ts';
import type { LockGrant } from '../guard/grants/verified-grant.ts';
import { Predecessors } from './predecessors.ts';

const grantsOf = (name: number, token: number) => [
  { resource: String(name), lockName: String(name), token } as LockGrant,
];

test('tracks hung callbacks for at most the 10,000 most recent locks', async () => {
  const predecessors = new Predecessors(realClock, () => {});
  for (let name = 0; name <= 10_000; name++)
    predecessors.track(grantsOf(name, 1), new Promise(() => {}));
  const succeed = (name: number) =>
    predecessors.waitFor(grantsOf(name, 2), 0, new AbortController().signal);
  await succeed(0);
  await expect(succeed(1)).rejects.toMatchObject({ code: 'not-acquired' });
});

test("a second successor doesn't wait again for a hung callback that the first one gave up on", async () => {
  const clock = new ManualClock();
  const predecessors = new Predecessors(clock, () => {});
  predecessors.track(grantsOf(0, 1), new Promise(() => {}));
  for (const waitMs of [3_000, 0]) {
    const waiting = predecessors.waitFor(grantsOf(0, 2), 5_000, new AbortController().signal);
    const rejected = expect(waiting).rejects.toMatchObject({ code: 'not-acquired' });
    await clock.advance(waitMs);
    await rejected;
  }
});
