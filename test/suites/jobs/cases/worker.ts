/** Tests a worker's slots and lease, and how it counts errors, crashes, and outages. */
import assert from 'node:assert/strict';
import { setImmediate, setTimeout as sleep } from 'node:timers/promises';
import { vi } from 'vitest';
import { TTL_MS_DEFAULT } from '../../../../packages/holdfast/src/client/session/sessions.ts';
import type { Job } from '../../../../packages/holdfast/src/index.ts';
import { prepareJobs } from '../../../../packages/holdfast/src/jobs/enqueue.ts';
import type { ScheduleRow } from '../../../../packages/holdfast/src/jobs/store/schema.ts';
import { insert } from '../../../../packages/holdfast/src/jobs/store/statements.ts';
import { fails, nothing } from '../../database/scene.ts';
import { type Case, cases, fail, hang, JOB, jobsFor, range, Stop, TAKE, until } from '../scene.ts';

/**
 * A short TTL for the cases that have to wait for several TTLs. `prove jobs` covers the same
 * situations with the default.
 */
const SHORT = { ttl: 4_000 } as const;
/** With this TTL, the lease only ages when a case moves the clock. */
const LONG = { ttl: 600_000 } as const;
const RENEWAL = /"kind":"update","table":"workers"/;

export const WORKER_CASES: Case[] = [
  ...cases([], {
    async 'a database outage aborts running attempts without counting as a crash or a failure'({
      open,
      untilJob,
    }) {
      const [first, second] = [await open(), await open()];
      const signals: AbortSignal[] = [];
      const handler = (_: undefined, job: Job<unknown>) =>
        job.attempt === 1 && signals.push(job.signal) && hang();
      await first.holdfast.defineJob(JOB, handler, { retries: 0 }).enqueue(undefined, { id: 'a' });
      await until('the attempt', () => signals.length === 1);
      second.holdfast.defineJob(JOB, handler, { retries: 0 });
      const [healFirst, healSecond] = [first.failRequests(), second.failRequests()];
      await sleep(TTL_MS_DEFAULT * 1.25);
      assert.equal(signals[0]!.reason?.code, 'session-lost');
      // The second worker reconnects first, and finds that the first worker's lease has expired.
      healSecond();
      for (const _ of range(2)) await second.once(/"groupBy":\["worker"\]/, (send) => send());
      healFirst();
      assert.equal((await untilJob('a', 'completed')).crashes, 0);
    },
    async 'a job that keeps crashing its workers fails with its last error'({
      holdfast,
      open,
      loseWorker,
      untilJob,
    }) {
      await holdfast.defineJob(JOB).enqueueMany(jobsFor(['a', 'poison', 'z']));
      for (let crashes = 0; crashes < 5; crashes++) {
        const [replica, stop] = [await open({ poolSize: 2 }), new Stop()];
        let isDead = false;
        replica.holdfast.defineJob(
          JOB,
          async (_, job) => {
            if (job.id !== 'poison')
              return await (crashes < 2 ? hang() : sleep(300).then(() => isDead && hang()));
            if (job.attempt === 1) fail();
            isDead = true;
            return await stop.wait();
          },
          { backoff: 0 },
        );
        await stop.reached;
        await loseWorker(replica, 'poison');
      }
      holdfast.defineJob(JOB, nothing);
      const { error, crashes } = await untilJob('poison', 'failed');
      assert.deepEqual([error, crashes], ['Error: bad line', 5]);
      for (const id of ['a', 'z']) await untilJob(id, 'completed');
    },
    async 'a job that waits for another job finishes, even if both have already crashed twice'({
      own,
      open,
      changeRow,
    }) {
      const { holdfast } = await open(SHORT);
      const stop = new Stop();
      await holdfast.defineJob(JOB).enqueue(undefined, { id: 'parent' });
      await changeRow('parent', { state: 'suspect', crashes: 2 });
      const jobs = holdfast.defineJob(JOB, async (_, job): Promise<string> => {
        if (job.id === 'child') return 'completed';
        await stop.wait();
        return await jobs.enqueueAndWait(undefined, { id: 'child' });
      });
      await stop.reached;
      const [child] = prepareJobs(own.tables, { name: JOB, stored: {} }, [{ id: 'child' }]).rows;
      await own.tables.run([insert('jobs', [{ ...child!, state: 'suspect', crashes: 2 }])], {});
      stop.release();
      assert.equal(
        await jobs.enqueueAndWait(undefined, { id: 'parent', waitTimeout: '40s' }),
        'completed',
      );
    },
    async 'a job is run again after its worker crashes, unless it has atMostOnce'({
      holdfast,
      open,
      loseWorker,
      untilJob,
    }) {
      for (const [id, options] of Object.entries({
        plain: { retries: 0 },
        once: { atMostOnce: true },
      })) {
        const [replica, stop] = [await open(), new Stop()];
        replica.holdfast
          .defineJob(JOB, stop.wait, { ...options, concurrency: 1, worker: false })
          .enqueueAndWait(undefined, { id })
          .catch(nothing);
        await stop.reached;
        await loseWorker(replica, id);
      }
      holdfast.defineJob(JOB, nothing, { retries: 0 });
      await untilJob('plain', 'completed');
      await untilJob('once', 'failed');
      assert.deepEqual(await holdfast.jobs.retryFailed({ name: JOB, includeOrdered: true }), {
        retried: 0,
        skipped: { orderingKey: 0, atMostOnce: 1, uniqueKey: 0 },
      });
      await fails(holdfast.jobs.retry(JOB, 'once'), 'conflict');
      await holdfast.jobs.retry(JOB, 'once', { force: true });
      await untilJob('once', 'completed');
    },
    async "a new checkpoint resets a job's retry count"({ holdfast, own }) {
      const jobs = holdfast.defineJob(
        JOB,
        (_, job) => job.saveCheckpoint(Math.min(job.attempt, 3)).then(fail),
        { retries: 1, backoff: '10ms', initialCheckpoint: 0 },
      );
      await fails(jobs.enqueueAndWait(undefined, { id: 'a' }), 'job-failed', 'unknown');
      const logged = own.errorLogs
        .filter((text) => text.includes('bad line'))
        .map((text) => text.split(' ')[1]);
      assert.deepEqual(logged, ['1', '2', '3', '4']);
    },
    async "a worker runs the jobs that it claimed even if the claim's response was lost"({
      holdfast,
      own,
      untilJob,
    }) {
      await holdfast.defineJob(JOB).enqueue(undefined, { id: 'a' });
      const lost = own.loseResponse(TAKE);
      holdfast.defineJob(JOB, nothing, { atMostOnce: true });
      await Promise.all([lost, untilJob('a', 'completed')]);
    },
    async "a claim that only reaches the database after its timeout doesn't count as an attempt"({
      holdfast,
      own,
      untilJob,
    }) {
      await holdfast.defineJob(JOB).enqueue(undefined, { id: 'a' });
      const arrived = own.delayRequest(TAKE);
      holdfast.defineJob(JOB, nothing, { atMostOnce: true });
      await arrived;
      assert.equal((await untilJob('a', 'completed')).attempts, 1);
    },
    async "an `atMostOnce` job doesn't run again if both its claim's response and its result are lost"({
      holdfast,
      own,
      changeRow,
      untilJob,
    }) {
      await holdfast.defineJob(JOB).enqueue(undefined, { id: 'a' });
      const lost = own.loseResponse(TAKE);
      holdfast.defineJob(JOB, nothing, { atMostOnce: true });
      await Promise.all([lost, untilJob('a', 'completed')]);
      await changeRow('a', { state: 'running' });
      assert.equal((await untilJob('a', 'failed')).attempts, 1);
    },
    async "a worker requeues a job that's marked as running on it but has no attempt in progress"({
      holdfast,
      changeRow,
      untilJob,
    }) {
      await holdfast.defineJob(JOB, nothing).enqueueAndWait(undefined, { id: 'a' });
      await changeRow('a', { state: 'running' });
      assert.equal((await untilJob('a', 'completed')).attempts, 2);
    },
    async 'three workers run each job once without exceeding their concurrency'({
      holdfast,
      open,
    }) {
      const ran: string[] = [];
      let most = 0;
      await holdfast.defineJob(JOB).enqueueMany(jobsFor(range(90)));
      for (const { holdfast } of [await open(), await open(), await open()]) {
        let running = 0;
        holdfast.defineJob(
          JOB,
          async (_, job) => {
            most = Math.max(most, ++running);
            await until('a worker without a free slot', () => most >= 3);
            await sleep(20);
            ran.push(job.id);
            running--;
          },
          { concurrency: 3 },
        );
      }
      await until('all jobs', () => ran.length >= 90);
      assert.deepEqual([ran.sort(), most], [range(90), 3]);
    },
    async "a replica with old code doesn't restore its cron pattern while a newer replica is running"({
      own,
      open,
    }) {
      const read = () => own.tables.read('schedules', own.tables.keyOf(JOB), {});
      const untilRedefined = (before: ScheduleRow | undefined) =>
        until('another definer', async () => {
          const row = await read();
          return row !== undefined && row.defined_by !== before?.defined_by && row;
        });
      let [row, newest] = [await read(), own];
      for (const cron of ['0 0 1 1 *', '0 0 2 1 *', '0 0 2 1 *']) {
        newest = await open();
        newest.holdfast.schedule(JOB, cron, nothing);
        row = await untilRedefined(row);
      }
      await newest.holdfast.close();
      assert.equal((await untilRedefined(row)).cron, '0 0 2 1 *');
    },
    async "a long backlog of one job type doesn't block other job types"({
      holdfast,
      open,
      untilJob,
    }) {
      await holdfast.defineJob('a backlog').enqueueMany(jobsFor(range(200)));
      await holdfast.defineJob(JOB).enqueue(undefined, { id: 'a' });
      const worker = await open();
      worker.holdfast.defineJob('a backlog', hang);
      worker.holdfast.defineJob(JOB, nothing);
      await untilJob('a', 'completed');
    },
    async "processes with skewed clocks use the database's clock instead"({
      holdfast,
      open,
      untilJob,
    }) {
      const [ahead, behind] = [
        await open({ skewMs: 3_600_000 }),
        await open({ skewMs: -3_600_000 }),
      ];
      await ahead.holdfast.defineJob(JOB).enqueue(undefined, { id: 'a' });
      behind.holdfast.defineJob(JOB, (_, job) =>
        job.effect('a', async () => (await holdfast.effects.get('a'))!.state),
      );
      assert.equal((await untilJob('a', 'completed')).result, 'calling');
    },
    async 'after the event loop was blocked, saveCheckpoint lets other handlers run before it opens a transaction'({
      holdfast,
      own,
      untilJob,
    }) {
      const [first, second] = [new Stop(), new Stop()];
      const jobs = holdfast.defineJob(
        JOB,
        (_, job) =>
          job.id === 'a'
            ? first.wait().then(() => job.saveCheckpoint(1))
            : second.wait().then(() => ({ transactions: commit.mock.calls.length })),
        { initialCheckpoint: 0 },
      );
      await jobs.enqueueMany(jobsFor(['a', 'b']));
      await Promise.all([first.reached, second.reached]);
      const commit = vi.spyOn(own.tables.host, 'commit');
      // To the worker, this looks like a step that blocked the event loop.
      own.freeze();
      await sleep(TTL_MS_DEFAULT / 8);
      own.thaw();
      first.release();
      await setImmediate().then(second.release);
      // If the second handler blocked too, an open transaction would sit idle until it was done.
      assert.deepEqual((await untilJob('b', 'completed')).result, { transactions: 0 });
      await untilJob('a', 'completed');
    },
    async "a slow saveCheckpoint renews the worker's lease before it returns"({ open }) {
      const replica = await open(LONG);
      let renewals = 0;
      replica.intercept = (text, send) =>
        RENEWAL.test(text) ? send().finally(() => renewals++) : send();
      const handler = async (_: undefined, job: Job<unknown, number>) => {
        await job.saveCheckpoint(1, () => replica.skipAhead(LONG.ttl / 2));
        return renewals;
      };
      const jobs = replica.holdfast.defineJob(JOB, handler, { initialCheckpoint: 0 });
      assert.notEqual(await jobs.enqueueAndWait(undefined), 0);
    },
    async "a handler's error doesn't use up a retry if the worker's lease has just expired"({
      open,
      untilJob,
    }) {
      const replica = await open(LONG);
      const stop = new Stop();
      let signal: AbortSignal | undefined;
      const handler = async (_: undefined, job: Job<unknown>) => {
        if (signal) return;
        signal = job.signal;
        await stop.wait();
        fail();
      };
      await replica.holdfast
        .defineJob(JOB, handler, { retries: 0 })
        .enqueue(undefined, { id: 'a' });
      await stop.reached;
      const endOutage = replica.failRequests();
      // The worker checks its lease 20 times per TTL, and the lease is valid for 18 of those
      // periods.
      const periodMs = LONG.ttl / 20;
      for (let period = 0; period < 17; period++) replica.advance(periodMs);
      await setImmediate();
      replica.skipAhead(periodMs);
      assert.equal(signal!.aborted, false);
      stop.release();
      await setImmediate();
      assert.equal(signal!.reason.code, 'session-lost');
      endOutage();
      await untilJob('a', 'completed');
    },
    async "an idle process that isn't a worker doesn't send any queries"({ holdfast, own }) {
      await holdfast
        .defineJob(JOB, nothing, { worker: false })
        .enqueueAndWait(undefined, { id: 'a' });
      const sent: string[] = [];
      own.intercept = (text, send) => {
        sent.push(text);
        return send();
      };
      await sleep(4_000);
      // Ignore the pruning queries, which `enqueueAndWait` may have triggered.
      assert.deepEqual(
        sent.filter((text) => !text.includes('"expires_at":{"atMost"')),
        [],
      );
    },
    async "a process that isn't a worker stops waking up once it has its result"({
      holdfast,
      own,
    }) {
      await holdfast
        .defineJob(JOB, nothing, { worker: false })
        .enqueueAndWait(undefined, { id: 'a' });
      const wakeAt = vi.spyOn(own, 'wakeAt');
      await until('two poll intervals without a new timer', async () => {
        wakeAt.mockClear();
        await sleep(2_000);
        return wakeAt.mock.calls.length === 0;
      });
    },
  }),
  ...cases(['async callbacks'], {
    async "an atMostOnce job doesn't retry saveCheckpoint if its connection is lost before the commit"({
      holdfast,
      own,
      namespace,
    }) {
      let runs = 0;
      const callback = async (tx: unknown) => ++runs === 1 && (await own.client.cut(tx, namespace));
      const jobs = holdfast.defineJob(JOB, (_, job) => job.saveCheckpoint(1, callback), {
        atMostOnce: true,
        initialCheckpoint: 0,
      });
      await fails(jobs.enqueueAndWait(undefined, { id: 'a' }), 'job-failed', 'unknown');
      assert.equal(runs, 1);
    },
    async "a worker keeps its jobs while the application's transactions fill the pool"({ open }) {
      const { holdfast, client } = await open({ ...SHORT, poolSize: 2 });
      const occupy = () => client.transact(() => sleep(SHORT.ttl * 1.5));
      const jobs = holdfast.defineJob(
        JOB,
        (_, job) => job.attempt === 1 && Promise.all([occupy(), occupy()]).then(() => 'kept'),
      );
      assert.equal(await jobs.enqueueAndWait(undefined, { id: 'a' }), 'kept');
    },
  }),
];
