import { describe, expect, it } from 'vitest';
import { ManualClock } from '../../base/clock.ts';
import { type Deferred, deferred } from '../../base/deferred.ts';
import { Requests } from './requests.ts';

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
