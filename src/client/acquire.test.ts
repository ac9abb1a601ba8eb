/** What a waiter does when the watch of its predecessor fails. */
import { expect, it, onTestFinished } from 'vitest';
import { KvWrapper } from '../../../../test/suites/kv/kv-wrapper.ts';
import { eventually } from '../../../../test/support/waiting.ts';
import type { Kv } from '../../../kv/contract.ts';
import { openMemoryKv } from '../../../kv/memory/kv.ts';
import type { Watch } from '../../../kv/model/watch/watch.ts';
import { type ErrorCode, HoldfastError } from '../../../model/errors.ts';
import { Client } from '../../client.ts';

/** Fails the first watch with `code`. */
class FailingEngine extends KvWrapper {
  code: ErrorCode = 'unavailable';
  watches = 0;
  override watch: Kv['watch'] = (...given) => {
    const watch = this.inner.watch(...given);
    if (++this.watches > 1) return watch;
    const next = (): Promise<never> => Promise.reject(new HoldfastError(this.code, 'it failed'));
    return Object.assign(Object.create(watch) as Watch, {
      created: watch.created,
      close: () => watch.close(),
      [Symbol.asyncIterator]: () => ({ next }),
    });
  };
}

async function waitBehindHolder(code: ErrorCode) {
  const store = await openMemoryKv();
  onTestFinished(() => store.close());
  const engine = Object.assign(new FailingEngine(store), { code });
  const [holder, waiter] = [new Client(store, {}), new Client(engine, {})];
  for (const client of [holder, waiter]) onTestFinished(() => client.close());
  const held = await holder.lock('a').acquire();
  return {
    engine,
    held,
    lock: holder.lock('a'),
    waiting: waiter.lock('a').acquire({ wait: '30s' }),
  };
}

it('a waiter leaves the line with the error if its watch is refused', async () => {
  const { lock, waiting } = await waitBehindHolder('permission-denied');
  await expect(waiting).rejects.toMatchObject({ code: 'permission-denied' });
  await eventually(async () => (await lock.inspect()).waiters.length === 0, 'an empty line');
});

it.each<ErrorCode>([
  'unavailable',
  'cancelled',
  'compacted',
  'future-revision',
  'era-regressed',
  'watch-overrun',
])('a waiter watches again after the error %s, and gets the lock', async (code) => {
  const { engine, held, waiting } = await waitBehindHolder(code);
  await eventually(() => engine.watches > 1, 'the second watch');
  await held.release();
  expect((await waiting).token).toBeGreaterThan(held.token);
});
