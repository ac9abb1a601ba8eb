/** Barriers that are open for one revision only, and waiting during an outage. */
import { expect, it, onTestFinished } from 'vitest';
import { faultyKv } from '../../../test/suites/kv/faults.ts';
import { KvWrapper } from '../../../test/suites/kv/kv-wrapper.ts';
import {
  delayAnswer,
  failWith,
  type KvMethod,
  onMethod,
} from '../../../test/suites/kv/verdicts.ts';
import { advanceManualClock } from '../../../test/suites/recipes/manual-time.ts';
import { trackSettlement } from '../../../test/suites/recipes/world.ts';
import { eventually, turn, within } from '../../../test/support/waiting.ts';
import { ManualClock } from '../../base/clock.ts';
import type { Kv } from '../../kv/contract.ts';
import { openMemoryKv } from '../../kv/memory/kv.ts';
import type { Watch, WatchBatch } from '../../kv/model/watch/watch.ts';
import { Client } from '../client.ts';

/** Delivers two revisions in one batch, as the PostgreSQL engine does when it polls late. */
class PairingEngine extends KvWrapper {
  watches = 0;
  override watch: Kv['watch'] = (...given) => {
    const watch = this.inner.watch(...given);
    this.watches++;
    return Object.assign(Object.create(watch) as Watch, {
      created: watch.created,
      close: () => watch.close(),
      [Symbol.asyncIterator]: () => inPairs(watch),
    });
  };
}

async function* inPairs(watch: Watch): AsyncGenerator<WatchBatch, void, undefined> {
  let last: WatchBatch | undefined;
  for await (const batch of watch) {
    if (last) yield { ...batch, events: [...last.events, ...batch.events] };
    last = last ? undefined : batch;
  }
}

it('a barrier that is closed again at once releases the calls that waited', async () => {
  const engine = new PairingEngine(await openMemoryKv());
  const hf = new Client(engine, {}, { ownsEngine: true });
  onTestFinished(() => hf.close());
  const barrier = hf.barrier('x');
  await barrier.hold();
  const waiting = barrier.wait();
  await eventually(() => engine.watches === 1, 'the watch');
  await barrier.release();
  await barrier.hold();
  await within(waiting, 'the opening', 2_000);
});

it.each([true, false])(
  'a waiter whose events were compacted continues only if the barrier was open: %s',
  async (wasOpen) => {
    const clock = new ManualClock();
    const engine = faultyKv(await openMemoryKv({ clock }), { clock });
    const hf = new Client(engine, { clock }, { ownsEngine: true });
    onTestFinished(() => hf.close());
    const barrier = hf.barrier('x');
    await barrier.hold();
    const outage = engine.inject(onMethod('watch', failWith('unavailable', 'rejected')));
    const waiting = trackSettlement(barrier.wait());
    await eventually(() => outage.hits > 0, 'the watch');
    if (wasOpen) await barrier.release();
    await barrier.hold();
    await barrier.hold();
    await engine.compact((await engine.status()).header.revision);
    outage.uninstall();
    await advanceManualClock(clock)(
      10_000,
      () => turn(),
      () => true,
    );
    expect(waiting).toMatchObject({ settled: wasOpen, error: undefined });
  },
);

it('a read without an answer is repeated', async () => {
  const clock = new ManualClock();
  const engine = faultyKv(await openMemoryKv({ clock }), { clock });
  const hf = new Client(engine, { clock }, { ownsEngine: true });
  onTestFinished(() => hf.close());
  const lost = engine.inject(onMethod('range', delayAnswer(3_600_000), 1));
  const waiting = trackSettlement(hf.barrier('x').wait());
  await eventually(() => lost.hits === 1, 'the first read');
  await advanceManualClock(clock)(
    10_000,
    () => turn(),
    () => true,
  );
  expect(waiting).toMatchObject({ settled: true, error: undefined });
});

it('a time limit that ends during an outage leaves no failed request behind', async () => {
  const clock = new ManualClock();
  const engine = faultyKv(await openMemoryKv({ clock }), { clock });
  const hf = new Client(engine, { clock }, { ownsEngine: true });
  onTestFinished(() => hf.close());
  const barrier = hf.barrier('x');
  await barrier.hold();
  const requests: KvMethod[] = [];
  const recording = engine.inject(({ method }) => {
    requests.push(method);
    return method === 'range' && requests.length > 1
      ? failWith('unavailable', 'unknown')
      : undefined;
  });
  const waiting = trackSettlement(barrier.wait({ wait: 1_000 }));
  await eventually(() => requests.includes('watch'), 'the watch');
  clock.advance(1_000);
  await eventually(() => waiting.settled, 'the end');
  recording.uninstall();
  expect(waiting.error).toMatchObject({ code: 'deadline-exceeded' });
  // The error of a further read would have no handler, which ends a Node.js process.
  expect(requests).toEqual(['range', 'watch']);
});

it('a release whose answer was lost is not repeated after the barrier was closed again', async () => {
  const clock = new ManualClock();
  const engine = await openMemoryKv({ clock });
  const other = new Client(engine, { clock }, { ownsEngine: true });
  const lossy = faultyKv(engine, { clock });
  const hf = new Client(lossy, { clock, ttl: 1_000, log: () => {} });
  onTestFinished(() => hf.close().then(() => other.close()));
  await hf.barrier('x').hold();
  const outage = lossy.inject(onMethod('keepAlive', failWith('unavailable')));
  const loss = lossy.inject(onMethod('txn', delayAnswer(60_000)));
  const releasing = trackSettlement(hf.barrier('x').release());
  await other.barrier('x').wait();
  await other.barrier('x').hold();
  const advance = (ms: number) => advanceManualClock(clock)(ms, turn, () => true);
  await advance(2_000);
  outage.uninstall();
  loss.uninstall();
  await advance(10_000);
  expect(releasing.error).toMatchObject({ outcome: 'unknown' });
  const waiting = trackSettlement(other.barrier('x').wait());
  await advance(1_000);
  expect(waiting.settled).toBe(false);
});
