import { setImmediate as nextTurn } from 'node:timers/promises';
import { describe, expect, onTestFinished, test } from 'vitest';
import { trackSettlement } from '../../../../../test/suites/primitives/world.ts';
import { countingClock } from '../../../../../test/support/waiting.ts';
import { utf8 } from '../../../../holdfast/src/base/bytes.ts';
import { systemClock } from '../../../../holdfast/src/base/node/system.ts';
import { HoldfastError } from '../../../../holdfast/src/model/errors.ts';
import { embeddedOptions } from '../embedded-options.ts';
import { MemoryStore } from '../memory/store.ts';
import type { TxnRequest } from '../model/transaction.ts';
import { LocalKv } from './local-kv.ts';
import { StepRunner } from './step-runner.ts';
import type { Steps } from './steps.ts';

const ALL = { key: utf8('k/'), end: utf8('k0') };
const READS = 100;

/** A store with 100 keys, for which each reading of the clock takes 0.1 ms. */
async function open(): Promise<{ kv: LocalKv; endTurn: () => Promise<void> }> {
  let endTurn = (): void => {};
  const kv = await LocalKv.open({
    ...embeddedOptions({ clock: countingClock() }, 1_000),
    store: new MemoryStore(),
    term: 1n,
    yieldToEventLoop: () =>
      new Promise((resolve) => {
        const others = endTurn;
        endTurn = () => {
          others();
          resolve();
        };
      }),
  });
  onTestFinished(() => kv.close());
  const keys = Array.from({ length: 100 }, (_, i) => utf8(`k/${i}`));
  await kv.txn({ success: keys.map((key) => ({ type: 'put', key, lease: 0n })) });
  const end = async (): Promise<void> => {
    endTurn();
    await nextTurn();
  };
  return { kv, endTurn: end };
}

const READ_TXN: TxnRequest = {
  compare: [{ ...ALL, target: 'create', result: '>', value: 0 }],
  success: [{ type: 'range', ...ALL, sortTarget: 'mod', sortOrder: 'descend', limit: 1 }],
};

describe('the event loop runs between many short reads:', () => {
  test.each<[string, (kv: LocalKv) => Promise<unknown>]>([
    ['ranges', (kv) => kv.range(ALL)],
    ['transactions that only read', (kv) => kv.txn(READ_TXN)],
  ])('%s', async (_name, read) => {
    const { kv, endTurn } = await open();
    let done = 0;
    const all = Array.from({ length: READS }, () => read(kv).then(() => done++));
    await nextTurn();
    expect(done).toBeLessThan(READS / 3);
    while (done < READS) {
      const before = done;
      await endTurn();
      expect(done - before).toBeLessThan(READS / 3);
    }
    await Promise.all(all);
  });
});

test('a computation whose caller gives up frees what it uses', async () => {
  const caller = new AbortController();
  let isFreed = false;
  function* steps(): Steps<void> {
    try {
      yield;
      caller.abort();
      for (;;) yield;
    } finally {
      isFreed = true;
    }
  }
  const runner = new StepRunner({
    now: () => systemClock.now(),
    yieldToEventLoop: nextTurn,
  });
  await expect(runner.run(steps(), caller.signal)).rejects.toMatchObject({ code: 'cancelled' });
  expect(isFreed).toBe(true);
});

test('counting keys and reading one key are always answered at once', async () => {
  const { kv } = await open();
  // Most of these reads still wait when the store is closed.
  void Promise.allSettled(Array.from({ length: READS }, () => kv.range(ALL)));
  expect(kv.rangeSync({ ...ALL, countOnly: true })?.count).toBe(100);
  expect(kv.rangeSync({ key: utf8('k/7') })?.kvs).toHaveLength(1);
});

test('the event loop runs between steps that take longer than a slice and its rest', async () => {
  let [nowMs, turns] = [0, 0];
  const yieldToEventLoop = async (): Promise<void> => void turns++;
  const runner = new StepRunner({ now: () => nowMs, yieldToEventLoop });
  function* steps(): Steps<void> {
    for (let i = 0; i < 10; i++) {
      nowMs += 20;
      yield;
    }
  }
  await runner.run(steps());
  expect(turns).toBe(10);
});

test('short reads that wait are dropped when they lose their permission', async () => {
  const { kv, endTurn } = await open();
  let [answered, hasLeft] = [0, false];
  const authorize = (): void => {
    if (hasLeft) throw new HoldfastError('cancelled', 'the client left');
  };
  const flood = Array.from({ length: READS }, () =>
    kv.txn(READ_TXN, { authorize }).then(() => answered++),
  );
  const settled = trackSettlement(Promise.allSettled(flood));
  await endTurn();
  hasLeft = true;
  while (!settled.settled) await endTurn();
  expect(answered).toBeLessThan(READS / 4);
});

test('short reads fill their slices while a long computation keeps making progress', async () => {
  let [nowMs, turns, longSteps] = [0, 0, 0];
  const yieldToEventLoop = async (): Promise<void> => void turns++;
  const runner = new StepRunner({ now: () => nowMs, yieldToEventLoop });
  function* takeTime(ms: number, steps: number): Steps<void> {
    for (let i = 1; i < steps; i++, longSteps++) {
      nowMs += ms;
      yield;
    }
    nowMs += ms;
  }
  const long = runner.run(takeTime(0.5, 1_000));
  const short = (): Promise<void> => runner.runShort(takeTime(0.01, 1), undefined);
  await Promise.all(Array.from({ length: 500 }, short));
  expect(turns).toBeLessThan(50);
  expect(longSteps).toBeGreaterThan(5);
  await long;
});
