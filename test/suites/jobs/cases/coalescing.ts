/**
 * Tests coalescing, where a job absorbs the identical jobs that are queued behind it. A handler
 * must always start after the last absorbed job was enqueued.
 */
import assert from 'node:assert/strict';
import { setImmediate } from 'node:timers/promises';
import type { Job } from '../../../../packages/holdfast/src/index.ts';
import { BATCH_ROWS } from '../../../../packages/holdfast/src/jobs/store/tables.ts';
import { fails, stayInside } from '../../database/scene.ts';
import { CLEAR, holdNext, KEY, keyed, readRow, untilDispatched } from '../keys.ts';
import type { Replica } from '../replica.ts';
import { type Case, cases, fail, JOB, range, Stop, until } from '../scene.ts';

const COALESCE = { coalesce: true } as const;
const READ_NEXT = /"position","payload_hash"\]/;
const ABSORB = /"set":\{"state":"skipped"/;

const returnId = (_: undefined, job: Job<unknown>) => job.id;

/**
 * Delays coalescing until the dispatcher is idle. Otherwise, it would skip the rows that the
 * dispatcher has locked, and those jobs would run separately.
 */
function coalesceAfterDispatch(replica: Replica): void {
  replica.intercept = (text, send) =>
    READ_NEXT.test(text) ? untilDispatched(replica).then(send) : send();
}

export const COALESCING_CASES: Case[] = [
  ...cases([], {
    async 'a job coalesces with identical later jobs, even delayed ones'({ holdfast, own }) {
      coalesceAfterDispatch(own);
      await holdfast
        .defineJob(JOB)
        .enqueueMany([
          ...keyed('ab'),
          ...keyed('c', { ...KEY, delay: '1h' }),
          ...keyed('d'),
          ...keyed('k', { orderingKey: 'another key' }),
          ...keyed('xy', {}),
        ]);
      const jobs = holdfast.defineJob(JOB, returnId, COALESCE);
      const results = await Promise.all(
        [...'abcdkxy'].map((id) => jobs.enqueueAndWait(undefined, { id })),
      );
      assert.deepEqual(results, [...'aaaakxy']);
      const { state, coalescedInto, attempts } = (await jobs.get('c'))!;
      assert.deepEqual([state, coalescedInto, attempts], ['skipped', 'a', 0]);
      assert.equal((await jobs.enqueue(undefined, { id: 'c', ...KEY })).created, false);
    },
    async "a job doesn't coalesce while its dispatcher is updating the jobs behind it"({
      holdfast,
      own,
      untilJob,
    }) {
      await holdfast.defineJob(JOB).enqueueMany(keyed('ab'));
      let hasCoalesced = false;
      own.intercept = (text, send) => {
        hasCoalesced ||= READ_NEXT.test(text);
        return send();
      };
      const update = holdNext(own, CLEAR);
      holdfast.defineJob(JOB, returnId, COALESCE);
      await update.reached;
      await until('the worker to take the job', async () => {
        return (await readRow(own, 'a')).attempts > 0;
      });
      // Let the worker read its response, which was sent before the response to this query.
      await readRow(own, 'a');
      assert.equal(hasCoalesced, false);
      await update.resume();
      await untilJob('b', 'skipped');
    },
    async 'coalescing stops at a different payload, so the last change always wins'({
      holdfast,
      own,
    }) {
      coalesceAfterDispatch(own);
      const ran: string[] = [];
      await holdfast
        .defineJob<string>(JOB)
        .enqueueMany([...'xxyxx'].map((payload, at) => ({ id: `${at}`, payload, ...KEY })));
      const jobs = holdfast.defineJob(
        JOB,
        (payload: string, job) => ran.push(job.id + payload),
        COALESCE,
      );
      await jobs.enqueueAndWait('x', { id: '4' });
      assert.deepEqual(ran, ['0x', '2y', '3x']);
    },
    async 'enqueueAndWait for a coalesced job gets the outcome of the job that ran instead'({
      holdfast,
      own,
      open,
      untilJob,
    }) {
      coalesceAfterDispatch(own);
      const web = (await open()).holdfast.defineJob(JOB);
      const failing = { orderingKey: 'failing' };
      await web.enqueueMany([...keyed('a'), ...keyed('x', failing)]);
      const outcomes = Promise.all([
        web.enqueueAndWait(undefined, { id: 'b', ...KEY }),
        fails(web.enqueueAndWait(undefined, { id: 'y', ...failing }), 'job-failed', 'unknown'),
      ]);
      for (const id of 'by') await untilJob(id, 'waiting');
      holdfast.defineJob(JOB, (_, job) => (job.id === 'x' ? fail() : job.id), {
        ...COALESCE,
        retries: 0,
      });
      assert.equal((await outcomes)[0], 'a');
      assert.equal((await web.get('y'))!.coalescedInto, 'x');
    },
    async 'a job absorbs more than one page of jobs'({ holdfast, own }) {
      coalesceAfterDispatch(own);
      const ids = range(BATCH_ROWS + 10);
      await holdfast
        .defineJob(JOB)
        .enqueueMany([...keyed('a'), ...keyed(ids, { ...KEY, delay: '1h' })]);
      const jobs = holdfast.defineJob(JOB, returnId, COALESCE);
      assert.equal(
        await jobs.enqueueAndWait(undefined, { id: ids.at(-1)!, waitTimeout: '50s' }),
        'a',
      );
    },
    async 'identical jobs that are enqueued after the handler has started coalesce into one more run'({
      holdfast,
      own,
    }) {
      coalesceAfterDispatch(own);
      const stop = new Stop();
      const jobs = holdfast.defineJob(JOB, (_, job) => stop.wait().then(() => job.id), COALESCE);
      await jobs.enqueue(undefined, { id: 'a', ...KEY });
      await stop.reached;
      await jobs.enqueueMany(keyed('bc'));
      stop.release();
      assert.deepEqual(
        await Promise.all([...'abc'].map((id) => jobs.enqueueAndWait(undefined, { id }))),
        [...'abb'],
      );
    },
    async 'a job starts even though identical jobs keep arriving'({ holdfast, own, open }) {
      const producer = (await open()).holdfast.defineJob(JOB);
      let added = 0;
      own.intercept = async (text, send) => {
        if (READ_NEXT.test(text) && added < 10)
          await producer.enqueue(undefined, { id: `${added++}`, ...KEY });
        return await send();
      };
      assert.equal(
        await holdfast
          .defineJob(JOB, () => added, COALESCE)
          .enqueueAndWait(undefined, { id: 'a', ...KEY }),
        1,
      );
    },
    async "a retry doesn't absorb jobs, because it resumes from its checkpoint"({ holdfast }) {
      const jobs = holdfast.defineJob(
        JOB,
        async (_, job): Promise<string> => {
          if (job.id === 'b' || job.checkpoint) return job.id;
          await job.saveCheckpoint(1);
          await jobs.enqueue(undefined, { id: 'b', ...KEY });
          return fail();
        },
        { ...COALESCE, backoff: 0, initialCheckpoint: 0 },
      );
      assert.deepEqual(
        [
          await jobs.enqueueAndWait(undefined, { id: 'a', ...KEY }),
          await jobs.enqueueAndWait(undefined, { id: 'b' }),
        ],
        [...'ab'],
      );
    },
    async "a job that has already run isn't absorbed after a manual retry"({ holdfast, untilJob }) {
      await holdfast.defineJob(JOB).enqueueMany(keyed('ab'));
      await holdfast.jobs.cancel(JOB, 'a');
      const failing = holdfast.defineJob(JOB, fail, { retries: 0 });
      await untilJob('b', 'failed');
      await failing.stop();
      for (const id of 'ab') await holdfast.jobs.retry(JOB, id);
      assert.equal(
        await holdfast.defineJob(JOB, returnId, COALESCE).enqueueAndWait(undefined, { id: 'b' }),
        'b',
      );
    },
    async "a replaced worker doesn't coalesce a job that was enqueued after the takeover"({
      holdfast,
      own,
      open,
    }) {
      // The worker freezes either before it reads the next jobs, or before it skips them.
      for (const [id, pattern] of Object.entries({ read: READ_NEXT, absorb: ABSORB })) {
        const [old, stop] = [await open(), new Stop()];
        await holdfast.defineJob(JOB).enqueueMany(keyed([id, `${id} duplicate`]));
        let absorbing: Promise<unknown> | undefined;
        old.intercept = (text, send) => {
          const sent = send();
          if (ABSORB.test(text)) absorbing = sent;
          return sent;
        };
        const frozen = holdNext(old, pattern);
        old.holdfast.defineJob(JOB, returnId, { ...COALESCE, concurrency: 1 });
        await frozen.reached;
        await untilDispatched(own);
        old.freeze();
        await holdfast.jobs.restart(JOB, id);
        const jobs = holdfast.defineJob(JOB, (_, job) => stop.wait().then(() => job.id));
        await stop.reached;
        await jobs.enqueue(undefined, { id: `${id} late`, ...KEY });
        await untilDispatched(own);
        await frozen.resume();
        // Wait for any write to finish first, because the worker finds out that it was replaced as
        // soon as it thaws.
        await setImmediate().then(() => absorbing);
        old.thaw();
        await old.holdfast.close();
        stop.release();
        assert.equal(await jobs.enqueueAndWait(undefined, { id: `${id} late` }), `${id} late`);
        await jobs.stop();
      }
    },
    async 'jobs run separately if coalescing fails'({ holdfast, own }) {
      await holdfast.defineJob(JOB).enqueueMany(keyed('ab'));
      own.intercept = async (text, send) => (ABSORB.test(text) ? fail() : await send());
      const jobs = holdfast.defineJob(JOB, returnId, { ...COALESCE, retries: 0 });
      assert.deepEqual(
        [
          await jobs.enqueueAndWait(undefined, { id: 'a' }),
          await jobs.enqueueAndWait(undefined, { id: 'b' }),
        ],
        [...'ab'],
      );
    },
  }),
  ...cases(['async callbacks'], {
    async 'a job whose enqueue commits late still runs, even if a newer identical job has started'({
      holdfast,
      open,
    }) {
      const [web, stop] = [await open(), new Stop()];
      const jobs = holdfast.defineJob(JOB, (_, job) => stop.wait().then(() => job.id), COALESCE);
      const commit = await stayInside((stay) =>
        web.client.transact(async (tx) => {
          await web.holdfast.defineJob(JOB).enqueue(undefined, { id: 'older', tx, ...KEY });
          await stay();
        }),
      );
      await jobs.enqueue(undefined, { id: 'newer', ...KEY });
      await stop.reached;
      await commit();
      stop.release();
      assert.equal(await jobs.enqueueAndWait(undefined, { id: 'older' }), 'older');
    },
  }),
];
