/**
 * Checks that a job with an unanswered call keeps retrying, instead of waiting for an operator, for
 * as long as the provider deduplicates the call (`idempotentFor`).
 */
import assert from 'node:assert/strict';
import {
  type Job,
  type JobOptions,
  NonRetryableError,
} from '../../../../packages/holdfast/src/index.ts';
import { update } from '../../../../packages/holdfast/src/jobs/store/statements.ts';
import { isBlocked, keyed } from '../keys.ts';
import { type Case, cases, fail, hang, JOB, type Scene, until } from '../scene.ts';

const WINDOW = { idempotentFor: '23h' } as const;

function untilAttempts({ holdfast }: Scene, count: number) {
  return until(`${count} attempts`, async () => {
    const job = (await holdfast.jobs.get(JOB, 'a'))!;
    assert(job.state === 'waiting' || job.state === 'running', `the job is ${job.state}`);
    return job.attempts >= count && job;
  });
}

export const PAYMENT_WINDOW_CASES: Case[] = cases([], {
  async 'with idempotentFor, a job keeps retrying through a provider outage'(scene) {
    let isDown = true;
    const jobs = scene.holdfast.defineJob(
      JOB,
      (_, job) => job.effect(job.id, () => (isDown ? fail() : 'paid'), WINDOW),
      { backoff: '10ms', stalledAfter: '100ms' },
    );
    await jobs.enqueueMany(keyed('ab'));
    await untilAttempts(scene, 6);
    await until('the stall', async () => (await jobs.get('a'))!.isStalled);
    assert(await isBlocked(scene.own, 'b'));
    isDown = false;
    await scene.untilJob('b', 'completed');
    assert.equal((await jobs.get('a'))!.result, 'paid');
  },

  async 'within idempotentFor, a job keeps retrying even if it fails before reaching its effect again'(
    scene,
  ) {
    const jobs = scene.holdfast.defineJob(
      JOB,
      (_, job) => (job.attempt === 1 ? job.effect('charge', fail, WINDOW) : fail()),
      { backoff: '1ms' },
    );
    await jobs.enqueue(undefined, { id: 'a' });
    await untilAttempts(scene, 7);
  },

  async 'within idempotentFor, a job keeps retrying even if it times out during the call'(scene) {
    const jobs = scene.holdfast.defineJob(
      JOB,
      (_, job) => job.effect('charge', hang, { ...WINDOW, timeout: '5s' }),
      { backoff: '1ms', timeout: '1s' },
    );
    await jobs.enqueue(undefined, { id: 'a' });
    await untilAttempts(scene, 6);
  },

  async 'a job becomes in doubt when idempotentFor runs out, even in the middle of a backoff'(
    scene,
  ) {
    const { holdfast, own, untilJob } = scene;
    const handler = async (_: unknown, job: Job<unknown>) => {
      await job.effect('charge', fail, WINDOW).finally(async () => {
        const { tables } = own;
        const set = { retryable_until: tables.now() + 2_000 };
        const shorten = update('effects', { where: { key: tables.keyOf('charge') }, set });
        if (job.attempt === 1) await tables.run([shorten], {});
      });
    };
    await holdfast.defineJob(JOB).enqueue(undefined, { id: 'a' });
    await scene.changeRow('a', { failures: 3 });
    holdfast.defineJob(JOB, handler, { backoff: '1h' });
    assert.equal((await untilJob('a', 'in-doubt')).effect, 'charge');
    const advice = /waiting for someone to resolve its effect.*Check with its provider/;
    await until('the advice', () => own.errorLogs.some((text) => advice.test(text)));
  },

  async 'a job becomes in doubt when idempotentFor runs out, even if it no longer reaches its effect'(
    scene,
  ) {
    const { tables } = scene.own;
    const jobs = scene.holdfast.defineJob(
      JOB,
      async (_, job) => {
        if (job.attempt === 1) await job.effect('charge', fail, WINDOW);
        const close = { where: { key: tables.keyOf('charge') }, set: { retryable_until: 1 } };
        await tables.run([update('effects', close)], {});
        fail();
      },
      { backoff: '1ms' },
    );
    await jobs.enqueue(undefined, { id: 'a' });
    assert.equal((await scene.untilJob('a', 'in-doubt')).effect, 'charge');
  },

  async "a longer idempotentFor in a later call doesn't extend the original one"({ holdfast }) {
    const findWindowEnd = async (idempotentFor: string) => {
      await assert.rejects(holdfast.effect('charge', fail, { idempotentFor }), {
        code: 'in-doubt',
      });
      return (await holdfast.effects.get('charge'))!.retryableUntilMs;
    };
    const endMs = await findWindowEnd('1h');
    assert(endMs);
    assert.equal(await findWindowEnd('23h'), endMs);
  },

  async "retries, atMostOnce, and NonRetryableError each end a job's retries before idempotentFor runs out"({
    holdfast,
  }) {
    const decline = () => Promise.reject(new NonRetryableError('declined'));
    const variants: [JobOptions<undefined>, () => unknown, string, number][] = [
      [{ retries: 3 }, fail, 'in-doubt', 4],
      [{ atMostOnce: true }, fail, 'failed', 1],
      [{}, decline, 'in-doubt', 1],
    ];
    for (const [at, [options, call, state, attempts]] of variants.entries()) {
      const jobs = holdfast.defineJob(
        `${JOB}${at}`,
        (_, job) => job.effect(`${at}`, call, WINDOW),
        {
          backoff: 0,
          ...options,
        },
      );
      await assert.rejects(jobs.enqueueAndWait(undefined, { id: 'a', waitTimeout: '30s' }));
      const job = (await jobs.get('a'))!;
      assert.deepEqual([job.state, job.attempts], [state, attempts]);
    }
  },
});
