/**
 * Checks when a handler's signal aborts, what its reason says, and what has to wait for the handler
 * to return.
 */
import assert from 'node:assert/strict';
import { once } from 'node:events';
import type { Job } from '../../../../packages/holdfast/src/index.ts';
import { newRun } from '../../../../packages/holdfast/src/jobs/schedules/run-rows.ts';
import { insert } from '../../../../packages/holdfast/src/jobs/store/statements.ts';
import { fails, type Guard, nothing } from '../../database/scene.ts';
import { isBlocked, KEY, keyed, readRow } from '../keys.ts';
import { type Case, cases, hang, JOB, jobsFor, Stop, until } from '../scene.ts';

/** This TTL is so long that no lease is renewed or expires during a test. */
const SLOW_RENEWALS = { ttl: '10m' } as const;
const YEARLY = '0 0 1 1 *';

export const ABORT_CASES: Case[] = cases([], {
  async 'the abort reason shows whether a job was cancelled, restarted, timed out, or shut down'(
    scene,
  ) {
    const { holdfast } = await scene.open();
    const reasons: Record<string, string> = {};
    let started = 0;
    const handler = async (_: undefined, job: Job<unknown>) => {
      if (job.attempt > 1) return;
      started++;
      await once(job.signal, 'abort');
      reasons[job.id] = job.signal.reason.code;
    };
    await holdfast.defineJob(JOB, handler).enqueueMany(jobsFor(['cancel', 'restart', 'shutdown']));
    const limited = holdfast.defineJob('limited', handler, { timeout: '100ms' });
    await limited.enqueue(undefined, { id: 'timeout' });
    await until('the handlers to start', () => started === 4);
    await scene.holdfast.jobs.cancel(JOB, 'cancel');
    await scene.holdfast.jobs.restart(JOB, 'restart');
    await until('three aborts', () => Object.keys(reasons).length === 3);
    await holdfast.close();
    assert.deepEqual(reasons, {
      cancel: 'cancelled',
      restart: 'attempt-ended',
      timeout: 'deadline-exceeded',
      shutdown: 'closed',
    });
  },
  async "a job's signal aborts with attempt-ended once its handler has returned"({ holdfast }) {
    let signal: AbortSignal | undefined;
    await holdfast
      .defineJob(JOB, (_, job) => {
        signal = job.signal;
      })
      .enqueueAndWait();
    assert.equal(signal!.reason.code, 'attempt-ended');
  },
  async 'cancelling or restarting a job in its own process aborts it immediately'({ open }) {
    const { holdfast } = await open(SLOW_RENEWALS);
    const signals = new Map<string, AbortSignal>();
    const jobs = holdfast.defineJob(JOB, (_, job) => {
      if (job.attempt === 1) signals.set(job.id, job.signal);
      return hang();
    });
    await jobs.enqueueMany([...jobsFor(['by ID', 'restarted', 'other']), ...keyed(['by key'])]);
    await until('the handlers to start', () => signals.size === 4);
    const readReason = (id: string) => signals.get(id)!.reason?.code;
    await holdfast.jobs.cancel(JOB, 'by ID');
    assert.equal(readReason('by ID'), 'cancelled');
    await jobs.cancel(KEY);
    assert.equal(readReason('by key'), 'cancelled');
    await holdfast.jobs.restart(JOB, 'restarted');
    assert.deepEqual([readReason('restarted'), readReason('other')], ['attempt-ended', undefined]);
  },
  async 'after a cancel, the next job with the same ordering key waits for the old handler to return'(
    scene,
  ) {
    const worker = await scene.open(SLOW_RENEWALS);
    const stops = { 'by key': new Stop(), 'by ID': new Stop() };
    const jobs = worker.holdfast.defineJob(JOB, (_, job) => Object(stops)[job.id]?.wait());
    const cancels = {
      'by key': () => scene.holdfast.defineJob(JOB).cancel(KEY),
      'by ID': () => scene.holdfast.jobs.cancel(JOB, 'by ID'),
    };
    for (const id of ['by key', 'by ID'] as const) {
      await jobs.enqueue(undefined, { id, ...KEY });
      await stops[id].reached;
      await cancels[id]();
      await jobs.enqueue(undefined, { id: `after ${id}`, ...KEY });
      assert.equal(await isBlocked(worker, `after ${id}`), true);
      stops[id].release();
      await scene.untilJob(`after ${id}`, 'completed');
    }
  },
  async "after a cancel, the next job with the same ordering key waits for the old job's external call"(
    scene,
  ) {
    const worker = await scene.open(SLOW_RENEWALS);
    const [call, returned] = [new Stop(), new Stop()];
    const jobs = worker.holdfast.defineJob(JOB, async (_, job) => {
      if (job.id === 'b') return;
      await job.effect('push', call.wait, { timeout: '1h' }).finally(() => void returned.wait());
    });
    await jobs.enqueue(undefined, { id: 'a', ...KEY });
    await call.reached;
    await jobs.cancel(KEY);
    await returned.reached;
    await jobs.enqueue(undefined, { id: 'b', ...KEY });
    assert.equal(await isBlocked(worker, 'b'), true);
    const { deadline_at } = (await worker.tables.read('effects', worker.tables.keyOf('push'), {}))!;
    assert.equal((await readRow(worker, 'a')).check_at, deadline_at);
    call.release();
    await scene.untilJob('b', 'completed');
  },
  async "an atMostOnce job still runs if enqueueAndWait is aborted while it's storing the job"(
    scene,
  ) {
    const { holdfast, own } = scene;
    const abort = new AbortController();
    const jobs = holdfast.defineJob(JOB, () => 'ran', { atMostOnce: true });
    // Abort after the database has stored the job, but before the caller gets the response.
    void own.once(/"kind":"insert","table":"jobs"/, async (send) => {
      await send();
      abort.abort();
      return await send();
    });
    const waiting = jobs.enqueueAndWait(undefined, { id: 'a', signal: abort.signal });
    await fails(waiting, 'cancelled', 'unknown');
    assert.equal(await jobs.enqueueAndWait(undefined, { id: 'a' }), 'ran');
  },
  async 'a cancelled handler that never returns only blocks its ordering key for one TTL'(scene) {
    const { holdfast, own } = scene;
    const stop = new Stop();
    const jobs = holdfast.defineJob(JOB, (_, job) => job.id === 'a' && stop.wait());
    await jobs.enqueueMany(keyed('ab'));
    await stop.reached;
    await holdfast.jobs.cancel(JOB, 'a');
    const { check_at, updated_at } = await readRow(own, 'a');
    assert.ok(check_at === null || check_at <= updated_at + own.tables.host.ttlMs + 1_000);
    await scene.untilJob('b', 'completed');
  },
  async "with overlap: 'cancel', missed runs that were queued together don't cancel each other"(
    scene,
  ) {
    const { holdfast, own, changeRow } = scene;
    const options = { cron: YEARLY, overlap: 'cancel', missed: 'all' } as const;
    const [first, second] = [1_000, 2_000].map((atMs) => newRun(own.tables, JOB, atMs));
    await own.tables.run([insert('jobs', [first!, second!])], {});
    const stop = new Stop();
    const schedule = holdfast.defineJob(JOB, stop.wait, options);
    await stop.reached;
    // In the worst case, the first run starts in the same millisecond that both were queued.
    await changeRow(first!.id, { started_at: second!.updated_at });
    // Every replica looks for runs to cancel when it starts, and again when it stops.
    await (await scene.open()).holdfast.defineJob(JOB, nothing, options).stop();
    assert.equal((await readRow(own, first!.id)).state, 'running');
    stop.release();
    await schedule.stop();
  },
  async 'stop aborts a running handler and hands off its job, either immediately or after the drain'(
    scene,
  ) {
    for (const [id, options] of Object.entries({ a: undefined, b: { drain: '100ms' } as const })) {
      const stop = new Stop();
      let signal: AbortSignal | undefined;
      const jobs = scene.holdfast.defineJob(id, (_, job) => {
        signal = job.signal;
        return stop.wait();
      });
      await jobs.enqueue(undefined, { id });
      await stop.reached;
      await jobs.stop(options);
      const { state, crashes, error } = (await jobs.get(id))!;
      assert.deepEqual(
        [signal!.reason.code, state, crashes, error],
        ['closed', 'waiting', 0, undefined],
      );
    }
  },
  async "stop lets a job finish within the drain timeout, and doesn't affect other job types"(
    scene,
  ) {
    const { holdfast, untilJob } = scene;
    const [stop, otherStop] = [new Stop(), new Stop()];
    const jobs = holdfast.defineJob(JOB, stop.wait, { atMostOnce: true });
    const other = holdfast.defineJob('other', otherStop.wait, { atMostOnce: true });
    const otherResult = other.enqueueAndWait();
    await jobs.enqueue(undefined, { id: 'a' });
    await Promise.all([stop.reached, otherStop.reached]);
    const stopping = jobs.stop({ drain: '1h' });
    await untilJob('a', 'running');
    stop.release();
    await stopping;
    assert.equal((await jobs.get('a'))!.state, 'completed');
    otherStop.release();
    await otherResult;
  },
  async 'stopping a schedule only waits for its current run until the drain timeout'({ holdfast }) {
    const stop = new Stop();
    const schedule = holdfast.defineJob(JOB, stop.wait, { cron: YEARLY });
    await untilDefined(holdfast);
    const { id } = await holdfast.schedules.trigger(JOB, { extra: true });
    await stop.reached;
    await schedule.stop({ drain: '100ms' });
    assert.equal((await holdfast.jobs.get(JOB, id))!.state, 'waiting');
  },
  async 'stop rejects invalid options without stopping anything'({ holdfast }) {
    const jobs = holdfast.defineJob(JOB, nothing);
    for (const options of [{ drain: 'soon' }, { timeout: '1s' }])
      await fails(jobs.stop(options as never), 'invalid-argument');
    await jobs.enqueueAndWait();
  },
});

function untilDefined(holdfast: Guard): Promise<unknown> {
  return until('the schedule', async () => (await holdfast.schedules.list()).length > 0);
}
