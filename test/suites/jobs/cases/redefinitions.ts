/** Tests deployments that turn a job type into a schedule, or a schedule into a job type. */
import assert from 'node:assert/strict';
import type { Job } from '../../../../packages/holdfast/src/index.ts';
import { fails, nothing } from '../../database/scene.ts';
import { keyed, readRow, untilDispatched } from '../keys.ts';
import { type Case, cases, fail, JOB, Stop, until } from '../scene.ts';

const YEARLY = { cron: '0 0 1 1 *' };
/** A schedule polls once per TTL, so the default would only make these cases longer. */
const SHORT_TTL = { ttl: '2s' };
const POLL = /"table":"schedules","where":\{"namespace"/;

export const REDEFINITION_CASES: Case[] = cases([], {
  async 'adding cron to a job type fails its pending jobs'({ holdfast, own, open, untilJob }) {
    await holdfast
      .defineJob(JOB)
      .enqueueMany([{ id: 'plain' }, ...keyed('ba'), { id: 'later', delay: '1h' }]);
    const release = await open(SHORT_TTL);
    const schedule = release.holdfast.defineJob(JOB, nothing, YEARLY);
    for (const id of ['plain', 'a', 'b'])
      assert.match((await untilJob(id, 'failed')).error!, /is now a schedule/);
    await until('the log entry', () =>
      release.errorLogs.some((text) => /3 of the jobs/.test(text)),
    );
    await untilDispatched(own);
    assert.equal((await readRow(own, 'b')).has_key, null);
    await untilJob('later', 'delayed');

    await schedule.stop();
    const ran: string[] = [];
    holdfast.defineJob(JOB, (_, job) => job.orderingKey && ran.push(job.id));
    assert.equal((await holdfast.jobs.retryFailed({ name: JOB, includeOrdered: true })).retried, 3);
    for (const id of ['plain', 'a']) await untilJob(id, 'completed');
    assert.deepEqual(ran, [...'ba']);
  },
  async 'adding cron leaves the pending jobs alone while an old worker still runs them'({
    holdfast,
    open,
    untilJob,
  }) {
    const stop = new Stop();
    await holdfast.defineJob(JOB, stop.wait).enqueueMany(keyed('ab'));
    await stop.reached;
    const release = await open(SHORT_TTL);
    release.holdfast.defineJob(JOB, nothing, YEARLY);
    for (let polls = 0; polls < 3; polls++) await release.once(POLL, (send) => send());
    stop.release();
    await untilJob('b', 'completed');
  },
  async "while cron is being added, the old workers don't take the scheduled runs"(scene) {
    const { holdfast } = scene;
    await (await scene.open()).holdfast.defineJob(JOB, nothing, YEARLY).stop();
    const { id } = await holdfast.schedules.trigger(JOB, { extra: true });
    const jobs = holdfast.defineJob(JOB, nothing);
    await jobs.enqueue(undefined, { id: 'a' });
    await scene.untilJob('a', 'completed');
    assert.equal((await jobs.get(id))!.attempts, 0);
  },
  async "adding cron to a job type doesn't free the ordering key of a job whose effect is in doubt"(
    scene,
  ) {
    const { holdfast, untilJob } = scene;
    const charge = (_: undefined, job: Job<unknown>) =>
      job.effect('charge', fail, { idempotentFor: '23h' });
    const jobs = holdfast.defineJob(JOB, charge, { backoff: '1h' });
    await jobs.enqueueMany(keyed('a'));
    await until('the first attempt to fail', async () => (await jobs.get('a'))!.error);
    await jobs.stop();
    (await scene.open(SHORT_TTL)).holdfast.defineJob(JOB, nothing, YEARLY);
    assert.equal((await untilJob('a', 'in-doubt')).holdsKey, true);
  },
  async 'after cron is removed, the schedule can be deleted while the job type keeps running'({
    holdfast,
    open,
  }) {
    const schedule = (await open()).holdfast.defineJob(JOB, nothing, YEARLY);
    await schedule.triggerAndWait({ extra: true });
    await fails(holdfast.schedules.remove(JOB), 'conflict');
    await schedule.stop();
    await holdfast.defineJob(JOB, nothing).enqueueAndWait(undefined, { id: 'a' });
    await holdfast.schedules.remove(JOB);
    assert.deepEqual(await holdfast.schedules.list(), []);
    assert.equal((await holdfast.jobs.get(JOB, 'a'))!.state, 'completed');
  },
});
