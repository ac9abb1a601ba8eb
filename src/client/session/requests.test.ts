import { setTimeout as pause } from 'node:timers/promises';
import { describe, expect, it } from 'vitest';
import { ManualClock } from '../../base/clock.ts';
import { type Deferred, deferred } from '../../base/deferred.ts';
import { Client } from '../client.ts';
import { openMemoryKv } from '../../kv/memory/kv.ts';
import { HoldfastError } from '../../model/errors.ts';
import { KvWrapper } from '../../../test/suites/kv/kv-wrapper.ts';
import { Interruption } from '../limits.ts';
import { IN_FLIGHT_MAX, Requests } from './requests.ts';

/** Sends a request that is retried once, and records the errors passed to the retry. */
function sent(send?: () => Promise<string>): {
  readonly requests: Requests;
  readonly answer: Deferred<string>;
  readonly outcome: Promise<string>;
  readonly failures: unknown[];
} {
  const requests = new Requests(new ManualClock());
  const answer = deferred<string>();
  const failures: unknown[] = [];
  const retry = (error: unknown): Promise<string> => {
    failures.push(error);
    return failures.length === 1
      ? Promise.resolve('retried')
      : Promise.reject(new Error('retried more than once'));
  };
  const outcome = requests.send(send ?? (() => answer.promise), 0, retry);
  return { requests, answer, outcome, failures };
}

describe('a request in flight', () => {
  it('settles with its response, without a retry', async () => {
    const { answer, outcome, failures } = sent();
    answer.resolve('done');
    expect(await outcome).toBe('done');
    expect(failures).toEqual([]);
  });

  it('is retried when it fails, also synchronously', async () => {
    const late = sent();
    late.answer.reject('late');
    expect(await late.outcome).toBe('retried');
    const soon = sent(() => {
      throw new Error('soon');
    });
    expect(await soon.outcome).toBe('retried');
    expect([...late.failures, ...soon.failures]).toEqual(['late', new Error('soon')]);
  });

  it('is retried once after a timeout, whatever the late response', async () => {
    for (const end of ['resolve', 'reject'] as const) {
      const { requests, answer, outcome, failures } = sent();
      requests.failStartedBefore(0, () => 'no answer');
      answer[end]('too late');
      expect(await outcome).toBe('retried');
      expect(failures).toEqual(['no answer']);
    }
  });
});

it('requests in a long queue are not failed while it is being answered, but when the answers stop', async () => {
  const clock = new ManualClock();
  const requests = new Requests(clock);
  const answers = Array.from({ length: 100 }, () => deferred<void>());
  for (const { promise } of answers) requests.send(() => promise, clock.now()).catch(() => {});
  let failed = 0;
  for (const answer of answers.slice(0, 5)) {
    clock.advance(4_000);
    answer.resolve();
    await answer.promise;
    requests.failOverdue(3_000, () => failed++);
  }
  expect(failed).toBe(0);
  requests.failOverdue(3_000, () => failed++);
  expect(failed).toBe(95);
});

it('calls beyond the limit begin in order as others end, unless they were interrupted', async () => {
  const requests = new Requests(new ManualClock());
  const answers: Deferred<void>[] = [];
  const begun: number[] = [];
  const interruption = new Interruption();
  const calls = Array.from({ length: IN_FLIGHT_MAX + 3 }, (_, i) => {
    const own = i === IN_FLIGHT_MAX ? interruption : undefined;
    const begin = async (): Promise<void> => {
      own?.throwIfInterrupted();
      begun.push(i);
      answers.push(deferred());
      await requests.send(() => answers.at(-1)!.promise, 0);
    };
    return requests.runWithinLimit(begin, own);
  });
  expect(begun).toHaveLength(IN_FLIGHT_MAX);
  interruption.interrupt('given up');
  await expect(calls[IN_FLIGHT_MAX]).rejects.toBe('given up');
  answers[0]!.resolve();
  await calls[0];
  expect(begun.slice(IN_FLIGHT_MAX)).toEqual([IN_FLIGHT_MAX + 1]);
  answers[1]!.reject('failed');
  await expect(calls[1]).rejects.toBe('failed');
  expect(begun.slice(IN_FLIGHT_MAX)).toEqual([IN_FLIGHT_MAX + 1, IN_FLIGHT_MAX + 2]);
});

it.each([
  ['reads', (hf: Client, name: string) => hf.counter(name).get()],
  ['locks', (hf: Client, name: string) => hf.lock(name).acquire()],
])(
  'a burst of calls has a limited number of requests in flight, also of retries: %s',
  async (_, call) => {
    await using engine = await openMemoryKv();
    const slow = new KvWrapper(engine);
    await using hf = new Client(slow, { log: () => {} });
    await hf.lock('first').run(() => {});
    const names = Array.from({ length: 2 * IN_FLIGHT_MAX }, (_, i) => `n${i}`);
    let [inFlight, most, sent] = [0, 0, 0];
    let stall: Promise<void> | undefined;
    const send = async <T>(request: () => Promise<T>): Promise<T> => {
      if (sent++ < names.length) throw new HoldfastError('unavailable', 'overloaded');
      most = Math.max(most, ++inFlight);
      stall ??= pause(500);
      await stall;
      return await request().finally(() => inFlight--);
    };
    slow.txn = (request, options) => send(() => engine.txn(request, options));
    slow.range = (request, options) => send(() => engine.range(request, options));
    await Promise.all(names.map((name) => call(hf, name)));
    // The first grant starts a watch, which reads once.
    expect(most).toBeLessThanOrEqual(IN_FLIGHT_MAX + 1);
  },
);
