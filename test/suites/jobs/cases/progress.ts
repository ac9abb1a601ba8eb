/** Checks that a job runs out of retries if it isn't getting anywhere, and only then. */
import assert from 'node:assert/strict';
import { vi } from 'vitest';
import type { Job } from '../../../../packages/holdfast/src/index.ts';
import { nothing } from '../../database/scene.ts';
import { readRow } from '../keys.ts';
import { type Case, cases, fail, hang, JOB, range, type Scene, Stop, until } from '../scene.ts';

type Handler = (job: Job<unknown, number>) => Promise<unknown>;

/**
 * After this many attempts, the test handler succeeds, so that a bug can't make it retry forever.
 */
const ATTEMPTS_MAX = 12;

export const PROGRESS_CASES: Case[] = cases([], {
  async 'a handler that starts over and saves the same checkpoints runs out of retries'(scene) {
    const resumedFrom: number[] = [];
    const outcome = await runToEnd(scene, async (job) => {
      resumedFrom.push(job.checkpoint);
      for (const percent of [10, 50]) await job.saveCheckpoint(percent);
      fail();
    });
    assert.equal(outcome, 'failed in attempt 3');
    assert.deepEqual(resumedFrom, [0, 50, 50]);
  },
  async 'a checkpoint is stored even if it repeats an earlier one'(scene) {
    const resumedFrom: number[] = [];
    const outcome = await runToEnd(scene, async (job) => {
      resumedFrom.push(job.checkpoint);
      await job.saveCheckpoint(1 + (job.checkpoint % 2));
      fail();
    });
    assert.equal(outcome, 'failed in attempt 4');
    assert.deepEqual(resumedFrom, [0, 1, 2, 1]);
  },
  async "returning to an attempt's starting checkpoint doesn't reset the retries"(scene) {
    await scene.holdfast.defineJob(JOB).enqueue(undefined, { id: 'a' });
    // The row only remembers recent checkpoints, so simulate a job whose earlier ones have dropped
    // out.
    await scene.changeRow('a', { checkpoint: '50', attempts: 2, failures: 2 });
    const outcome = await runToEnd(scene, async (job) => {
      for (const percent of [10, 50]) await job.saveCheckpoint(percent);
      fail();
    });
    assert.equal(outcome, 'failed in attempt 3');
  },
  async "a handler that keeps reaching new checkpoints doesn't run out of retries"(scene) {
    const outcome = await runToEnd(scene, async (job) => {
      for (const checkpoint of [0, job.attempt, 0]) await job.saveCheckpoint(checkpoint);
      if (job.attempt < 6) fail();
    });
    assert.equal(outcome, 'completed in attempt 6');
    assert.equal((await readRow(scene.own, 'a')).recent_checkpoints, null);
  },
  async "a new checkpoint counts as progress even if the attempt times out before it's confirmed"(
    scene,
  ) {
    const { holdfast, own, changeRow, untilJob } = scene;
    await holdfast.defineJob(JOB).enqueue(undefined, { id: 'a' });
    await changeRow('a', { failures: 2 });
    // The TTL is long so that moving the clock doesn't expire the lease.
    const worker = await scene.open({ ttl: '1h' });
    const { host } = worker.tables;
    const commit = host.commit.bind(host);
    vi.spyOn(host, 'commit').mockImplementationOnce(async (request) => {
      await commit({ ...request, onCommit: nothing });
      worker.advance(60_000);
      return await hang();
    });
    const handler = (_: undefined, job: Job<unknown, number>) => job.saveCheckpoint(1);
    const options = { retries: 2, backoff: '1h', timeout: '1m' } as const;
    worker.holdfast.defineJob(JOB, handler, { ...options, initialCheckpoint: 0 });
    await until('the timeout', async () => (await readRow(own, 'a')).error);
    assert.equal((await readRow(own, 'a')).failures, 1);
    await untilJob('a', 'waiting');
  },
  async "going back to an earlier checkpoint doesn't reset the crash count or postpone a stall"(
    scene,
  ) {
    const [first, second] = [new Stop(), new Stop()];
    const handler: Handler = async (job) => {
      for (const percent of [10, 50]) await job.saveCheckpoint(percent);
      await (job.attempt === 1 ? first : second).wait();
    };
    const ended = runToEnd(scene, handler);
    await first.reached;
    await scene.changeRow('a', { state: 'waiting', crashes: 1, stalls_at: 1 });
    await second.reached;
    const { crashes, isStalled } = await scene.untilJob('a', 'running');
    second.release();
    await ended;
    assert.deepEqual({ crashes, isStalled }, { crashes: 1, isStalled: true });
  },
  async 'completing an effect resets the retry count, even without store'(scene) {
    const outcome = await runToEnd(scene, async (job) => {
      for (const id of range(job.attempt)) await job.effect(id, nothing);
      if (job.attempt < 6) fail();
    });
    assert.equal(outcome, 'completed in attempt 6');
  },
  async "replaying a completed effect doesn't reset the retry count"(scene) {
    const outcome = await runToEnd(scene, async (job) => {
      await job.effect('plain', nothing);
      await job.effect('stored', nothing, { payload: null, store: scene.writing('stored') });
      fail();
    });
    assert.equal(outcome, 'failed in attempt 3');
  },
  async 'a completed effect resets the stored failure and crash counts, in case the worker crashes next'(
    scene,
  ) {
    const stop = new Stop();
    await scene.holdfast.defineJob(JOB).enqueue(undefined, { id: 'a' });
    await scene.changeRow('a', { failures: 2, crashes: 1 });
    scene.holdfast.defineJob(JOB, (_, job) => job.effect('a', nothing).then(stop.wait));
    await stop.reached;
    const { failures, crashes } = await readRow(scene.own, 'a');
    assert.deepEqual({ failures, crashes }, { failures: 0, crashes: 0 });
  },
});

/**
 * Runs one job with two retries until it completes or fails, and says which attempt that happened
 * in.
 */
async function runToEnd({ holdfast }: Scene, handler: Handler): Promise<string> {
  const jobs = holdfast.defineJob(
    JOB,
    (_, job) => (job.attempt < ATTEMPTS_MAX ? handler(job) : undefined),
    { retries: 2, backoff: 0, initialCheckpoint: 0 },
  );
  await jobs.enqueue(undefined, { id: 'a' });
  return await until('the job to end', async () => {
    const { state, attempts } = (await jobs.get('a'))!;
    return (state === 'completed' || state === 'failed') && `${state} in attempt ${attempts}`;
  });
}
