/** A deployment hands jobs over, and needs no person. */
import assert from 'node:assert/strict';
import { once } from 'node:events';
import { setTimeout as sleep } from 'node:timers/promises';
import type { Job } from '../../../../packages/holdfast/src/index.ts';
import { connect } from '../../../../packages/holdfast/src/index.ts';
import { fails, type Guard, nothing } from '../../database/scene.ts';
import type { Replica } from '../replica.ts';
import { type Case, cases, fail, hang, JOB, jobsFor, Stop, until } from '../scene.ts';

export const SHUTDOWN_CASES: Case[] = cases([], {
  async 'at a drain, a job hands over after its next commit, and no other job begins'({
    db,
    open,
    writing,
    expectRows,
  }) {
    const [old, stop] = [await open(), new Stop()];
    const importing =
      (name: string, replica?: Replica) => async (_: undefined, job: Job<unknown, number>) => {
        await stop.wait();
        for (let page = job.checkpoint; page < 2; page++)
          await job.saveCheckpoint(page + 1, writing(`${name} ${page}`, replica));
      };
    await old.db
      .defineJob(JOB, importing('old', old), { initialCheckpoint: 0, retries: 0, concurrency: 1 })
      .enqueueMany(jobsFor(['a', 'b']));
    await stop.reached;
    const closing = old.db.close({ drain: '1h' });
    stop.release();
    await closing;
    assert.equal((await db.jobs.get(JOB, 'b'))!.attempts, 0);
    await db
      .defineJob(JOB, importing('new'), { initialCheckpoint: 0, worker: false })
      .enqueueAndWait(undefined, { id: 'a' });
    await expectRows('old 0', 'new 1');
  },
  async 'a pending run settles only after the running call has saved its response, and no later call begins'({
    db,
    open,
    locks,
    namespace,
  }) {
    await using lockClient = await connect(locks, { namespace });
    const ways = {
      close: (old: Guard) => old.close(),
      drain: (old: Guard) => old.close({ drain: '1h' }),
      client: () => lockClient.close({ drain: '1h' }),
    };
    for (const [way, close] of Object.entries(ways)) {
      const [old, stop] = [await open(way === 'client' ? { locks: lockClient } : {}), new Stop()];
      const calls: string[] = [];
      // The work swallows errors, as a loop over customers may.
      const work = async (_: undefined, job: Job<unknown>) => {
        for (const id of ['first', 'second'])
          await job
            .effect(`${way}/${id}`, () => stop.wait().then(() => calls.push(id)))
            .catch(nothing);
      };
      const run = fails(
        old.db.defineJob(way, work, { retries: 0 }).enqueueAndWait(undefined, { id: 'a' }),
        'closed',
        'unknown',
      );
      await stop.reached;
      const closing = close(old.db);
      void sleep(300).then(stop.release);
      await run;
      assert.deepEqual(
        [calls, (await db.effects.get(`${way}/first`))!.state],
        [['first'], 'completed'],
      );
      await closing;
      await db.defineJob(way, work).enqueueAndWait(undefined, { id: 'a' });
      assert.deepEqual(calls, ['first', 'second']);
    }
  },
  async 'work that swallows the refusals of a drain is handed over, and is not done'({ db, open }) {
    const [old, stop] = [await open(), new Stop()];
    const mails = old.db.defineJob('mail');
    const jobs = old.db.defineJob(JOB, async (_, job) => {
      if (job.id === 'run')
        return void (await Promise.allSettled([
          mails.enqueueAndWait(undefined, { id: 'a' }),
          mails.enqueueAndWait(undefined, { id: 'b' }),
        ]));
      await stop.wait();
      await old.db.effect('a', nothing).catch(nothing);
    });
    await jobs.enqueueMany(jobsFor(['effect', 'run']));
    await Promise.all([
      stop.reached,
      until('the mails', async () => (await db.jobs.list({ name: 'mail' })).items.length === 2),
    ]);
    const closing = old.db.close({ drain: '1h' });
    stop.release();
    await closing;
    const { items } = await db.jobs.list({ name: JOB });
    assert.deepEqual(
      items.map(({ state }) => state),
      ['waiting', 'waiting'],
    );
  },
  async 'stop hands over a job that would never end'({ db, untilJob }) {
    const jobs = db.defineJob(
      JOB,
      async (_, job) => {
        for (;;) await job.saveCheckpoint(await sleep(50, 1));
      },
      { initialCheckpoint: 0 },
    );
    await jobs.enqueue(undefined, { id: 'a' });
    await untilJob('a', 'running');
    await jobs.stop();
    await untilJob('a', 'waiting');
  },
  async 'close lets a slow call save its response'({ db, open }) {
    const [old, stop] = [await open(), new Stop()];
    old.db.effect('a', stop.wait).catch(nothing);
    await stop.reached;
    // This is longer than a closing guard waits for the database.
    await Promise.all([old.db.close(), sleep(6_000).then(stop.release)]);
    assert.equal((await db.effects.get('a'))!.state, 'completed');
  },
  async 'an effect that a drain refuses fails only after the running call has saved its response'({
    db,
    open,
  }) {
    const [old, stop] = [await open(), new Stop()];
    const running = old.db.effect('a', stop.wait);
    await stop.reached;
    const closing = old.db.close({ drain: '1h' });
    void sleep(1_000).then(stop.release);
    await fails(old.db.effect('b', fail), 'closed');
    assert.equal((await db.effects.get('a'))!.state, 'completed');
    await Promise.all([running, closing]);
  },
  async 'an effect that a drain refuses waits for other calls only within its own limits'({ db }) {
    const stop = new Stop();
    const running = db.effect('a', stop.wait, { timeLimit: '1h' });
    await stop.reached;
    const closing = db.close({ drain: '1h' });
    for (const limit of [{ wait: '100ms' }, { signal: AbortSignal.timeout(2_000) }] as const)
      await fails(db.effect('b', fail, limit), 'closed');
    stop.release();
    await Promise.all([running, closing]);
  },
  async 'close hands over work that hangs or returns early, without counting it'({ db, open }) {
    const old = await open();
    let begun = 0;
    const work = (_: undefined, job: Job<unknown>) =>
      ++begun && (job.id === 'hangs' ? hang() : once(job.signal, 'abort').then(nothing));
    await old.db.defineJob(JOB, work, { retries: 0 }).enqueueMany(jobsFor(['hangs', 'returns']));
    await until('both attempts', () => begun === 2);
    await old.db.close();
    const { items } = await db.jobs.list();
    assert.deepEqual(
      items.map(({ state, crashes }) => `${state} ${crashes}`),
      ['waiting 0', 'waiting 0'],
    );
    assert.equal((await db.jobs.overview()).names[0]!.workers, 0);
    await fails(old.db.effect('a', fail), 'closed');
    assert.throws(() => old.db.defineJob('late', nothing), { code: 'closed' });
  },
  async 'a job with atMostOnce works until the drain ends, and has failed after that'({
    open,
    untilJob,
  }) {
    const [old, stop] = [await open(), new Stop()];
    let begun = 0;
    const jobs = old.db.defineJob(
      JOB,
      async (_, job) => {
        begun++;
        await (job.id === 'hangs' ? hang() : stop.wait());
        await job.saveCheckpoint(1);
        await job.effect('a', nothing);
      },
      { atMostOnce: true, initialCheckpoint: 0 },
    );
    await jobs.enqueueMany(jobsFor(['hangs', 'ends']));
    await until('both attempts', () => begun === 2);
    const draining = old.db.close({ drain: '1h' });
    stop.release();
    await untilJob('ends', 'completed');
    await Promise.all([old.db.close(), draining, untilJob('hangs', 'failed')]);
  },
});
