/**
 * Checks that nothing runs twice, and nobody gets the wrong result, when finished rows are pruned
 * or their IDs are reused. Most cases use `retention: 0`, which makes that happen all the time.
 */
import assert from 'node:assert/strict';
import { setTimeout as sleep } from 'node:timers/promises';
import type { Job } from '../../../../packages/holdfast/src/index.ts';
import { newJob } from '../../../../packages/holdfast/src/jobs/job-rows.ts';
import { insert, select } from '../../../../packages/holdfast/src/jobs/store/statements.ts';
import { fails, nothing } from '../../database/scene.ts';
import { HOUR_MS, holdNext, KEY, keyed, readRow, untilDispatched } from '../keys.ts';
import type { Replica } from '../replica.ts';
import { type Case, COMMIT, cases, fail, JOB, RESPONSE, range, Stop, until } from '../scene.ts';

const BRIEF = { retention: 0 } as const;
const READ_RESULT = /"columns":\[[^\]]*"result"[^\]]*"coalesced_into"/;
const INSERT_JOB = /"kind":"insert","table":"jobs"/;
const READ_EFFECT = /"kind":"select","table":"effects","where"/;
const SWEEP = /"kind":"delete","table":"jobs"/;

const JOB_CASES = cases([], {
  async 'with no retention, enqueueAndWait runs its job once and still gets the result'(scene) {
    const [worker, web] = [await scene.open(BRIEF), await scene.open(BRIEF)];
    let runs = 0;
    worker.holdfast.defineJob(JOB, () => ++runs);
    const read = holdNext(web, READ_RESULT);
    const result = web.holdfast.defineJob(JOB).enqueueAndWait(undefined, { id: 'a' });
    await Promise.all([read.reached, untilCompleted(worker, 'a')]);
    await scene.sweep();
    await read.resume();
    assert.deepEqual([await result, runs], [1, 1]);
  },
  async "enqueueAndWait doesn't enqueue its job again if the job was pruned"(scene) {
    const [worker, web] = [await scene.open(BRIEF), await scene.open(BRIEF)];
    let runs = 0;
    worker.holdfast.defineJob(JOB, () => ++runs);
    const read = holdNext(web, READ_RESULT);
    const result = web.holdfast.defineJob(JOB).enqueueAndWait(undefined, { id: 'a' });
    await Promise.all([read.reached, untilCompleted(worker, 'a')]);
    await scene.prune('jobs', 'a');
    await Promise.all([read.resume(), fails(result, 'not-found', 'unknown')]);
    assert.equal(runs, 1);
  },
  async "a caller gets its own job's result even if others have reused the ID since"(scene) {
    const [worker, web] = [await scene.open(BRIEF), await scene.open(BRIEF)];
    const jobs = worker.holdfast.defineJob(JOB, (customer: string) => `report for ${customer}`);
    const read = holdNext(web, READ_RESULT);
    const result = web.holdfast.defineJob<string>(JOB).enqueueAndWait('Ann', { id: 'a' });
    await Promise.all([read.reached, untilCompleted(worker, 'a')]);
    for (const customer of ['Bo', 'Cy']) {
      await untilExpired(worker, 'a');
      assert.equal(await jobs.enqueueAndWait(customer, { id: 'a' }), `report for ${customer}`);
    }
    await read.resume();
    assert.equal(await result, 'report for Ann');
    assert.equal((await worker.holdfast.jobs.list()).items.length, 1);
  },
  async 'with no retention, the ID of a job with an ordering key is reusable as soon as the job finishes'({
    open,
  }) {
    let runs = 0;
    const replica = await open(BRIEF);
    const jobs = replica.holdfast.defineJob(JOB, () => ++runs);
    for (const expected of [1, 2, 3, 4])
      assert.equal(await jobs.enqueueAndWait(undefined, { id: 'a', ...KEY }), expected);
    await jobs.enqueue(undefined, { id: 'timer', ...KEY, delay: '1h' });
    await jobs.cancel(KEY);
    assert.equal((await jobs.enqueue(undefined, { id: 'timer', ...KEY })).created, true);
  },
  async "reusing the ID of a job that still holds its ordering key doesn't strand the next job"(
    scene,
  ) {
    const { holdfast, own, changeRow, untilJob } = scene;
    const web = await scene.open();
    await holdfast.defineJob(JOB).enqueueMany(keyed('ab'));
    await changeRow('b', { check_at: null });
    await changeRow('a', { state: 'completed', has_key: true, expires_at: Date.now() - 1_000 });
    // Postpone the dispatcher's check of this job until after the job has been deleted.
    await changeRow('a', { check_at: Date.now() + HOUR_MS });
    const deletion = holdNext(web, /"kind":"delete","table":"jobs"/);
    const enqueuing = web.holdfast.defineJob(JOB).enqueue(undefined, { id: 'a' });
    await deletion.reached;
    const check = own.once(/"kind":"union".*"has_key":true/, (send) => send());
    holdfast.defineJob(JOB, nothing);
    await check;
    await Promise.all([deletion.resume(), enqueuing]);
    await untilJob('b', 'completed');
  },
  async 'a queued job gets its ordering key when the completed job ahead of it releases the key late'(
    scene,
  ) {
    const { holdfast, changeRow, untilJob } = scene;
    await holdfast.defineJob(JOB).enqueueMany(keyed('ab'));
    await changeRow('a', { state: 'completed', has_key: true, check_at: Date.now() + HOUR_MS });
    holdfast.defineJob(JOB, nothing);
    await untilDispatched(scene.own);
    await changeRow('a', { check_at: 0 });
    await untilJob('b', 'completed');
  },
  async "a coalesced job doesn't return an unrelated result if the ID of the job that ran is reused"(
    scene,
  ) {
    const [brief, { holdfast }] = [await scene.open(BRIEF), scene];
    await brief.holdfast.defineJob<string>(JOB).enqueue('old', { id: 'a', ...KEY });
    await holdfast.defineJob<string>(JOB).enqueue('old', { id: 'b', ...KEY });
    const jobs = brief.holdfast.defineJob(JOB, (text: string) => text, { coalesce: true });
    await scene.untilJob('b', 'skipped');
    await scene.prune('jobs', 'a');
    await jobs.enqueueAndWait('new', { id: 'a' });
    await fails(jobs.enqueueAndWait('old', { id: 'b' }), 'not-found', 'unknown');
  },
  async "after a lost response, enqueue doesn't recreate a job that may have been pruned"(scene) {
    const [worker, web] = [await scene.open(BRIEF), await scene.open(BRIEF)];
    let runs = 0;
    worker.holdfast.defineJob(JOB, () => ++runs);
    const outage = web.loseResponse(INSERT_JOB, async () => {
      await untilCompleted(worker, 'a');
      await scene.prune('jobs', 'a');
      web.skipAhead(45_000);
    });
    const enqueuing = web.holdfast.defineJob(JOB).enqueue(undefined, { id: 'a' });
    await Promise.all([outage, fails(enqueuing, 'not-found', 'unknown')]);
    assert.equal(runs, 1);
  },
  async "after a lost response, enqueue doesn't recreate a job whose ID has been reused"(scene) {
    const [worker, web] = [await scene.open(BRIEF), await scene.open(BRIEF)];
    const ran: string[] = [];
    const jobs = worker.holdfast.defineJob(JOB, (text: string) => void ran.push(text));
    const outage = web.loseResponse(INSERT_JOB, async () => {
      await untilExpired(worker, 'a');
      await jobs.enqueueAndWait('second', { id: 'a' });
    });
    const enqueuing = web.holdfast.defineJob<string>(JOB).enqueue('first', { id: 'a' });
    await Promise.all([outage, fails(enqueuing, 'not-found', 'unknown')]);
    assert.deepEqual(ran, ['first', 'second']);
  },
  async 'jobs.retry reports an unknown outcome if its response is lost and the job then completes'(
    scene,
  ) {
    const { holdfast, own, untilJob } = scene;
    const jobs = (await scene.open()).holdfast.defineJob(JOB, nothing);
    await jobs.enqueue(undefined, { id: 'a', delay: '1h' });
    void own.loseResponse(/"requested_at":/, async () => void (await untilJob('a', 'completed')));
    await fails(holdfast.jobs.retry(JOB, 'a'), 'conflict', 'unknown');
  },
  async 'with no retention, jobs.cancel succeeds even if its response is lost'({ open }) {
    const replica = await open(BRIEF);
    await replica.holdfast.defineJob(JOB).enqueue(undefined, { id: 'a' });
    void replica.loseResponse(/"state":"cancelled"/);
    await replica.holdfast.jobs.cancel(JOB, 'a');
    assert.equal((await readRow(replica, 'a')).state, 'cancelled');
  },
});

