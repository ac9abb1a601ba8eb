import { expect, test } from 'vitest';
import { turn } from '../../../../../../test/support/waiting.ts';
import { ManualClock } from '../../../../../holdfast/src/base/clock.ts';
import { HoldfastError } from '../../../../../holdfast/src/model/errors.ts';
import { MemoryStore } from '../../memory/store.ts';
import { FRESH_STATE } from '../layout.ts';
import { Committer, type CommitterOptions } from './committer.ts';

function open(isBatchFull: boolean, options: Partial<CommitterOptions> = {}): Committer {
  return new Committer({
    store: Object.assign(new MemoryStore(), { isBatchFull }),
    state: FRESH_STATE,
    leases: { has: () => false },
    clock: new ManualClock(),
    yieldToEventLoop: () => Promise.resolve(),
    publish: () => {},
    onFailure: () => {},
    ...options,
  });
}

/** Returns the processor time for a queue of this length, in which each request fills a batch. */
async function measureQueue(length: number): Promise<number> {
  const committer = open(true);
  const order: number[] = [];
  const expected = Array.from({ length }, (_, i) => i);
  const before = process.cpuUsage();
  await Promise.all(expected.map((i) => committer.submit(() => order.push(i))));
  const { user } = process.cpuUsage(before);
  expect(order).toEqual(expected);
  return user;
}

test('a long queue is carried out in order, and costs about as much as many short ones', async () => {
  let short = 0;
  for (let i = 0; i < 40; i++) short += await measureQueue(5_000);
  const ratio = (await measureQueue(200_000)) / short;
  // The ratio is about 1. It exceeds 10 if each batch walks over the requests that have left the queue.
  expect(ratio).toBeLessThan(4);
});

test.each([true, false])(
  'the event loop runs after some milliseconds (requests at once: %s)',
  async (atOnce) => {
    let [nowMs, sinceTurn, longest] = [0, 0, 0];
    const yieldToEventLoop = async (): Promise<void> => {
      await turn();
      sinceTurn = 0;
    };
    const committer = open(false, {
      clock: { now: () => nowMs },
      yieldToEventLoop,
    });
    const work = (): void => {
      nowMs++;
      longest = Math.max(longest, ++sinceTurn);
    };
    const answers: Promise<void>[] = [];
    for (let i = 0; i < 20; i++) {
      answers.push(committer.submit(work));
      if (!atOnce) await answers.at(-1);
    }
    await Promise.all(answers);
    expect(longest).toBe(5);
  },
);

test('after a fault, requests that were not evaluated are known to have had no effect', async () => {
  const committer = open(false);
  const fault = (): never => {
    throw new Error('a fault in the software');
  };
  const answers = [() => 1, fault, () => 3].map((work) =>
    committer.submit(work).catch(({ outcome }) => outcome),
  );
  expect(await Promise.all(answers)).toEqual(['unknown', 'unknown', 'rejected']);
});

test('damaged data stops the store, and other errors are answers to requests', async () => {
  let failures = 0;
  const committer = open(false, { onFailure: () => failures++ });
  for (const [code, expected] of [
    ['conflict', 0],
    ['corrupt', 1],
  ] as const) {
    const fail = (): never => {
      throw new HoldfastError(code, 'a test');
    };
    await expect(committer.submit(fail)).rejects.toMatchObject({ code });
    expect(failures).toBe(expected);
  }
});

test('canceled requests leave the queue without using up rounds', async () => {
  let rounds = 0;
  const committer = open(true, { publish: () => rounds++ });
  const caller = new AbortController();
  const { signal } = caller;
  const first = committer.submit(() => 'first');
  const outcomes = Array.from({ length: 100 }, () =>
    committer.submit(() => 'never', { signal }).catch(({ outcome }) => outcome),
  );
  const last = committer.submit(() => 'last');
  await first;
  caller.abort();
  expect(await last).toBe('last');
  expect(rounds).toBeLessThan(10);
  expect(await Promise.all(outcomes)).toContain('rejected');
});
