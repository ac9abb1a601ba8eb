/**
 * Checks that `onFailure` runs once however a job fails, and that other operations on the job wait
 * for it.
 */
import assert from 'node:assert/strict';
import { setTimeout as sleep } from 'node:timers/promises';
import {
  type Failure,
  type Job,
  NonRetryableError,
} from '../../../../packages/holdfast/src/index.ts';
import { fails, nothing } from '../../database/scene.ts';
import { holdNext, isBlocked, KEY, keyed } from '../keys.ts';
import { outage } from '../replica.ts';
import {
  type Case,
  COMMIT,
  cases,
  fail,
  hang,
  INTENT,
  JOB,
  type Scene,
  Stop,
  until,
} from '../scene.ts';

const GIVE_UP = /"failure_handler":"pending"/;
const JOB_READ = /"kind":"select","table":"jobs"/;
const JOB_UPDATE = /"kind":"update","table":"jobs"/;
const WITHDRAWAL = /"state":"unused"/;

/** Returns an `onFailure` handler that adds a row, and the failures that it was called with. */
function recordFailures({ writing }: Scene) {
  const failures: (Failure & { readonly payload?: unknown })[] = [];
  const onFailure = (tx: unknown, failure: Failure) => {
    failures.push(failure);
    return writing(`failed ${failure.id}`)(tx);
  };
  return { failures, onFailure };
}

/** Leaves job "a" with a pending `onFailure` handler and no worker to run it. */
async function giveUpWithoutWorker({ holdfast, open }: Scene, options = {}): Promise<void> {
  const started = new Stop();
  const jobs = (await open()).holdfast.defineJob(JOB, started.wait, {
    atMostOnce: true,
    onFailure: fail,
  });
  await jobs.enqueue(undefined, { id: 'a', ...options });
  await started.reached;
  await jobs.stop();
  assert.equal((await holdfast.jobs.get(JOB, 'a'))!.failureHandler, 'pending');
}