const EFFECT_CASES = cases([], {
  async "a caller that's waiting for an effect doesn't repeat it once it has been pruned"(scene) {
    const [first, second, stop] = [await scene.open(BRIEF), await scene.open(BRIEF), new Stop()];
    let calls = 0;
    const call = () => stop.wait().then(() => ++calls);
    const calling = first.holdfast.effect('a', call);
    await stop.reached;
    const firstRead = second.once(READ_EFFECT, (send) => send());
    const waiting = second.holdfast.effect('a', call);
    await firstRead;
    const read = holdNext(second, READ_EFFECT);
    await read.reached;
    stop.release();
    await calling;
    await scene.prune('effects', 'a');
    await Promise.all([read.resume(), fails(waiting, 'not-found', 'unknown')]);
    assert.equal(calls, 1);
  },
  async "a late response doesn't recreate a pruned effect and run its store callback again"(scene) {
    const [slow, other] = [await scene.open(BRIEF), await scene.open(BRIEF)];
    const pay = (replica: Replica) =>
      replica.holdfast.effect('a', () => 'paid', {
        payload: null,
        store: scene.writing('payment', replica),
        timeout: '2s',
        recover: () => ({ response: 'paid' }),
      });
    const save = holdNext(slow, RESPONSE);
    const paying = pay(slow);
    await save.reached;
    await pay(other);
    await scene.prune('effects', 'a');
    await Promise.all([save.resume(), fails(paying, 'not-found', 'unknown')]);
    await scene.expectRows('payment');
    assert.match(slow.errorLogs.join(), /may have happened twice/);
  },
  async "a job that reuses an expired ID doesn't replay the old job's expired effect"({ open }) {
    const replica = await open(BRIEF);
    let calls = 0;
    const jobs = replica.holdfast.defineJob(JOB, (_, job) => job.effect(job.id, () => ++calls));
    assert.equal(await jobs.enqueueAndWait(undefined, { id: 'a' }), 1);
    await untilExpired(replica, 'a');
    assert.equal(await jobs.enqueueAndWait(undefined, { id: 'a' }), 2);
  },
  async "an expired effect is pruned even if a newer job has reused its job's ID"(scene) {
    let calls = 0;
    const handler = (_: undefined, job: Job<unknown>) => job.effect('a', () => ++calls);
    const jobs = scene.holdfast.defineJob(JOB, handler, { worker: false });
    await jobs.enqueueAndWait(undefined, { id: 'a' });
    await scene.backdate('jobs', 'a');
    await jobs.enqueue(undefined, { id: 'a' });
    await scene.backdate('effects', 'a');
    await scene.sweep();
    assert.equal(await jobs.enqueueAndWait(undefined, { id: 'a' }), 2);
  },
  async "a job's effect outlives its retention for as long as the job can be retried"(scene) {
    const { holdfast } = await scene.open(BRIEF);
    let calls = 0;
    const handler = async (_: undefined, job: Job<unknown>) => {
      await job.effect('a', () => ++calls);
      if (job.attempt === 1) fail();
    };
    const jobs = holdfast.defineJob(JOB, handler, { retries: 0 });
    await fails(jobs.enqueueAndWait(undefined, { id: 'a' }), 'job-failed', 'unknown');
    await scene.backdate('effects', 'a');
    await scene.sweep();
    await holdfast.jobs.retry(JOB, 'a');
    await untilCompleted(scene.own, 'a');
    assert.equal(calls, 1);
    await scene.prune('effects', 'a');
  },
});

