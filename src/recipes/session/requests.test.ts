import { setTimeout as pause } from 'node:timers/promises';
import { describe, expect, it } from 'vitest';
import { ManualClock } from '../../base/clock.ts';
import { type Deferred, deferred } from '../../base/deferred.ts';
import { Client } from '../../client.ts';
import { openMemoryEngine } from '../../engine/memory/engine.ts';
import { HoldfastError } from '../../model/errors.ts';
import { EngineWrapper } from '../../testing/engine-wrapper.ts';
import { turn } from '../../testing/waiting.ts';
import { Interruption } from '../call/interruption.ts';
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
    return requests.whenRoom(begin, own);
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

it('a burst of calls has a limited number of requests in flight, and all succeed', async () => {
  await using engine = await openMemoryEngine();
  let [inFlight, most, sent] = [0, 0, 0];
  let stall: Promise<void> | undefined;
  const slow = new EngineWrapper(engine);
  slow.txn = async (request, options) => {
    most = Math.max(most, ++inFlight);
    await turn();
    // Retries count, too.
    if (++sent < 6 * IN_FLIGHT_MAX) {
      inFlight--;
      throw new HoldfastError('unavailable', 'overloaded', { outcome: 'rejected' });
    }
    stall ??= pause(1_500);
    await stall;
    return await engine.txn(request, options).finally(() => inFlight--);
  };
  const hf = new Client(slow, { log: () => {} });
  const names = Array.from({ length: 3 * IN_FLIGHT_MAX }, (_, i) => `n${i}`);
  await Promise.all(names.flatMap((name) => [hf.counter(name).add(1), hf.lock(name).acquire()]));
  expect(most).toBeLessThan(2 * IN_FLIGHT_MAX);
  await hf.close();
});
