/**
 * Checks that a job's row fences its attempts, so that only the current attempt can commit and each
 * checkpoint commits once.
 */
import assert from 'node:assert/strict';
import type { Job } from '../../../../packages/holdfast/src/index.ts';
import { fails, nothing } from '../../database/scene.ts';
import { type Case, COMMIT, cases, hang, JOB, range, Stop, until } from '../scene.ts';

export const FENCE_CASES: Case[] = [
  ...cases([], {
    async "a stale attempt can't commit, even if a database restore reuses its attempt number"({
      holdfast,
      open,
      writing,
      expectRows,
      changeRow,
    }) {
      const [frozen, stale, next] = [await open(), new Stop(), new Stop()];
      const rejection = Promise.withResolvers<unknown>();
      const handler = (_: undefined, job: Job<unknown, number>) =>
        stale
          .wait()
          .then(() => job.saveCheckpoint(1, writing('stale', frozen)))
          .then(rejection.resolve, rejection.reject)
          .then(hang);
      // If a slot were free, an in-flight poll could claim the restored job and use up the attempt
      // number.
      await frozen.holdfast
        .defineJob(JOB, handler, { concurrency: 1, initialCheckpoint: 0 })
        .enqueue(undefined, { id: 'a' });
      await stale.reached;
      frozen.freeze();
      await changeRow('a', { state: 'waiting', attempts: 0, attempt_id: null });
      const run = holdfast
        .defineJob(
          JOB,
          (_, job) => next.wait().then(() => job.saveCheckpoint(1, writing('next'))),
          { initialCheckpoint: 0 },
        )
        .enqueueAndWait(undefined, { id: 'a' });
      await next.reached;
      stale.release();
      await fails(rejection.promise, 'attempt-ended', 'unknown');
      next.release();
      await run;
      await expectRows('next');
    },
    async 'a job redoes work whose checkpoint the database lost'({ holdfast, changeRow }) {
      const pages: string[] = [];
      const jobs = holdfast.defineJob(
        JOB,
        async (_, job) => {
          for (let page = job.checkpoint; page < 3; page++) {
            await job.saveCheckpoint(page + 1, () => pages.push(`${job.id}${page}`));
            const isLost = job.attempt === 1 && page === (job.id === 'middle' ? 1 : 2);
            if (isLost) await changeRow(job.id, { commits: page, checkpoint: String(page) });
          }
        },
        { retries: 0, initialCheckpoint: 0 },
      );
      await jobs.enqueueAndWait(undefined, { id: 'middle' });
      await jobs.enqueueAndWait(undefined, { id: 'last' });
      assert.equal(pages.join(' '), 'middle0 middle1 middle1 middle2 last0 last1 last2 last2');
    },
    async "saveCheckpoint still runs its callback if the job's commit count changed unexpectedly"({
      holdfast,
      changeRow,
      writing,
      expectRows,
    }) {
      const jobs = holdfast.defineJob(
        JOB,
        async (_, job) => {
          if (job.attempt === 1) await changeRow('a', { commits: 1 });
          await job.saveCheckpoint(1, writing('page'));
        },
        { initialCheckpoint: 0 },
      );
      await jobs.enqueueAndWait(undefined, { id: 'a' });
      await expectRows('page');
    },
    async 'complete finishes the job when its transaction commits, even if the handler never returns'({
      holdfast,
      writing,
      expectRows,
      untilJob,
    }) {
      await holdfast
        .defineJob(JOB, (_, job) => job.complete(writing('billed')).then(hang))
        .enqueue(undefined, { id: 'a' });
      assert.equal((await untilJob('a', 'completed')).result, 'billed');
      await expectRows('billed');
    },
    async 'a job fails if its handler returns without awaiting saveCheckpoint'({ holdfast }) {
      const jobs = holdfast.defineJob(JOB, (_, job) => void job.saveCheckpoint(1).catch(nothing), {
        initialCheckpoint: 0,
      });
      await assert.rejects(jobs.enqueueAndWait(undefined, { id: 'a' }), /still running/);
    },
    async "a cancelled job doesn't run its effect's store callback until the job is retried"({
      holdfast,
      writing,
      expectRows,
      untilEffect,
    }) {
      let calls = 0;
      const call = () => holdfast.jobs.cancel(JOB, 'a').then(() => ++calls);
      const jobs = holdfast.defineJob(JOB, (_, job) =>
        job.effect('charge', call, { payload: null, store: writing('shipped') }),
      );
      await fails(jobs.enqueueAndWait(undefined, { id: 'a' }), 'cancelled', 'unknown');
      assert.equal((await untilEffect('charge', 'responded')).needsIntervention, true);
      await expectRows();
      await holdfast.jobs.retry(JOB, 'a');
      assert.deepEqual([await jobs.enqueueAndWait(undefined, { id: 'a' }), calls], ['shipped', 1]);
    },
    async "a cancelled job doesn't start an external call or leave an effect in doubt"({
      holdfast,
    }) {
      let calls = 0;
      const jobs = holdfast.defineJob(JOB, (_, job) =>
        holdfast.jobs.cancel(JOB, 'a').then(() => job.effect('charge', () => ++calls)),
      );
      await fails(jobs.enqueueAndWait(undefined, { id: 'a' }), 'cancelled', 'unknown');
      assert.deepEqual([await holdfast.effect('charge', () => 'first'), calls], ['first', 0]);
    },
    async 'a job can run several effects concurrently'({ holdfast, writing }) {
      const jobs = holdfast.defineJob(JOB, (_, job) =>
        Promise.all(
          range(6).map((id) => job.effect(id, nothing, { payload: null, store: writing(id) })),
        ),
      );
      assert.deepEqual(
        [await jobs.enqueueAndWait(undefined, { id: 'a' }), (await jobs.get('a'))!.attempts],
        [range(6), 1],
      );
    },
    async 'a restart or a timeout frees the concurrency slot of a hung attempt'({
      holdfast,
      untilJob,
    }) {
      const signals: AbortSignal[] = [];
      const handler = (_: undefined, job: Job<unknown>) =>
        job.attempt === 1 && signals.push(job.signal) && hang();
      await holdfast
        .defineJob('limited', handler, { concurrency: 1, timeout: '200ms' })
        .enqueueAndWait(undefined, { id: 'a' });
      await holdfast
        .defineJob(JOB, handler, { concurrency: 1, stalledAfter: 0 })
        .enqueue(undefined, { id: 'a' });
      await until('the attempt', () => signals.length === 2);
      await holdfast.jobs.retry(JOB, 'a');
      assert.equal((await untilJob('a', 'running')).isStalled, true);
      await holdfast.jobs.restart(JOB, 'a');
      await untilJob('a', 'completed');
      assert.deepEqual(
        signals.map(({ reason }) => reason.code),
        ['deadline-exceeded', 'attempt-ended'],
      );
    },
  }),
  ...cases(['evicting an older holder'], {
    async "taking over a job rolls back the frozen worker's open transaction"({
      holdfast,
      open,
      writing,
      expectRows,
      loseWorker,
    }) {
      // The idle timeout is long so that the database doesn't abort the transaction by itself.
      const [frozen, stop] = [await open({ idleTimeout: '10m' }), new Stop()];
      await frozen.holdfast
        .defineJob(
          JOB,
          async (_, job) => {
            await job.saveCheckpoint(1, writing('first', frozen));
            await job.saveCheckpoint(2, (tx) =>
              Promise.resolve(writing('stale', frozen)(tx)).then(stop.wait),
            );
          },
          { initialCheckpoint: 0 },
        )
        .enqueue(undefined, { id: 'a' });
      await stop.reached;
      await loseWorker(frozen, 'a');
      await holdfast
        .defineJob(JOB, (_, job) => job.saveCheckpoint(2, writing(`after ${job.checkpoint}`)), {
          worker: false,
          initialCheckpoint: 0,
        })
        .enqueueAndWait(undefined, { id: 'a', waitTimeout: '40s' });
      await expectRows('first', 'after 1');
    },
    async 'cancelling a job rolls back its hung transaction, even though the worker is alive'({
      holdfast,
      open,
      writing,
      expectRows,
    }) {
      const [worker, stop] = [await open(), new Stop()];
      const callback = (tx: unknown) =>
        Promise.resolve(writing('hung', worker)(tx)).then(stop.wait);
      const run = fails(
        worker.holdfast
          .defineJob(JOB, (_, job) => job.saveCheckpoint(1, callback), { initialCheckpoint: 0 })
          .enqueueAndWait(undefined, { id: 'a' }),
        'cancelled',
        'unknown',
      );
      await stop.reached;
      await holdfast.jobs.cancel(JOB, 'a', { waitTimeout: '30s' });
      stop.release();
      await run;
      await expectRows();
    },
    async 'a signal aborts the wait for an unacknowledged commit'({ openBehindProxy }) {
      const { replica, proxy } = await openBehindProxy();
      const abort = new AbortController();
      const callback = (): void => {
        proxy.silence();
        setTimeout(() => abort.abort(), 500);
      };
      await fails(
        replica.holdfast.withIdempotencyKey('a', callback, { signal: abort.signal }),
        'cancelled',
        'unknown',
      ).finally(() => proxy.cut());
    },
    async 'a commit whose response is lost is neither repeated nor reported as failed'({
      openBehindProxy,
      writing,
      expectRows,
    }) {
      const { replica, proxy } = await openBehindProxy();
      const losing = (text: string) => async (tx: unknown) => {
        await writing(text, replica)(tx);
        proxy.loseResponses(COMMIT, 1);
        return text;
      };
      assert.equal(await replica.holdfast.withIdempotencyKey('a', losing('once')), 'once');
      const jobs = replica.holdfast.defineJob(
        JOB,
        async (_, job) => {
          await job.saveCheckpoint(1, losing('page'));
          await job.effect('a', nothing, { payload: null, store: losing('store') });
          return await job.complete(losing('end'));
        },
        { initialCheckpoint: 0 },
      );
      assert.deepEqual(
        [
          await jobs.enqueueAndWait(undefined, { id: 'a' }),
          (await jobs.get('a'))!.attempts,
          proxy.lostResponses,
        ],
        ['end', 1, 4],
      );
      await expectRows('once', 'page', 'store', 'end');
    },
    async 'withIdempotencyKey has an unknown outcome if it is aborted before confirming its commit'({
      openBehindProxy,
      writing,
      expectRows,
    }) {
      const { replica, proxy } = await openBehindProxy();
      const abort = new AbortController();
      void replica.once(/"kind":"select".*"table":"idempotency_keys"/, (send) => {
        abort.abort();
        return send();
      });
      const callback = async (tx: unknown) => {
        await writing('once', replica)(tx);
        // The MongoDB driver retries a commit once on its own, so two responses have to be lost.
        proxy.loseResponses(COMMIT, 2);
      };
      await fails(
        replica.holdfast.withIdempotencyKey('a', callback, { signal: abort.signal }),
        'cancelled',
        'unknown',
      );
      await expectRows('once');
    },
  }),
];
