/** Tests `runDueJobs`, which is for processes that can't run a worker in the background. */
import assert from 'node:assert/strict';
import { setTimeout as sleep } from 'node:timers/promises';
import { update } from '../../../../packages/holdfast/src/jobs/store/statements.ts';
import { fails } from '../../database/scene.ts';
import { keyed } from '../keys.ts';
import { type Case, cases, fail, hang, JOB, jobsFor, range, Stop, TAKE, until } from '../scene.ts';

const NOTHING = { completed: 0, failed: 0, inDoubt: 0, rescheduled: 0, hasTimedOut: false };
const ON_DEMAND = { worker: false } as const;

export const DUE_JOB_CASES: Case[] = cases([], {
  async 'runDueJobs runs every kind of due job, and stops querying once it returns'(scene) {
    const replica = await scene.open({ serverless: true });
    const { holdfast } = replica;
    const ran: string[] = [];
    const followUps = holdfast.defineJob('follow-up', () => ran.push('follow-up'), ON_DEMAND);
    const broken = holdfast.defineJob('broken', fail, {
      ...ON_DEMAND,
      retries: 0,
      onFailure: scene.writing('failed', replica),
    });
    const jobs = holdfast.defineJob(
      JOB,
      (_, job) => {
        ran.push(job.id);
        if (job.id === 'doubt') return job.effect('charge', fail);
        if (job.id === 'c') return job.complete((tx) => followUps.enqueue(undefined, { tx }));
        return job.id === 'retried' && fail();
      },
      { ...ON_DEMAND, backoff: '1h' },
    );
    await broken.enqueue();
    await jobs.enqueueMany([
      ...keyed('abc'),
      ...jobsFor(['doubt', 'retried', ...range(20)]),
      { id: 'due', runAt: new Date(0) },
      { id: 'later', delay: '1h' },
    ]);
    assert.deepEqual(await holdfast.runDueJobs(), {
      ...NOTHING,
      ...{ completed: 25, failed: 1, inDoubt: 1, rescheduled: 1 },
    });
    assert.deepEqual(
      ran.filter((id) => id.length === 1),
      ['a', 'b', 'c'],
    );
    await scene.expectRows('failed');
    assert.deepEqual(await holdfast.runDueJobs(), NOTHING);
    await scene.holdfast.defineJob(JOB).enqueue(undefined, { id: 'afterward' });
    const sent: string[] = [];
    replica.intercept = (text, send) => send().finally(() => sent.push(text));
    await sleep(1_500);
    assert.deepEqual([sent, replica.foregroundTimers.size], [[], 0]);
  },

  async 'overlapping runDueJobs calls and a worker run each job once without exceeding concurrency'(
    scene,
  ) {
    const ids = range(40);
    await scene.holdfast.defineJob(JOB).enqueueMany(jobsFor(ids));
    const ran: string[] = [];
    const define = async (worker: boolean) => {
      const { holdfast } = await scene.open();
      let running = 0;
      const handler = async (_: unknown, { id }: { id: string }) => {
        ran.push(++running > 2 ? 'too many' : id);
        await sleep(10);
        running--;
      };
      holdfast.defineJob(JOB, handler, { worker, concurrency: 2 });
      return holdfast;
    };
    const [first, second] = [await define(false), await define(false), await define(true)];
    await Promise.all([first, first, second].map((holdfast) => holdfast.runDueJobs()));
    for (const id of ids) await scene.untilJob(id, 'completed');
    assert.deepEqual(ran.sort(), ids);
  },

  async 'when runDueJobs times out, a job that saved a checkpoint resumes in the next call'({
    holdfast,
  }) {
    const signals: AbortSignal[] = [];
    const jobs = holdfast.defineJob(
      JOB,
      async (_, job) => {
        signals.push(job.signal);
        if (job.checkpoint === 0) await job.saveCheckpoint(1).then(hang);
      },
      { ...ON_DEMAND, initialCheckpoint: 0, retries: 0 },
    );
    await jobs.enqueue(undefined, { id: 'a' });
    const timedOut = { ...NOTHING, rescheduled: 1, hasTimedOut: true };
    assert.deepEqual(await holdfast.runDueJobs({ timeout: '8s' }), timedOut);
    assert.equal(signals[0]!.reason.code, 'closed');
    assert.deepEqual(await holdfast.runDueJobs(), { ...NOTHING, completed: 1 });
  },

  async "a job that can't finish within one runDueJobs call uses up a retry"({
    holdfast,
    own,
    untilJob,
    changeRow,
  }) {
    const started = new Stop();
    // Saving the same checkpoint again isn't progress.
    const jobs = holdfast.defineJob(JOB, (_, job) => job.saveCheckpoint(null).then(started.wait), {
      ...ON_DEMAND,
      retries: 0,
      initialCheckpoint: null,
    });
    await jobs.enqueue(undefined, { id: 'a' });
    await changeRow('a', { checkpoint: 'null' });
    // The job has to start in the first fifth of the call, even on a busy machine.
    const result = holdfast.runDueJobs({ timeout: '15s' });
    await started.reached;
    assert.deepEqual(await result, { ...NOTHING, failed: 1, hasTimedOut: true });
    assert.match(
      (await untilJob('a', 'failed')).error!,
      /didn't finish within one runDueJobs call/,
    );
    assert.equal(own.foregroundTimers.size, 0);
  },

  async "a runDueJobs timeout doesn't stop a job that another call or a worker is running"(scene) {
    for (const worker of [false, true]) {
      const { holdfast } = await scene.open();
      const running = new Stop();
      const jobs = holdfast.defineJob(`${JOB} ${worker}`, running.wait, { worker });
      await jobs.enqueue(undefined, { id: 'a' });
      const patient = worker || holdfast.runDueJobs();
      await running.reached;
      assert((await holdfast.runDueJobs({ timeout: '3s' })).hasTimedOut);
      running.release();
      await patient;
      await until('the job', async () => (await jobs.get('a'))!.state === 'completed');
      assert.equal((await jobs.get('a'))!.attempts, 1);
    }
  },

  async 'runDueJobs takes over a job from a serverless function that was frozen'(scene) {
    const frozen = await scene.open({ serverless: true });
    const started = new Stop();
    await frozen.holdfast.defineJob(JOB, started.wait, ON_DEMAND).enqueue(undefined, { id: 'a' });
    const warm = await scene.open({ serverless: true });
    warm.holdfast.defineJob(JOB, () => {}, ON_DEMAND);
    const interrupted = frozen.holdfast.runDueJobs();
    await started.reached;
    assert.deepEqual(await warm.holdfast.runDueJobs(), NOTHING);
    await scene.loseWorker(frozen, 'a');
    // Serverless platforms freeze a function between invocations, and that gap must not be mistaken
    // for an outage.
    warm.skipAhead(8_000);
    await until('the takeover', async () => (await warm.holdfast.runDueJobs()).completed === 1);
    frozen.thaw();
    started.release();
    assert.equal((await interrupted).completed, 0);
  },

  async 'a scheduled run only happens once when two serverless functions call runDueJobs'(scene) {
    const define = async () => {
      const replica = await scene.open({ serverless: true });
      const callback = scene.writing('ran', replica);
      assert.throws(() => replica.holdfast.schedule(JOB, '0 0 1 1 *', callback), {
        code: 'unsupported',
        message: /runDueJobs/,
      });
      replica.holdfast.schedule(JOB, '0 0 1 1 *', callback, ON_DEMAND);
      return replica;
    };
    const first = await define();
    assert.deepEqual(await first.holdfast.runDueJobs(), NOTHING);
    const { tables } = first;
    const newYearMs = Date.UTC(new Date().getUTCFullYear(), 0);
    const set = { next_at: newYearMs, decided_at: newYearMs - 1_000 };
    await tables.run([update('schedules', { where: { key: tables.keyOf(JOB) }, set })], {});
    const calls = [first, await define()].map(({ holdfast }) => holdfast.runDueJobs());
    const counts = (await Promise.all(calls)).map(({ completed }) => completed);
    assert.deepEqual(counts.sort(), [0, 1]);
    await scene.expectRows('ran');
  },

  async 'a scheduled run starts while runDueJobs is waiting for a long job'({ holdfast }) {
    const [running, ran] = [new Stop(), new Stop()];
    await holdfast.defineJob(JOB, running.wait, ON_DEMAND).enqueue();
    const result = holdfast.runDueJobs();
    await running.reached;
    const schedule = holdfast.defineJob('every second', ran.wait, {
      cron: '* * * * * *',
      ...ON_DEMAND,
    });
    await Promise.race([ran.reached, result.then(fail)]);
    await schedule.stop({ drain: 0 });
    running.release();
    await result;
  },

  async 'runDueJobs waits for a running job whose type is being stopped'({ holdfast }) {
    const running = new Stop();
    const jobs = holdfast.defineJob(JOB, running.wait, ON_DEMAND);
    await jobs.enqueue();
    const result = holdfast.runDueJobs();
    await running.reached;
    const stopped = jobs.stop({ drain: '30s' });
    // This is long enough for the call to check for work twice.
    setTimeout(running.release, 3_000);
    assert.deepEqual(await result, { ...NOTHING, completed: 1 });
    await stopped;
  },

  async "runDueJobs doesn't spin while enqueueAndWait is storing a job"({ holdfast, own }) {
    const jobs = holdfast.defineJob(JOB, () => {}, ON_DEMAND);
    // Run a job first to get a lease, because a process without one can't insert a job as already
    // running.
    await jobs.enqueueAndWait();
    const inserting = new Stop();
    let polls = 0;
    own.intercept = async (text, send) => {
      if (/"kind":"insert".*"state":"running"/.test(text)) await inserting.wait();
      if (text.includes('"kind":"union"')) polls++;
      return await send();
    };
    const waiting = jobs.enqueueAndWait();
    await inserting.reached;
    const result = holdfast.runDueJobs();
    await sleep(1_000);
    const pollsWhileInserting = polls;
    inserting.release();
    await Promise.all([result, waiting]);
    // During a shutdown, the loop wouldn't send any polls, so spinning would block the event loop
    // forever.
    assert(pollsWhileInserting < 10, `it polled ${pollsWhileInserting} times in a second`);
  },

  async 'a job is requeued if runDueJobs returns before the database confirms its claim'({
    holdfast,
    own,
    untilJob,
  }) {
    const response = new Stop();
    void own.once(TAKE, (send) => send().finally(response.wait));
    await holdfast
      .defineJob(JOB, fail, { ...ON_DEMAND, retries: 0 })
      .enqueue(undefined, { id: 'a' });
    const ended = holdfast.runDueJobs({ timeout: '5s' }).catch(() => {});
    await response.reached;
    await ended;
    response.release();
    assert.equal((await untilJob('a', 'waiting')).attempts, 0);
  },

  async 'runDueJobs waits out a brief outage, and throws if it lasts until the timeout'({
    holdfast,
    own,
  }) {
    await holdfast.defineJob(JOB, () => {}, ON_DEMAND).enqueue();
    for (const statements of [/./, /"increment":"attempts"/, /"table":"workers"/]) {
      const endOutage = own.failRequests(statements);
      own.skipAhead(10_000);
      await assert.rejects(holdfast.runDueJobs({ timeout: '1s' }), { code: 'unavailable' });
      endOutage();
    }
    setTimeout(own.failRequests(), 500);
    assert.equal((await holdfast.runDueJobs()).completed, 1);
  },

  async 'runDueJobs rejects invalid options'({ holdfast }) {
    for (const options of [{ timeout: 0 }, { timeout: 'soon' }, { limit: 1 }])
      await fails(holdfast.runDueJobs(options as never), 'invalid-argument');
  },
});