const IDEMPOTENCY_CASES = [
  ...cases(['async callbacks'], {
    async "an idempotency key's retention counts from its commit"({ open }) {
      const { holdfast } = await open({ retention: '3s' });
      let runs = 0;
      const slowly = () => sleep(3_500).then(() => void runs++);
      await Promise.all([1, 2].map(() => holdfast.withIdempotencyKey('a', slowly)));
      assert.equal(runs, 1);
    },
  }),
  ...cases(['evicting an older holder'], {
    async "withIdempotencyKey doesn't run again if its commit may have been pruned"(scene) {
      const { replica, proxy } = await scene.openBehindProxy(BRIEF);
      const sell = async (tx: unknown) => {
        await scene.writing('sold', replica)(tx);
        // The MongoDB driver retries a commit once on its own.
        proxy.loseResponses(COMMIT, 2);
      };
      const read = holdNext(replica, /"kind":"select","table":"idempotency_keys"/);
      const selling = replica.holdfast.withIdempotencyKey('a', sell);
      await read.reached;
      await scene.prune('idempotency_keys', 'a');
      await Promise.all([read.resume(), fails(selling, 'not-found', 'unknown')]);
      await scene.expectRows('sold');
    },
    async "withIdempotencyKey doesn't return the result of a caller that reused its key"(scene) {
      const { replica, proxy } = await scene.openBehindProxy(BRIEF);
      const sell = async (tx: unknown) => {
        proxy.loseResponses(COMMIT, 2);
        return await scene.writing('first', replica)(tx);
      };
      const read = holdNext(replica, /"kind":"select","table":"idempotency_keys"/);
      const selling = replica.holdfast.withIdempotencyKey('a', sell);
      await read.reached;
      await scene.backdate('idempotency_keys', 'a');
      await scene.holdfast.withIdempotencyKey('a', scene.writing('second'));
      await Promise.all([read.resume(), fails(selling, 'not-found', 'unknown')]);
    },
  }),
];

