/**
 * Tests which jobs `retryFailed` and `schedules.trigger` retry, and the order in which those jobs
 * run.
 */
import assert from 'node:assert/strict';
import type { Job } from '../../../../packages/holdfast/src/index.ts';
import { remove, update } from '../../../../packages/holdfast/src/jobs/store/statements.ts';
import { isBlocked, KEY, keyed, untilDispatched } from '../keys.ts';
import { type Case, cases, fail, JOB, Stop, until } from '../scene.ts';

const REQUEUE = /"set":\{"state":"queued"/;
const NOTHING_SKIPPED = { orderingKey: 0, atMostOnce: 0, uniqueKey: 0 };

/**
 * Returns a handler that fails each job's first attempt, and adds the ID of every later attempt to
 * `ran`.
 */
function failingOnce(ran: string[]) {
  return (_: undefined, job: Job<unknown>) => (job.attempt === 1 ? fail() : ran.push(job.id));
}

const SKIPPING_CASES = cases([], {
  async "retryFailed skips a job with an ordering key, even if the key's later job failed or was pruned"({
    holdfast,
    own,
    writing,
    expectRows,
    untilJob,
  }) {
    const handler = async (_: undefined, job: Job<unknown, number>) => {
      if (job.id.startsWith('old') && job.attempt === 1) fail();
      if (job.checkpoint === 0) await job.saveCheckpoint(1, writing(job.id));
      if (job.id === 'new and failed') fail();
    };
    const jobs = holdfast.defineJob(JOB, handler, { retries: 0, initialCheckpoint: 0 });
    await jobs.enqueueMany(keyed(['old 1', 'new and failed']));
    await untilJob('new and failed', 'failed');
    await jobs.enqueueMany(keyed(['old 2', 'new and pruned'], { orderingKey: 'other' }));
    await untilJob('new and pruned', 'completed');
    await untilDispatched(own);
    const key = own.tables.keyOfJob(JOB, 'new and pruned');
    await own.tables.run([remove('jobs', { where: { key } })], {});

    const result = await holdfast.jobs.retryFailed({ name: JOB });
    for (const id of ['old 1', 'old 2']) assert.equal((await jobs.get(id))!.state, 'failed');
    assert.deepEqual(result, {
      retried: 0,
      skipped: { orderingKey: 3, atMostOnce: 0, uniqueKey: 0 },
    });
    await expectRows('new and failed', 'new and pruned');

    // As a control, force the skipped jobs to be retried, which lets the older ones write last.
    const included = await holdfast.jobs.retryFailed({ name: JOB, includeOrdered: true });
    assert.deepEqual(included, { retried: 3, skipped: NOTHING_SKIPPED });
    for (const id of ['old 1', 'old 2']) await untilJob(id, 'completed');
  },
  async 'retryFailed retries an in-doubt job that holds its ordering key'({ holdfast, untilJob }) {
    const handler = (_: undefined, job: Job<unknown>) =>
      job.attempt === 1 && job.effect('charge', fail);
    await holdfast.defineJob(JOB, handler, { retries: 0 }).enqueue(undefined, { id: 'a', ...KEY });
    await untilJob('a', 'in-doubt');
    const result = await holdfast.jobs.retryFailed({ name: JOB });
    assert.deepEqual(result, { retried: 1, skipped: NOTHING_SKIPPED });
    await untilJob('a', 'completed');
  },
  async "retryFailed doesn't count a job twice if there are two reasons to skip it"({
    holdfast,
    untilJob,
  }) {
    await holdfast
      .defineJob(JOB, fail, { atMostOnce: true })
      .enqueueMany([{ id: 'a' }, ...keyed('b')]);
    for (const id of 'ab') await untilJob(id, 'failed');
    for (const includeOrdered of [false, true])
      assert.deepEqual(await holdfast.jobs.retryFailed({ name: JOB, includeOrdered }), {
        retried: 0,
        skipped: { orderingKey: 0, atMostOnce: 2, uniqueKey: 0 },
      });
  },
  async 'triggering a schedule only retries jobs with an ordering key if includeOrdered is set'({
    holdfast,
    untilJob,
  }) {
    const ran: string[] = [];
    const jobs = holdfast.defineJob(JOB, failingOnce(ran), { retries: 0 });
    const schedule = holdfast.schedule('billing', '0 0 1 1 *', (tx) =>
      jobs.enqueueMany([{ id: 'plain' }, ...keyed('ab')], { tx }),
    );
    await schedule.triggerAndWait({ extra: true });
    for (const id of ['plain', 'b']) await untilJob(id, 'failed');
    const { retried, skipped } = await holdfast.schedules.trigger('billing');
    assert.deepEqual([retried, skipped], [1, { orderingKey: 2, atMostOnce: 0, uniqueKey: 0 }]);
    await untilJob('plain', 'completed');
    await schedule.triggerAndWait();
    assert.equal((await jobs.get('a'))!.state, 'failed');
    await schedule.triggerAndWait({ includeOrdered: true });
    await untilJob('b', 'completed');
    assert.deepEqual(ran, ['plain', 'a', 'b']);
  },
  async 'with includeOrdered, retried jobs wait for a newer job that holds their key, then run in order'({
    holdfast,
    own,
    untilJob,
  }) {
    const ran: string[] = [];
    const stop = new Stop();
    const handler = (_: undefined, job: Job<unknown>) =>
      job.id === 'holder' ? stop.wait() : failingOnce(ran)(_, job);
    await holdfast.defineJob(JOB, handler, { retries: 0 }).enqueueMany(keyed([...'cab', 'holder']));
    await stop.reached;
    const result = await holdfast.jobs.retryFailed({ name: JOB, includeOrdered: true });
    assert.deepEqual(result, { retried: 3, skipped: NOTHING_SKIPPED });
    for (const id of 'cab') assert.ok(await isBlocked(own, id));
    stop.release();
    await untilJob('b', 'completed');
    assert.deepEqual(ran, [...'cab']);
  },
});

const LOCKING_CASES = cases(['async callbacks'], {
  // MongoDB updates rows one at a time in the order of their keys, so a locked row stops an update
  // halfway.
  async "with includeOrdered, retried jobs stay in order even if the oldest job's row is locked"({
    holdfast,
    own,
    open,
    untilJob,
  }) {
    const ran: string[] = [];
    const jobs = holdfast.defineJob(JOB, failingOnce(ran), { retries: 0 });
    await jobs.get('a');
    const toKey = (id: string) => own.tables.keyOfJob(JOB, id);
    const [older, newer] = toKey('a') > toKey('b') ? (['a', 'b'] as const) : (['b', 'a'] as const);
    await jobs.enqueueMany(keyed([older, newer]));
    await untilJob(newer, 'failed');
    await untilDispatched(own);

    const [other, lock] = [await open(), new Stop()];
    await other.holdfast.jobs.get(JOB, older);
    const locking = other.client.transact(async (tx) => {
      const touch = update('jobs', { where: { key: toKey(older) }, set: { error: 'Locked' } });
      await other.tables.host.requireStore().join(tx)(touch);
      await lock.wait();
    });
    await Promise.race([lock.reached, locking]);
    const blocked = own.once(REQUEUE, (send) => send());
    const retrying = holdfast.jobs.retryFailed({ name: JOB, includeOrdered: true });
    try {
      await Promise.race([blocked, retrying]);
      await untilDispatched(own);
    } finally {
      lock.release();
    }
    await Promise.all([locking, retrying]);
    await until('both jobs', () => ran.length === 2);
    assert.deepEqual(ran, [older, newer]);
  },
});

export const BULK_RETRY_CASES: Case[] = [...SKIPPING_CASES, ...LOCKING_CASES];
