/** Tests what Holdfast records about a job: its payload, its attempts, and its progress. */
import assert from 'node:assert/strict';
import type { JobDetails } from '../../../../packages/holdfast/src/index.ts';
import { select } from '../../../../packages/holdfast/src/jobs/store/statements.ts';
import { fails } from '../../database/scene.ts';
import { KEY, readRow } from '../keys.ts';
import { type Case, cases, fail, hang, JOB, Stop, until } from '../scene.ts';

const listOutcomes = ({ history }: JobDetails) => history.map(({ outcome }) => outcome);

export const HISTORY_CASES: Case[] = cases([], {
  async 'a completed job keeps its payload and the errors of its earlier attempts'({ holdfast }) {
    const handler = (_: string, job: { attempt: number; snooze(delay: number): never }) => {
      if (job.attempt === 1) throw new Error('first\nsecond');
      if (job.attempt === 2) job.snooze(0);
      return job.attempt === 3 ? hang() : undefined;
    };
    const jobs = holdfast.defineJob(JOB, handler, { backoff: 0, timeout: '2s' });
    await jobs.enqueueAndWait('kept', { id: 'a' });
    const job = (await jobs.get('a'))!;
    assert.deepEqual([job.payload, job.error], ['kept', undefined]);
    assert.deepEqual(listOutcomes(job), ['error', 'snoozed', 'timeout', 'completed']);
    const [first] = job.history;
    assert.deepEqual(
      [first!.attempt, first!.holder, first!.error, first!.errorDetail],
      [1, job.holder, 'Error: first', 'Error: first\nsecond'],
    );
    const times = job.history.flatMap(({ startedAtMs, endedAtMs }) => [startedAtMs, endedAtMs!]);
    assert(times[5]! - times[4]! >= 1_900);
    assert(Math.abs(times[0]! - job.enqueuedAtMs) < 30_000);
  },

  async 'the history shows crashes, handovers, restarts, and cancellations'(scene) {
    const { holdfast, untilJob } = scene;
    const started: number[] = [];
    const handler = (_: unknown, { attempt }: { attempt: number }) =>
      started.push(attempt) && hang();
    const untilAttempt = (attempt: number) => until('the attempt', () => started.includes(attempt));
    const lost = await scene.open({ holder: 'lost' });
    await lost.holdfast.defineJob(JOB, handler).enqueue(undefined, { id: 'a' });
    await untilAttempt(1);
    await scene.loseWorker(lost, 'a');
    const stopped = holdfast.defineJob(JOB, handler);
    await untilAttempt(2);
    await stopped.stop();
    holdfast.defineJob(JOB, handler);
    await untilAttempt(3);
    await holdfast.jobs.restart(JOB, 'a');
    await untilAttempt(4);
    assert.equal(listOutcomes(await untilJob('a', 'running')).at(-1), 'running');
    await holdfast.jobs.cancel(JOB, 'a');
    const job = await untilJob('a', 'cancelled');
    assert.deepEqual(listOutcomes(job), ['crash', 'handed-over', 'restarted', 'cancelled']);
    assert.match(job.history[0]!.holder, /^lost/);
  },

  async 'the row of a job that keeps failing stops growing'({ holdfast, own, untilJob }) {
    const jobs = holdfast.defineJob(JOB, () => Promise.reject(new Error('x'.repeat(100_000))), {
      retries: 19,
      backoff: 0,
    });
    const sizeAfterFailure = async () => {
      await untilJob('a', 'failed');
      return (await readRow(own, 'a')).history!.length;
    };
    await jobs.enqueue(undefined, { id: 'a' });
    const size = await sizeAfterFailure();
    await holdfast.jobs.retry(JOB, 'a');
    assert.equal(await sizeAfterFailure(), size);
    assert(size < 16_000);
    const { history } = (await jobs.get('a'))!;
    assert.deepEqual([history.length, history[0]!.attempt], [10, 31]);
  },

  async 'keepPayload: false erases the payload on completion, and records no error messages'({
    holdfast,
    open,
    own,
    untilJob,
  }) {
    const secret = 'secret'.repeat(20_000);
    await (await open()).holdfast.defineJob<string>(JOB).enqueue(secret, { id: 'a' });
    holdfast.defineJob(
      JOB,
      (payload: string, job) =>
        job.attempt === 1 ? Promise.reject(new Error(payload)) : job.complete(() => {}),
      { keepPayload: false, backoff: 0 },
    );
    const job = await untilJob('a', 'completed');
    assert.deepEqual(listOutcomes(job), ['error', 'completed']);
    const [rows] = await own.tables.run(
      [select('jobs', { where: { key: own.tables.keyOfJob(JOB, 'a') } })],
      {},
    );
    assert.doesNotMatch(JSON.stringify(rows), /secret/);
  },

  async 'keepPayload: false erases the payload even if another process cancels the job'({
    holdfast,
    open,
    untilJob,
  }) {
    const app = (await open()).holdfast;
    const worker = app.defineJob(JOB, (_: string) => fail(), { keepPayload: false, retries: 0 });
    await worker.enqueue('secret', { id: 'failed' });
    assert.equal((await untilJob('failed', 'failed')).payload, 'secret');
    await app.defineJob<string>(JOB, { keepPayload: false }).enqueueMany([
      { id: 'single', payload: 'secret', delay: '1h' },
      { id: 'by key', payload: 'secret', delay: '1h', ...KEY },
    ]);
    await app.defineJob<string>(JOB).enqueue('kept', { id: 'other', delay: '1h', ...KEY });
    await holdfast.jobs.cancelFailed({ name: JOB });
    await holdfast.jobs.cancel(JOB, 'single');
    await holdfast.defineJob(JOB).cancel(KEY);
    for (const id of ['failed', 'single', 'by key']) {
      assert.equal((await untilJob(id, 'cancelled')).payload, undefined);
      await fails(holdfast.jobs.retry(JOB, id), 'conflict');
    }
    assert.equal((await untilJob('other', 'cancelled')).payload, 'kept');
  },

  async "a job that's cancelled by abandoning its effect keeps its payload, despite keepPayload: false"(
    scene,
  ) {
    const jobs = scene.holdfast.defineJob(
      JOB,
      (payload: string, job) => job.effect('charge', fail).then(() => payload),
      { keepPayload: false },
    );
    await jobs.enqueue('secret', { id: 'a' });
    await scene.untilJob('a', 'in-doubt');
    await scene.decide('charge', 'abandon');
    assert.equal((await scene.untilJob('a', 'cancelled')).payload, 'secret');
  },

  async 'calling updateProgress in a tight loop causes just one write'({ holdfast, own }) {
    let writes = 0;
    own.intercept = async (text, send) => {
      const response = await send();
      if (text.includes('"set":{"progress"') && `${response}` === '1') writes++;
      return response;
    };
    const halfway = new Stop();
    const jobs = holdfast.defineJob(JOB, async (_, job) => {
      for (let done = 1; done <= 100_000; done++) job.updateProgress(done / 2_000);
      await halfway.wait();
      job.updateProgress(100.4);
    });
    const result = jobs.enqueueAndWait(undefined, { id: 'a' });
    await until('the progress', async () => (await jobs.get('a'))?.progress === 50);
    halfway.release();
    await result;
    assert.deepEqual([(await jobs.get('a'))!.progress, writes], [100, 1]);
  },

  async "updateProgress is saved with each commit, but doesn't reset the retry count"({
    holdfast,
    untilJob,
  }) {
    const jobs = holdfast.defineJob(
      JOB,
      async (_, job) => {
        job.updateProgress(10 * job.attempt);
        await job.saveCheckpoint(null);
        assert.equal((await holdfast.jobs.get(JOB, 'a'))!.progress, 10 * job.attempt);
        fail();
      },
      { initialCheckpoint: null, retries: 2, backoff: 0 },
    );
    await jobs.enqueue(undefined, { id: 'a' });
    const { attempts, progress, error } = await untilJob('a', 'failed');
    assert.deepEqual([attempts, progress, error], [3, 30, 'Error: bad line']);
  },

  async "progress that isn't a number is rejected"({ holdfast }) {
    const jobs = holdfast.defineJob(JOB, (_, job) => {
      for (const percent of [Number.NaN, '50', { done: 1 }, undefined])
        assert.throws(() => job.updateProgress(percent as never), { code: 'invalid-argument' });
    });
    await jobs.enqueueAndWait(undefined, { id: 'a' });
    assert.equal((await jobs.get('a'))!.progress, undefined);
  },
});
