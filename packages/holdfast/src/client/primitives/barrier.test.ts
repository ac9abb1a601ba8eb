/** Tests barriers that only open briefly, and waiting during an outage. */
import { expect, it, vi } from 'vitest';
import { NEVER_ARRIVES, setUp, TTL_MS } from '#support/clients.ts';
import { trackSettlement } from '../../../../../test/suites/primitives/world.ts';
import { delayResponse, onMethod } from '../../testing/verdicts.ts';

it.each([true, false])(
  'a waiter that missed updates continues if, and only if, the barrier opened in the meantime: %s',
  async (wasOpen) => {
    const { locks, other, link, pass } = await setUp();
    await other.barrier('x').hold();
    link.inject(onMethod('followRecords', delayResponse(100)));
    const waiting = trackSettlement(locks.barrier('x').wait());
    // The stream is open, and its first update is in flight.
    await pass(150);
    if (wasOpen) await other.barrier('x').release();
    await other.barrier('x').hold();
    await pass(1_000);
    expect(waiting).toMatchObject({ settled: wasOpen, error: undefined });
  },
);

it('a barrier reopens a change stream that never delivers its first update', async () => {
  const { locks, link, pass, finish } = await setUp();
  await locks.barrier('x').hold();
  const loss = link.inject(onMethod('followRecords', NEVER_ARRIVES, 1));
  const waiting = locks.barrier('x').wait();
  await pass();
  await locks.barrier('x').release();
  await finish(waiting, TTL_MS);
  expect(loss.hits).toBe(1);
});

it.each([0, 600])(
  "timing out at a closed barrier after %d ms isn't reported as an outage",
  async (waitTimeout) => {
    const { locks, finish } = await setUp();
    await locks.barrier('x').hold();
    await expect(
      finish(locks.barrier('x').wait({ waitTimeout }), waitTimeout),
    ).rejects.toMatchObject({
      code: 'deadline-exceeded',
    });
  },
);

it("a barrier's waiters share one change stream, even after the first waiter times out", async () => {
  const { locks, link, pass, finish } = await setUp();
  await locks.barrier('x').hold();
  const streams = vi.spyOn(link, 'followRecords');
  trackSettlement(locks.barrier('x').wait({ waitTimeout: 100 }));
  const waits = Array.from({ length: 50 }, () => locks.barrier('x').wait());
  await pass(200);
  await locks.barrier('x').release();
  await finish(Promise.all(waits));
  expect(streams).toHaveBeenCalledOnce();
});
