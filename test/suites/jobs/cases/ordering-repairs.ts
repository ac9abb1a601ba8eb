/**
 * Tests ordering keys when things go wrong, such as unanswered calls, cancellations, and deadlocks.
 */
import assert from 'node:assert/strict';
import type { Job } from '../../../../packages/holdfast/src/index.ts';
import { NonRetryableError } from '../../../../packages/holdfast/src/index.ts';
import { fails, nothing } from '../../database/scene.ts';
import { GRANT, holdNext, isBlocked, KEY, keyed, readRow } from '../keys.ts';
import { type Case, cases, fail, JOB, Stop, until } from '../scene.ts';

const CANCEL = /"set":\{"state":"cancelled"/;

/** Returns a handler that calls `handler` for job "a" and does nothing for other jobs. */
function first(handler: (job: Job<unknown>) => unknown) {
  return (_: undefined, job: Job<unknown>) => job.id === 'a' && handler(job);
}

const DOUBT_CASES = cases([], {
  async "a late response to an abandoned effect doesn't restart its cancelled job out of order"(
    scene,
  ) {
    const { holdfast, decide, untilJob, untilEffect } = scene;
    const call = new Stop();
    const charge = (job: Job<unknown>) => job.effect('charge', call.wait, { timeout: '2s' });
    await holdfast.defineJob(JOB, first(charge)).enqueueMany(keyed('ab'));
    await untilJob('a', 'in-doubt');
    await decide('charge', 'abandon');
    await untilJob('b', 'completed');
    const { attempts } = await untilJob('a', 'cancelled');
    call.release();
    await untilEffect('charge', 'late-response');
    await decide('charge', 'acknowledge');
    const after = await readRow(scene.own, 'a');
    assert.deepEqual([after.state, after.attempts], ['cancelled', attempts]);
  },
  async 'a job that times out during an external call keeps its ordering key until the call returns'({
    holdfast,
    own,
    untilJob,
  }) {
    const call = new Stop();
    const jobs = holdfast.defineJob(
      JOB,
      first((job) => job.effect('charge', call.wait)),
      { retries: 0, timeout: '3s' },
    );
    await jobs.enqueueMany(keyed('ab'));
    await call.reached;
    await untilJob('a', 'in-doubt');
    assert.ok(await isBlocked(own, 'b'));
    call.release();
    await untilJob('b', 'completed');
    assert.equal((await jobs.get('a'))!.state, 'completed');
  },
  async 'an in-doubt job keeps its ordering key even if its handler throws a different error'({
    holdfast,
    own,
    decide,
    untilJob,
  }) {
    const charge = first((job) => job.effect('charge', fail).catch(fail));
    await holdfast.defineJob(JOB, charge, { retries: 0 }).enqueueMany(keyed('ab'));
    assert.equal((await untilJob('a', 'in-doubt')).effect, 'charge');
    assert.ok(await isBlocked(own, 'b'));
    await decide('charge', { response: 'paid' });
    await untilJob('b', 'completed');
  },
  async 'a job keeps its ordering key if it hits the crash limit during an external call'({
    holdfast,
    own,
    open,
    changeRow,
    loseWorker,
    untilJob,
  }) {
    const [worker, call] = [await open(), new Stop()];
    await worker.holdfast
      .defineJob(JOB, (_, job) => job.effect('charge', call.wait))
      .enqueueMany(keyed('ab'));
    await call.reached;
    await changeRow('a', { crashes: 4 });
    await loseWorker(worker, 'a');
    holdfast.defineJob(JOB, nothing);
    await untilJob('a', 'in-doubt');
    assert.ok(await isBlocked(own, 'b'));
    call.release();
  },
  async 'cancelling by ordering key skips a snoozed job whose effect is in doubt'({
    holdfast,
    untilJob,
  }) {
    const jobs = holdfast.defineJob(JOB, (_, job) =>
      job.effect('charge', fail).catch(() => job.snooze('1h')),
    );
    await jobs.enqueueMany(keyed('ab'));
    await untilJob('a', 'delayed');
    assert.equal((await holdfast.effects.get('charge'))!.needsIntervention, true);
    assert.equal(await jobs.cancel(KEY), 1);
    const [a, b] = [(await jobs.get('a'))!, (await jobs.get('b'))!];
    assert.deepEqual([a.state, a.holdsKey, b.state], ['delayed', true, 'cancelled']);
  },
  async "an effect that throws NonRetryableError isn't retried, even if it's idempotent"({
    holdfast,
    untilJob,
  }) {
    let calls = 0;
    const call = () => Promise.reject(new NonRetryableError(`declined ${++calls}`));
    await holdfast
      .defineJob(JOB, (_, job) => job.effect('charge', call, { idempotentFor: '1h' }))
      .enqueue(undefined, { id: 'a' });
    await untilJob('a', 'in-doubt');
    assert.equal(calls, 1);
  },
});

const REPAIR_CASES = cases([], {
  async "a dispatcher's stale write doesn't let a job overtake an older one after both are retried"(
    scene,
  ) {
    const { holdfast, open, changeRow, own } = scene;
    await holdfast.defineJob(JOB).enqueueMany(keyed('ab'));
    await changeRow('a', { state: 'failed', check_at: null });
    const paused = await open();
    const grant = holdNext(paused, GRANT);
    paused.holdfast.defineJob(JOB, nothing);
    await grant.reached;
    // Meanwhile, the job runs on another worker and fails, and an operator retries both jobs.
    await changeRow('b', { state: 'failed' });
    for (const id of 'ab') await holdfast.jobs.retry(JOB, id);
    paused.failRequests();
    await grant.resume();
    assert.equal((await readRow(own, 'b')).state, 'queued');
  },
  async 'cancelling by ordering key also cancels a job that the running job enqueues as it completes'({
    holdfast,
    own,
    open,
    untilJob,
  }) {
    const stop = new Stop();
    const handler = async (_: undefined, job: Job<unknown>): Promise<void> => {
      await stop.wait();
      await job.complete((tx) =>
        timers.enqueue(undefined, { id: 'next', tx, ...KEY, delay: '1h' }),
      );
    };
    const timers = (await open()).holdfast.defineJob(JOB, handler);
    await timers.enqueue(undefined, { id: 'a', ...KEY });
    await stop.reached;
    const write = holdNext(own, CANCEL);
    const cancelling = holdfast.defineJob(JOB).cancel(KEY);
    await write.reached;
    stop.release();
    await untilJob('a', 'completed');
    await write.resume();
    assert.equal(await cancelling, 1);
    assert.equal((await timers.get('next'))!.state, 'cancelled');
  },
  async "cancelling by ordering key reports an unknown outcome if it's aborted halfway"({
    holdfast,
    own,
  }) {
    const abort = new AbortController();
    await holdfast.defineJob(JOB).enqueueMany(keyed('ab'));
    void own.once(CANCEL, (send) => send().finally(() => abort.abort()));
    await fails(
      holdfast.defineJob(JOB).cancel({ ...KEY, signal: abort.signal }),
      'cancelled',
      'unknown',
    );
  },
  async 'cancelling by ordering key reports an unknown outcome if it fails after a lost response'({
    holdfast,
    own,
  }) {
    const abort = new AbortController();
    const jobs = holdfast.defineJob(JOB);
    await jobs.enqueueMany(keyed('ab'));
    // The retry changes no rows, so its result doesn't show that the first attempt did.
    const abortAfterRetry = () => own.once(CANCEL, (send) => send().finally(() => abort.abort()));
    void own.loseResponse(CANCEL, async () => void abortAfterRetry());
    await fails(jobs.cancel({ ...KEY, signal: abort.signal }), 'cancelled', 'unknown');
    assert.equal((await jobs.get('b'))!.state, 'cancelled');
  },
  async "enqueueAndWait throws deadlock if an earlier job with the same key needs the caller's slot"({
    holdfast,
  }) {
    const parent = async (): Promise<unknown> => {
      await jobs.enqueue(undefined, { id: 'b', ...KEY });
      return await jobs.enqueueAndWait(undefined, { id: 'c', ...KEY }).catch(({ code }) => code);
    };
    const jobs = holdfast.defineJob(JOB, first(parent), { concurrency: 1 });
    assert.equal(await jobs.enqueueAndWait(undefined, { id: 'a' }), 'deadlock');
  },
  async 'with worker: false, waiting for an existing job also runs earlier jobs with its ordering key'({
    holdfast,
  }) {
    const jobs = holdfast.defineJob(JOB, (_, job) => job.id, { worker: false });
    await jobs.enqueueMany(keyed('ab'));
    assert.equal(await jobs.enqueueAndWait(undefined, { id: 'b' }), 'b');
  },
  async 'in serverless mode, aborting enqueueAndWait requeues the earlier job that it was running'({
    holdfast,
    open,
  }) {
    const [stop, abort] = [new Stop(), new AbortController()];
    const jobs = (await open({ serverless: true })).holdfast.defineJob(JOB, stop.wait, {
      worker: false,
    });
    await jobs.enqueue(undefined, { id: 'a', ...KEY });
    const running = jobs.enqueueAndWait(undefined, { id: 'b', ...KEY, signal: abort.signal });
    await stop.reached;
    abort.abort();
    await fails(running, 'cancelled', 'unknown');
    assert.equal((await holdfast.jobs.get(JOB, 'a'))!.state, 'waiting');
  },
  async "in serverless mode, enqueueAndWait releases the job's ordering key before it returns"({
    own,
    open,
  }) {
    const jobs = (await open({ serverless: true })).holdfast.defineJob(JOB, nothing, {
      worker: false,
    });
    await jobs.enqueueAndWait(undefined, { id: 'a', ...KEY });
    const { check_at, has_key } = await readRow(own, 'a');
    assert.deepEqual([check_at, has_key], [null, null]);
  },
  async 'a scheduled run is reported as stalled during a long snooze'({ holdfast }) {
    holdfast.defineJob(JOB, (_, job) => job.snooze('1h'), {
      cron: '* * * * * *',
      stalledAfter: '1s',
    });
    await until(
      'the stall',
      async () =>
        (await holdfast.jobs.list({ name: JOB, state: 'delayed', stalled: true })).items.length > 0,
    );
  },
});

export const ORDERING_REPAIR_CASES: Case[] = [...DOUBT_CASES, ...REPAIR_CASES];
