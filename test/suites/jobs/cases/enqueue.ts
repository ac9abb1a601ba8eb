/** Tests enqueuing jobs and waiting for their results. */
import assert from 'node:assert/strict';
import { AsyncLocalStorage } from 'node:async_hooks';
import { setTimeout as sleep } from 'node:timers/promises';
import type { JobOptions } from '../../../../packages/holdfast/src/index.ts';
import { fails, nothing } from '../../database/scene.ts';
import { type Case, cases, fail, JOB, jobsFor, range, Stop, until } from '../scene.ts';

export const ENQUEUE_CASES: Case[] = [
  ...cases([], {
    async "a job from the caller's own transaction starts without waiting for a poll"({
      holdfast,
      own,
      untilJob,
    }) {
      own.failRequests(/"columns":\["name","state","check_at"\]/);
      const jobs = holdfast.defineJob(JOB, nothing);
      await own.client.transact(async (tx) => {
        await jobs.enqueueMany([{ id: 'plain' }, { id: 'ordered', orderingKey: 'k' }], { tx });
        await sleep(100);
      });
      await untilJob('plain', 'completed');
      await untilJob('ordered', 'completed');
    },
    async 'a worker eventually stops checking for a job whose enqueue was rolled back'({ open }) {
      const replica = await open();
      const jobs = replica.holdfast.defineJob(JOB, nothing);
      let checks = 0;
      replica.intercept = (text, send) => {
        if (text.includes('"columns":["enqueue_id"]')) checks++;
        return send();
      };
      await assert.rejects(
        replica.client.transact(async (tx) => {
          await jobs.enqueue(undefined, { tx });
          fail();
        }),
        /bad line/,
      );
      await until('a check', () => checks > 0);
      replica.advance(10_000);
      const before = checks;
      await sleep(2_500);
      assert(checks <= before + 1);
    },
    async 'enqueue with tx rejects the options that it would have to ignore'({ holdfast, own }) {
      const jobs = holdfast.defineJob(JOB);
      await own.client.transact(async (tx) => {
        const options = { tx, waitTimeout: '1s' };
        await fails((async () => jobs.enqueue(undefined, options))(), 'invalid-argument');
      });
      assert.deepEqual((await holdfast.jobs.list()).items, []);
    },
  }),
  ...cases([], {
    async 'a worker runs a job even after the process that enqueued it has shut down'({
      holdfast,
      open,
      untilJob,
    }) {
      const web = await open();
      const imports = web.holdfast.defineJob<{ file: string }>(JOB);
      assert.deepEqual(
        [
          (await imports.enqueue({ file: 'x' }, { id: 'a' })).created,
          (await imports.enqueue({ file: 'x' }, { id: 'a' })).created,
        ],
        [true, false],
      );
      assert.deepEqual((await imports.get('a'))!.payload, { file: 'x' });
      await web.holdfast.close();
      holdfast.defineJob(
        JOB,
        ({ file }: { file: string }, job) => job.saveCheckpoint(7).then(() => file),
        { initialCheckpoint: 0 },
      );
      const { checkpoint, result } = await untilJob('a', 'completed');
      assert.deepEqual([checkpoint, result], [7, 'x']);
    },
    async 'enqueue recognizes its own job after a lost response'({ holdfast, own }) {
      const lost = own.loseResponse(/"insert"/);
      assert.equal((await holdfast.defineJob(JOB).enqueue(undefined, { id: 'a' })).created, true);
      await lost;
    },
    async "enqueue generates an ID if none is given, and a lost response doesn't duplicate the job"({
      holdfast,
      own,
    }) {
      const jobs = holdfast.defineJob<string>(JOB);
      const lost = own.loseResponse(/"insert"/);
      const first = await jobs.enqueue('same');
      await lost;
      const second = await jobs.enqueue('same');
      assert.deepEqual([first.created, second.created], [true, true]);
      const { items } = await holdfast.jobs.list({ name: JOB });
      assert.deepEqual(items.map(({ id }) => id).sort(), [first.id, second.id]);
      assert.deepEqual(await jobs.enqueue('same', { id: first.id }), { ...first, created: false });
    },
    async 'enqueueMany returns the ID of each entry, and counts only the new jobs'({ holdfast }) {
      const jobs = holdfast.defineJob<number>(JOB);
      await jobs.enqueue(1, { id: 'known' });
      const twice = { id: 'twice', payload: 2 };
      const list = [twice, { payload: 3 }, { id: 'known', payload: 1 }, twice];
      const { ids, created } = await jobs.enqueueMany(list);
      assert.deepEqual([ids, created], [['twice', ids[1], 'known', 'twice'], 2]);
      assert.equal((await jobs.get(ids[1]!))!.payload, 3);
    },
    async 'jobs without IDs are listed and run in the order they were enqueued'({ holdfast }) {
      const payloads = range(20);
      const { ids } = await holdfast
        .defineJob<string>(JOB)
        .enqueueMany(payloads.map((payload) => ({ payload })));
      const first = await holdfast.jobs.list({ name: JOB, limit: 10 });
      const second = await holdfast.jobs.list({ name: JOB, after: first.next });
      assert.deepEqual(
        [...first.items, ...second.items].map(({ id }) => id),
        ids,
      );
      const ran: string[] = [];
      holdfast.defineJob(JOB, (payload: string) => void ran.push(payload), { concurrency: 1 });
      await until('the last job', () => ran.length === payloads.length);
      assert.deepEqual(ran, payloads);
    },
    async 'the checkpoint is initialCheckpoint until one is saved, and each job gets its own copy'({
      holdfast,
    }) {
      const seen: unknown[] = [];
      const jobs = holdfast.defineJob(
        JOB,
        async (_, job) => {
          seen.push(job.checkpoint);
          job.checkpoint.page = 99;
          if (job.attempt === 2) await job.saveCheckpoint({ page: 1 });
          if (job.attempt < 3) fail();
        },
        { initialCheckpoint: { page: 0 }, backoff: '1ms' },
      );
      await jobs.enqueueAndWait();
      await jobs.enqueueAndWait();
      assert.deepEqual(
        seen,
        [0, 0, 1, 0, 0, 1].map((page) => ({ page })),
      );
    },
    async 'saveCheckpoint requires initialCheckpoint, which may be null'({
      holdfast,
      writing,
      expectRows,
    }) {
      const lacking = holdfast.defineJob('lacking', (_, job) =>
        // @ts-expect-error: the job has no initialCheckpoint
        job.saveCheckpoint(1, writing('no')),
      );
      await assert.rejects(lacking.enqueueAndWait(), { message: /initialCheckpoint: 0/ });
      const jobs = holdfast.defineJob(
        JOB,
        async (_, job) => {
          for (const text of 'ab') await job.saveCheckpoint(null, writing(text));
          await fails(job.saveCheckpoint(undefined as never), 'invalid-argument');
        },
        { initialCheckpoint: null, retries: 0 },
      );
      await jobs.enqueueAndWait();
      await expectRows('a', 'b');
    },
    async 'a job whose type has no worker is kept and reported in the overview'({
      holdfast,
      changeRow,
      untilJob,
    }) {
      holdfast.defineJob('other', nothing);
      await holdfast.defineJob(JOB).enqueue(undefined, { id: 'a' });
      await changeRow('a', { due_at: Date.now() - 120_000 });
      const [summary] = (await holdfast.jobs.overview()).names;
      assert.deepEqual(summary, {
        name: JOB,
        counts: { waiting: 1 },
        stalled: 0,
        blockedKeys: 0,
        workers: 0,
        lacksWorker: true,
      });
      holdfast.defineJob(JOB, nothing);
      await untilJob('a', 'completed');
    },
    async "with worker: false, a process only runs the jobs that it's waiting for"({ holdfast }) {
      const ran: string[] = [];
      const jobs = holdfast.defineJob(JOB, (_, job) => void ran.push(job.id), {
        worker: false,
        concurrency: 1,
      });
      await jobs.enqueueMany(jobsFor(['a', 'known']));
      await Promise.all([
        jobs.enqueueAndWait(undefined, { id: 'known' }),
        jobs.enqueueAndWait(undefined, { id: 'x' }),
        jobs.enqueueAndWait(undefined, { id: 'y' }),
      ]);
      assert.deepEqual(ran.sort(), ['known', 'x', 'y']);
    },
    async "callers in any process get a job's result, even long after it finished"({
      holdfast,
      open,
    }) {
      let runs = 0;
      const [worker, web] = [
        holdfast.defineJob(JOB, () => ++runs),
        (await open()).holdfast.defineJob(JOB),
      ];
      for (const _ of ['new', 'completed'])
        assert.deepEqual(
          await Promise.all(
            [web, worker, web, worker].map((jobs) => jobs.enqueueAndWait(undefined, { id: 'a' })),
          ),
          [1, 1, 1, 1],
        );
      assert.equal((await web.get('a'))!.attempts, 1);
    },
    async 'aborting enqueueAndWait stops the wait, but the job keeps running'({
      holdfast,
      untilJob,
    }) {
      const [stop, abort] = [new Stop(), new AbortController()];
      const run = fails(
        holdfast
          .defineJob(JOB, stop.wait)
          .enqueueAndWait(undefined, { id: 'a', signal: abort.signal }),
        'cancelled',
        'unknown',
      );
      await stop.reached;
      abort.abort();
      await run;
      stop.release();
      await untilJob('a', 'completed');
    },
    async 'once a job has started, errors from enqueueAndWait have an unknown outcome'({
      holdfast,
    }) {
      const endings = {
        throws: fail,
        unstorable: () => 1n,
        cancelled: () => holdfast.jobs.cancel(JOB, 'cancelled'),
      };
      const jobs = holdfast.defineJob(
        JOB,
        (_, job) => job.saveCheckpoint(1).then<unknown>(endings[job.id as 'throws']),
        { retries: 0, initialCheckpoint: 0 },
      );
      await fails(jobs.enqueueAndWait(undefined, { id: 'throws' }), 'job-failed', 'unknown');
      await fails(jobs.enqueueAndWait(undefined, { id: 'unstorable' }), 'job-failed', 'unknown');
      await fails(jobs.enqueueAndWait(undefined, { id: 'cancelled' }), 'cancelled', 'unknown');
    },
    async 'enqueueAndWait throws deadlock if a job waits for itself or for a job that needs its slot'({
      holdfast,
    }) {
      const runInner = async (inner: string): Promise<unknown> => {
        try {
          return inner && (await jobs.enqueueAndWait(inner === 'self' ? inner : '', { id: inner }));
        } catch (error) {
          return Object(error).code;
        }
      };
      const jobs = holdfast.defineJob(JOB, runInner, { concurrency: 1 });
      assert.deepEqual(
        [
          await jobs.enqueueAndWait('self', { id: 'self' }),
          await jobs.enqueueAndWait('inner', { id: 'outer' }),
        ],
        ['deadlock', 'deadlock'],
      );
    },
    async 'a job does not inherit the async context of its producer'({ holdfast }) {
      const request = new AsyncLocalStorage();
      const jobs = holdfast.defineJob(JOB, () => request.getStore() ?? 'none');
      await request.run('secret', () => jobs.enqueue(undefined, { id: 'a' }));
      assert.deepEqual(
        [
          await jobs.enqueueAndWait(undefined, { id: 'a' }),
          await request.run('secret', () => jobs.enqueueAndWait(undefined, { id: 'b' })),
        ],
        ['none', 'none'],
      );
      request.disable();
    },
    async 'defineJob rejects invalid options and invalid or duplicate names'({ holdfast }) {
      for (const options of [
        { concurrency: 0 },
        { retries: 1.5 },
        { timeout: 0 },
        { atMostOnce: true, retries: 1 },
        { ttl: 1 },
        { initialCheckpoint: new Map() },
      ])
        assert.throws(() => holdfast.defineJob(JOB, nothing, options as JobOptions), {
          code: 'invalid-argument',
        });
      const first = holdfast.defineJob(JOB, nothing);
      for (const name of [JOB, '', 'x'.repeat(256)])
        assert.throws(() => holdfast.defineJob(name, nothing), { code: 'invalid-argument' });
      await first.stop();
      assert.equal(
        await holdfast.defineJob(JOB, () => 2).enqueueAndWait(undefined, { id: 'a' }),
        2,
      );
    },
  }),
  ...cases(['async callbacks'], {
    async 'enqueueAndWait is rejected within a transaction'({ holdfast }) {
      const jobs = holdfast.defineJob(JOB, nothing);
      await fails(
        holdfast.withIdempotencyKey(
          'a',
          async () => await jobs.enqueueAndWait(undefined, { id: 'a' }),
        ),
        'deadlock',
      );
    },
    async "open transactions don't block a duplicate enqueue or keep other jobs from running"({
      holdfast,
      open,
      untilJob,
    }) {
      const [commit, start, web] = [new Stop(), new Stop(), await open()];
      const jobs = holdfast.defineJob(
        JOB,
        (_, job) => job.id === 'slow' && job.saveCheckpoint(1, commit.wait),
        { initialCheckpoint: 0 },
      );
      await jobs.enqueue(undefined, { id: 'slow' });
      await commit.reached;
      const starting = web.client.transact(async (tx) => {
        assert.equal(
          (await web.holdfast.defineJob(JOB).enqueueMany(jobsFor(['slow', 'later']), { tx }))
            .created,
          1,
        );
        await start.wait();
      });
      await start.reached;
      assert.deepEqual(
        [
          (await jobs.enqueue(undefined, { id: 'slow' })).created,
          (await jobs.enqueue(undefined, { id: 'quick' })).created,
        ],
        [false, true],
      );
      await untilJob('quick', 'completed');
      commit.release();
      await untilJob('slow', 'completed');
      start.release();
      await starting;
      await untilJob('later', 'completed');
    },
  }),
];