const SWEEP_CASES = cases([], {
  async 'pruning continues after a partial batch, since another process may have deleted part of it'(
    scene,
  ) {
    const replica = await scene.open();
    const { tables } = scene.own;
    let batches = 0;
    replica.intercept = async (text, send) => {
      const results = await send();
      if (!SWEEP.test(text) || ++batches > 1) return results;
      // The first batch only deleted one row, as if another process had deleted the rest.
      const rows = range(3).map((id) => newJob(tables, { name: JOB, id }));
      const expired = rows.map((row) => ({ ...row, state: 'completed' as const, expires_at: 1 }));
      await tables.run([insert('jobs', expired)], {});
      return (results as unknown[]).map((result) => (typeof result === 'number' ? 1 : result));
    };
    await scene.sweep(replica);
    assert.ok(batches > 1);
    const where = { namespace: tables.namespace, name: JOB, state: 'completed' } as const;
    await until('the sweep', async () => {
      const [rows] = await tables.run([select('jobs', { columns: ['key'], where })], {});
      return rows.length === 0;
    });
  },
  async 'cancelled jobs with an ordering key are pruned even if their job type has no worker'(
    scene,
  ) {
    const { holdfast } = scene;
    await holdfast.defineJob(JOB).enqueueMany(keyed('abc'));
    for (const id of 'ab') await holdfast.jobs.cancel(JOB, id);
    for (const id of 'ab') await scene.prune('jobs', id);
    // Check that pruning the cancelled jobs didn't strand the job behind them.
    holdfast.defineJob(JOB, nothing);
    await scene.untilJob('c', 'completed');
  },
});

export const PRUNING_CASES: Case[] = [
  ...IDEMPOTENCY_CASES,
  ...JOB_CASES,
  ...EFFECT_CASES,
  ...SWEEP_CASES,
];

/** Waits for a job to complete. It reads the row directly, because `get` hides expired jobs. */
function untilCompleted(replica: Replica, id: string): Promise<unknown> {
  return until(`job ${id} to complete`, async () => {
    return (await readRow(replica, id))?.state === 'completed';
  });
}

async function untilExpired(replica: Replica, id: string): Promise<void> {
  await untilCompleted(replica, id);
  await until(`job ${id} to expire`, async () => !(await replica.holdfast.jobs.get(JOB, id)));
}