export const FAILURE_HANDLER_CASES: Case[] = [
  ...cases([], {
    async 'onFailure commits once after the last retry, before the caller hears of the failure'(
      scene,
    ) {
      const { failures, onFailure } = recordFailures(scene);
      const error = new Error('bad line', { cause: new Error('disk') });
      const handler = (_: { report: number }) => Promise.reject(error);
      const jobs = scene.holdfast.defineJob(JOB, handler, { retries: 2, backoff: 0, onFailure });
      await assert.rejects(jobs.enqueueAndWait({ report: 7 }, { id: 'a' }), {
        code: 'job-failed',
        message: /bad line/,
        cause: error,
      });
      await scene.expectRows('failed a');
      assert.deepEqual(
        failures.map(({ signal: _, ...failure }) => failure),
        [
          {
            id: 'a',
            payload: { report: 7 },
            reason: 'error',
            error: 'Error: bad line',
            errorDetail: 'Error: bad line\ncaused by Error: disk',
            effectsInDoubt: [],
          },
        ],
      );
      const { state, failureHandler, attempts, history } = (await jobs.get('a'))!;
      assert.deepEqual([state, failureHandler, attempts], ['failed', 'completed', 3]);
      assert.equal(history.length, 3);
    },

    async 'onFailure runs after a timeout'(scene) {
      const { failures, onFailure } = recordFailures(scene);
      const jobs = scene.holdfast.defineJob(JOB, hang, { retries: 0, timeout: '50ms', onFailure });
      await jobs.enqueue(undefined, { id: 'a' });
      await scene.untilJob('a', 'failed');
      await scene.expectRows('failed a');
      assert.equal(failures[0]!.reason, 'timeout');
    },

    async 'onFailure runs on another worker after the last crash'(scene) {
      const { failures, onFailure } = recordFailures(scene);
      const lost = await scene.open();
      const started = new Stop();
      const jobs = lost.holdfast.defineJob(JOB, started.wait, { onFailure: fail });
      await jobs.enqueue(undefined, { id: 'a' });
      await started.reached;
      await scene.changeRow('a', { crashes: 4 });
      await scene.loseWorker(lost, 'a');
      scene.holdfast.defineJob(JOB, scene.writing('ran again'), { onFailure });
      await scene.untilJob('a', 'failed');
      await scene.expectRows('failed a');
      assert.equal(failures[0]!.reason, 'crash');
    },

    async 'each failure of a retried job gets its own onFailure'(scene) {
      const { onFailure } = recordFailures(scene);
      const jobs = scene.holdfast.defineJob(JOB, fail, { retries: 0, onFailure });
      await jobs.enqueue(undefined, { id: 'a' });
      await scene.untilJob('a', 'failed');
      await scene.holdfast.jobs.retry(JOB, 'a');
      assert.equal((await scene.untilJob('a', 'failed')).attempts, 2);
      await scene.expectRows('failed a', 'failed a');
    },

    async 'an onFailure that throws is rolled back and retried with the same error'(scene) {
      const { failures, onFailure } = recordFailures(scene);
      const flaky = (tx: unknown, failure: Failure) => {
        const written = onFailure(tx, failure);
        const check = () => assert(failures.length === 3, 'not yet');
        return written instanceof Promise ? written.then(check) : check();
      };
      const jobs = scene.holdfast.defineJob(JOB, fail, {
        retries: 0,
        backoff: 0,
        onFailure: flaky,
      });
      await jobs.enqueue(undefined, { id: 'a' });
      const job = await scene.untilJob('a', 'failed');
      await scene.expectRows('failed a');
      assert.deepEqual(
        failures.map(({ error }) => error),
        Array(3).fill('Error: bad line'),
      );
      assert.deepEqual([job.attempts, job.failureHandlerError], [1, undefined]);
    },

    async 'after ten failed attempts, onFailure is logged as failed and the ordering key is released'({
      holdfast,
      own,
      untilJob,
    }) {
      let calls = 0;
      const onFailure = () => {
        throw new Error(`broken ${++calls}`);
      };
      const jobs = holdfast.defineJob(JOB, (_, { id }) => (id === 'a' ? fail() : calls), {
        retries: 0,
        backoff: 0,
        onFailure,
      });
      await jobs.enqueueMany(keyed('ab'));
      assert.equal((await untilJob('b', 'completed')).result, 10);
      const { error, failureHandler, failureHandlerError } = await untilJob('a', 'failed');
      assert.deepEqual(
        [error, failureHandler, failureHandlerError],
        ['Error: bad line', 'failed', 'Error: broken 10'],
      );
      assert.match(own.errorLogs.at(-1)!, /onFailure .* won't run again.*broken 10/);
    },

    async 'an onFailure that throws NonRetryableError is not retried'({ holdfast, untilJob }) {
      let calls = 0;
      const onFailure = () => {
        throw new NonRetryableError(`broken ${++calls}\nsecond line`);
      };
      await holdfast
        .defineJob(JOB, fail, { retries: 0, onFailure })
        .enqueue(undefined, { id: 'a' });
      const job = await untilJob('a', 'failed');
      assert.deepEqual([job.failureHandler, calls], ['failed', 1]);
      assert.match(job.failureHandlerErrorDetail!, /broken 1\nsecond line/);
    },

    async "a job with a pending onFailure can't be retried, cancelled, pruned, or overtaken"(
      scene,
    ) {
      const { holdfast } = scene;
      await giveUpWithoutWorker(scene, KEY);
      const operator = await scene.open();
      for (const action of ['retry', 'restart', 'cancel'] as const) {
        // Each read of the job seems to take ten minutes, so the call gives up after its second one.
        let reads = 0;
        operator.intercept = async (text, send) => {
          const results = await send();
          if (JOB_READ.test(text)) {
            reads++;
            operator.skipAhead(600_000);
          }
          return results;
        };
        const options = { waitTimeout: '15m', force: action !== 'cancel' };
        await fails(operator.holdfast.jobs[action](JOB, 'a', options), 'conflict');
        assert.equal(reads, 2);
      }
      assert.equal(await holdfast.defineJob(JOB).cancel(KEY), 0);
      assert.equal(await holdfast.jobs.cancelFailed({ name: JOB }), 0);
      assert.equal(await scene.backdate('jobs', 'a'), false);
      await holdfast.defineJob(JOB).enqueue(undefined, { id: 'b', ...KEY });
      const cancelled = holdfast.jobs.cancel(JOB, 'a');
      const { onFailure } = recordFailures(scene);
      holdfast.defineJob(JOB, (_, job) => job.complete(scene.writing(job.id)), { onFailure });
      await cancelled;
      await scene.untilJob('b', 'completed');
      await scene.expectRows('failed a', 'b');
      assert.equal((await scene.untilJob('a', 'cancelled')).failureHandler, 'completed');
    },

    async 'a retry that waited for onFailure still runs the job'(scene) {
      await giveUpWithoutWorker(scene);
      const retried = scene.holdfast.jobs.retry(JOB, 'a', { force: true });
      const { onFailure } = recordFailures(scene);
      scene.holdfast.defineJob(JOB, (_, job) => job.complete(scene.writing('ran')), { onFailure });
      await retried;
      await scene.untilJob('a', 'completed');
      await scene.expectRows('failed a', 'ran');
    },

    async 'retrying an atMostOnce job needs force, even if a worker without atMostOnce ran its onFailure'(
      scene,
    ) {
      await giveUpWithoutWorker(scene);
      scene.holdfast.defineJob(JOB, fail, { onFailure: scene.writing('failed') });
      await scene.untilJob('a', 'failed');
      await fails(scene.holdfast.jobs.retry(JOB, 'a'), 'conflict');
    },

    async 'cancelling with force skips a pending onFailure'(scene) {
      await giveUpWithoutWorker(scene);
      await scene.holdfast.jobs.cancel(JOB, 'a', { force: true });
      assert.equal((await scene.untilJob('a', 'cancelled')).failureHandler, 'failed');
    },

    async "a worker that doesn't define onFailure leaves it for a slower worker that does"(scene) {
      const [newer, busy] = [await scene.open(), new Stop()];
      const onFailure = scene.writing('failed a', newer);
      const jobs = newer.holdfast.defineJob(JOB, busy.wait, { concurrency: 1, onFailure });
      await jobs.enqueue(undefined, { id: 'busy' });
      await busy.reached;
      let hasLeft = false;
      void scene.own
        .once(/"set":\{"state":"delayed"/, (send) => send())
        .then(() => {
          hasLeft = true;
        });
      scene.holdfast.defineJob(JOB, fail, { retries: 0, backoff: 0 });
      await jobs.enqueue(undefined, { id: 'a' });
      await until('the older worker to leave the job', () => hasLeft);
      newer.intercept = (_, send) => sleep(100).then(send);
      busy.release();
      assert.equal((await scene.untilJob('a', 'failed')).failureHandler, 'completed');
      await scene.expectRows('failed a');
    },

    async "a job still fails if onFailure was removed from every worker's code"(scene) {
      await giveUpWithoutWorker(scene);
      scene.holdfast.defineJob(JOB, scene.writing('ran again'), { backoff: 0 });
      const { failureHandlerError } = await scene.untilJob('a', 'failed');
      assert.match(failureHandlerError!, /No running worker defines onFailure/);
      await scene.expectRows();
    },

    async "onFailure doesn't run for a cancelled or in-doubt job"(scene) {
      const { holdfast, untilJob } = scene;
      const { failures, onFailure } = recordFailures(scene);
      const jobs = holdfast.defineJob(
        JOB,
        // The handler replaces the in-doubt error with its own.
        (_, job) => (job.id === 'doubt' ? job.effect('charge', fail).catch(fail) : hang()),
        { retries: 0, onFailure },
      );
      await jobs.enqueueMany([{ id: 'doubt' }, { id: 'cancelled' }]);
      await untilJob('cancelled', 'running');
      await holdfast.jobs.cancel(JOB, 'cancelled');
      await untilJob('doubt', 'in-doubt');
      await jobs.stop();
      assert.equal((await untilJob('cancelled', 'cancelled')).failureHandler, undefined);
      assert.deepEqual(failures, []);
    },

    async "onFailure isn't told about an effect that was aborted before its call started"(scene) {
      const { own } = scene;
      const { failures, onFailure } = recordFailures(scene);
      const [sending, aborted] = [new Stop(), new Stop()];
      let intent: string | undefined;
      let hasArrived = false;
      // The intent is still on its way when the job gives up, and its withdrawal is slow. The intent
      // arrives just before the withdrawal or the record of the failure, whichever is sent first.
      own.intercept = async (text, send) => {
        if (!intent && INTENT.test(text)) {
          intent = text;
          await Promise.all([sending.wait(), aborted.wait()]);
          throw outage();
        }
        if (WITHDRAWAL.test(text)) await sleep(1_000);
        if (!hasArrived && (WITHDRAWAL.test(text) || GIVE_UP.test(text))) {
          hasArrived = true;
          await own.tables.send(JSON.parse(intent!));
        }
        return await send();
      };
      const handler = async (_: undefined, job: Job<unknown>) => {
        job.signal.addEventListener('abort', aborted.release);
        job.effect('charge', fail).catch(nothing);
        await sending.reached;
        sending.release();
        fail();
      };
      const jobs = scene.holdfast.defineJob(JOB, handler, { retries: 0, onFailure });
      await jobs.enqueue(undefined, { id: 'a' });
      await scene.untilJob('a', 'failed');
      assert.deepEqual([hasArrived, failures[0]!.effectsInDoubt], [true, []]);
    },

    async "a paused worker can't start an effect while a takeover is failing its job"(scene) {
      const { failures, onFailure } = recordFailures(scene);
      const [paused, stop] = [await scene.open(), new Stop()];
      let calls = 0;
      let charging: Promise<unknown> | undefined;
      const handler = (_: undefined, job: Job<unknown>) => {
        charging = stop.wait().then(() => job.effect('charge', () => ++calls && fail()));
        return charging;
      };
      await paused.holdfast.defineJob(JOB, handler, { onFailure }).enqueue(undefined, { id: 'a' });
      await stop.reached;
      await scene.changeRow('a', { crashes: 4 });
      await scene.loseWorker(paused, 'a');
      // Let the effect run after the takeover has found no open calls, but before the job fails.
      paused.failRequests(JOB_UPDATE);
      const takeover = holdNext(scene.own, GIVE_UP);
      scene.holdfast.defineJob(JOB, fail, { onFailure });
      await takeover.reached;
      stop.release();
      await assert.rejects(charging!);
      assert.equal(calls, 0);
      await scene.untilEffect('charge', 'unused');
      await takeover.resume();
      await scene.untilJob('a', 'failed');
      assert.deepEqual([failures[0]!.reason, failures[0]!.effectsInDoubt], ['crash', []]);
    },

    async 'onFailure still runs if the worker that takes over the job stops halfway'(scene) {
      const { failures, onFailure } = recordFailures(scene);
      const [lost, interrupted, started] = [await scene.open(), await scene.open(), new Stop()];
      const jobs = lost.holdfast.defineJob(JOB, started.wait, { onFailure });
      await jobs.enqueue(undefined, { id: 'a' });
      await started.reached;
      await scene.changeRow('a', { crashes: 4 });
      await scene.loseWorker(lost, 'a');
      const takeover = holdNext(interrupted, GIVE_UP);
      interrupted.holdfast.defineJob(JOB, fail, { onFailure });
      await takeover.reached;
      scene.holdfast.defineJob(JOB, fail, { onFailure });
      await scene.untilJob('a', 'failed');
      await takeover.resume();
      await scene.expectRows('failed a');
      assert.equal(failures[0]!.reason, 'crash');
    },

    async "an atMostOnce job's onFailure is told which effects are in doubt"(scene) {
      const { failures, onFailure } = recordFailures(scene);
      let [runs, calls] = [0, 0];
      const jobs = scene.holdfast.defineJob(JOB, (_, job) => job.effect(`charge/${++runs}`, fail), {
        atMostOnce: true,
        backoff: 0,
        onFailure: (tx, failure) => (++calls === 1 ? fail() : onFailure(tx, failure)),
      });
      await jobs.enqueue(undefined, { id: 'a' });
      await scene.untilJob('a', 'failed');
      await scene.expectRows('failed a');
      assert.deepEqual([runs, failures[0]!.effectsInDoubt], [1, ['charge/1']]);
    },

    async "a scheduled run's onFailure runs, even if the schedule was paused in the meantime"(
      scene,
    ) {
      const { holdfast } = scene;
      const started = new Stop();
      const times: Date[] = [];
      const schedule = holdfast.defineJob(JOB, () => started.wait().then(fail), {
        cron: '0 0 1 1 *',
        retries: 0,
        onFailure(tx, { scheduledAt }) {
          times.push(scheduledAt);
          return scene.writing('failed')(tx);
        },
      });
      const ended = fails(schedule.triggerAndWait({ extra: true }), 'job-failed', 'unknown');
      await started.reached;
      await holdfast.schedules.pause(JOB);
      started.release();
      await ended;
      await scene.expectRows('failed');
      const [run] = (await holdfast.schedules.history(JOB)).items;
      assert.deepEqual(times, [new Date(run!.id)]);
    },
  }),

  ...cases(['evicting an older holder'], {
    async "a frozen worker's onFailure can't commit after another worker has run it"(scene) {
      const frozen = await scene.open();
      const written = new Stop();
      const jobs = frozen.holdfast.defineJob(JOB, (_, { id }) => id === 'a' && fail(), {
        atMostOnce: true,
        async onFailure(tx) {
          await scene.writing('frozen', frozen)(tx);
          await written.wait();
        },
      });
      await jobs.enqueueMany(keyed('ab'));
      await written.reached;
      assert(await isBlocked(scene.own, 'b'));
      await scene.loseWorker(frozen, 'a');
      scene.holdfast.defineJob(JOB, () => {}, {
        atMostOnce: true,
        onFailure: recordFailures(scene).onFailure,
      });
      await scene.untilJob('b', 'completed');
      frozen.thaw();
      written.release();
      await frozen.holdfast.close({ drain: '10s' });
      await scene.expectRows('failed a');
    },

    async "onFailure isn't repeated when its commit's response is lost"(scene) {
      const { replica, proxy } = await scene.openBehindProxy();
      let calls = 0;
      const jobs = replica.holdfast.defineJob(JOB, fail, {
        retries: 0,
        async onFailure(tx) {
          await scene.writing('failed', replica)(tx);
          if (++calls === 1) proxy.loseResponses(COMMIT, 2);
        },
      });
      await jobs.enqueue(undefined, { id: 'a' });
      await scene.untilJob('a', 'failed');
      await jobs.stop({ drain: '20s' });
      await scene.expectRows('failed');
      assert.equal(calls, 1);
    },
  }),
];
