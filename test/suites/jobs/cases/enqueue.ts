/** Starting jobs, and awaiting them. */
import assert from 'node:assert/strict';
import { AsyncLocalStorage } from 'node:async_hooks';
import type { JobOptions } from '../../../../packages/holdfast/src/index.ts';
import { fails, nothing } from '../../database/scene.ts';
import { type Case, cases, fail, JOB, jobsFor, Stop } from '../scene.ts';

export const START_CASES: Case[] = [
  ...cases([], {
    async 'a worker finishes a job whose starter is gone'({ db, open, untilJob }) {
      const web = await open();
      const imports = web.db.job<{ file: string }>(JOB);
      assert.deepEqual(
        [await imports.start('a', { file: 'x' }), await imports.start('a', { file: 'x' })],
        [true, false],
      );
      assert.deepEqual((await imports.get('a'))!.input, { file: 'x' });
      await web.db.close();
      db.job(JOB, (job, { file }: { file: string }) => job.commit(7).then(() => file));
      const { checkpoint, result } = await untilJob('a', 'done');
      assert.deepEqual([checkpoint, result], [7, 'x']);
    },
    async 'start knows its own job after a lost answer'({ db, own }) {
      const lost = own.loseAnswer(/"insert"/);
      assert.equal(await db.job(JOB).start('a'), true);
      await lost;
    },
    async 'a job whose name no worker defines is kept, and reported'({ db, changeRow, untilJob }) {
      db.job('other', nothing);
      await db.job(JOB).start('a');
      await changeRow('a', { due_at: Date.now() - 120_000 });
      const [summary] = (await db.jobs.overview()).names;
      assert.deepEqual(summary, {
        name: JOB,
        counts: { waiting: 1 },
        stalled: 0,
        blockedKeys: 0,
        workers: 0,
        lacksWorker: true,
      });
      db.job(JOB, nothing);
      await untilJob('a', 'done');
    },
    async 'a process that is no worker runs its own ids, and no others'({ db }) {
      const ran: string[] = [];
      const jobs = db.job(JOB, (job) => void ran.push(job.id), { worker: false, concurrency: 1 });
      await jobs.startMany(jobsFor(['a', 'known']));
      await Promise.all([jobs.run('known'), jobs.run('x'), jobs.run('y')]);
      assert.deepEqual(ran.sort(), ['known', 'x', 'y']);
    },
    async 'all callers of a job get its result, in any process, also when it is long done'({
      db,
      open,
    }) {
      let runs = 0;
      const [worker, web] = [db.job(JOB, () => ++runs), (await open()).db.job(JOB)];
      for (const _ of ['new', 'done'])
        assert.deepEqual(
          await Promise.all([web, worker, web, worker].map((jobs) => jobs.run('a'))),
          [1, 1, 1, 1],
        );
      assert.equal((await web.get('a'))!.attempts, 1);
    },
    async 'a signal ends the wait for a job, which goes on'({ db, untilJob }) {
      const [stop, abort] = [new Stop(), new AbortController()];
      const run = fails(
        db.job(JOB, stop.wait).run('a', undefined, { signal: abort.signal }),
        'cancelled',
        'unknown',
      );
      await stop.reached;
      abort.abort();
      await run;
      stop.release();
      await untilJob('a', 'done');
    },
    async 'a job that has begun never ends as rejected'({ db }) {
      const endings = {
        throws: fail,
        unstorable: () => 1n,
        cancelled: () => db.jobs.cancel(JOB, 'cancelled'),
      };
      const jobs = db.job(JOB, (job) => job.commit(1).then<unknown>(endings[job.id as 'throws']), {
        retries: 0,
      });
      await fails(jobs.run('throws'), 'job-failed', 'unknown');
      await fails(jobs.run('unstorable'), 'job-failed', 'unknown');
      await fails(jobs.run('cancelled'), 'cancelled', 'unknown');
    },
    async 'a job that awaits itself, or a job for which it leaves no slot, fails'({ db }) {
      const runInner = async (_: unknown, inner: string): Promise<unknown> => {
        try {
          return inner && (await jobs.run(inner, inner === 'self' ? inner : ''));
        } catch (error) {
          return Object(error).code;
        }
      };
      const jobs = db.job(JOB, runInner, { concurrency: 1 });
      assert.deepEqual(
        [await jobs.run('self', 'self'), await jobs.run('outer', 'inner')],
        ['deadlock', 'deadlock'],
      );
    },
    async 'a job does not inherit the async context of its starter'({ db }) {
      const request = new AsyncLocalStorage();
      const jobs = db.job(JOB, () => request.getStore() ?? 'none');
      await request.run('secret', () => jobs.start('a'));
      assert.deepEqual(
        [await jobs.run('a'), await request.run('secret', () => jobs.run('b'))],
        ['none', 'none'],
      );
      request.disable();
    },
    async 'bad definitions are refused'({ db }) {
      for (const options of [
        { concurrency: 0 },
        { retries: 1.5 },
        { timeLimit: 0 },
        { atMostOnce: true, retries: 1 },
        { ttl: 1 },
      ])
        assert.throws(() => db.job(JOB, nothing, options as JobOptions), {
          code: 'invalid-argument',
        });
      const first = db.job(JOB, nothing);
      for (const name of [JOB, '', 'x'.repeat(256)])
        assert.throws(() => db.job(name, nothing), { code: 'invalid-argument' });
      await first.stop();
      assert.equal(await db.job(JOB, () => 2).run('a'), 2);
    },
  }),
  ...cases(['work that awaits'], {
    async 'run is refused within a transaction'({ db }) {
      const jobs = db.job(JOB, nothing);
      await fails(
        db.once('a', async () => await jobs.run('a')),
        'deadlock',
      );
    },
    async 'an open commit and an open start hold up neither a repeated start nor other jobs'({
      db,
      open,
      untilJob,
    }) {
      const [commit, start, web] = [new Stop(), new Stop(), await open()];
      const jobs = db.job(JOB, (job) => job.id === 'slow' && job.commit(1, commit.wait));
      await jobs.start('slow');
      await commit.reached;
      const starting = web.client.transact(async (tx) => {
        assert.equal(await web.db.job(JOB).startMany(jobsFor(['slow', 'later']), { tx }), 1);
        await start.wait();
      });
      await start.reached;
      assert.deepEqual([await jobs.start('slow'), await jobs.start('quick')], [false, true]);
      await untilJob('quick', 'done');
      commit.release();
      await untilJob('slow', 'done');
      start.release();
      await starting;
      await untilJob('later', 'done');
    },
  }),
];
