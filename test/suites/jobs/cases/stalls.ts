/** Tests how stalled jobs are detected, and how effects affect their job's state. */
import assert from 'node:assert/strict';
import { setTimeout as sleep } from 'node:timers/promises';
import { fails, nothing, stayInside } from '../../database/scene.ts';
import { type Case, cases, fail, hang, JOB, jobsFor, range, Stop, until } from '../scene.ts';

const STALLED_AFTER_MS = 15 * 60_000;

export const STALL_CASES: Case[] = [
  ...cases([], {
    async 'a stalled job stays stalled across attempts, until it commits or is restarted'({
      holdfast,
      own,
      changeRow,
      untilJob,
    }) {
      const [second, third] = [new Stop(), new Stop()];
      const isStalled = async () => (await holdfast.jobs.get(JOB, 'a'))!.isStalled;
      const stall = () => changeRow('a', { stalls_at: own.tables.now() - 1 });
      const jobs = holdfast.defineJob(
        JOB,
        async (_, job) => {
          if (job.attempt === 1) await stall().then(fail);
          if (job.attempt === 2) await second.wait().then(() => job.saveCheckpoint(1).then(hang));
          await third.wait();
        },
        { initialCheckpoint: 0 },
      );
      await jobs.enqueue(undefined, { id: 'a' });
      await second.reached;
      assert.equal(await isStalled(), true);
      second.release();
      await until('the commit', async () => !(await isStalled()));
      await stall();
      await holdfast.jobs.restart(JOB, 'a');
      await third.reached;
      assert.equal(await isStalled(), false);
      third.release();
      await untilJob('a', 'completed');
    },
    async 'a job fails if its handler finishes or commits while an effect is still pending'({
      holdfast,
    }) {
      const calls: string[] = [];
      const jobs = holdfast.defineJob(
        JOB,
        async (_, job) => {
          void job.effect(job.id, () => calls.push(job.id)).catch(nothing);
          if (job.id === 'finishes') await job.complete(nothing);
          if (job.id === 'commits') await job.saveCheckpoint(1).then(hang);
        },
        { initialCheckpoint: 0 },
      );
      const ids = ['returns', 'finishes', 'commits'];
      for (const id of ids)
        await assert.rejects(jobs.enqueueAndWait(undefined, { id }), /still pending/);
      assert.deepEqual(calls, ids);
    },
    async "a waiting job is stalled during its backoff, but not while it's only waiting for a worker"({
      holdfast,
      own,
      changeRow,
    }) {
      await holdfast.defineJob(JOB).enqueueMany(jobsFor(['backing off', 'queued']));
      const nowMs = own.tables.now();
      await changeRow('backing off', { stalls_at: nowMs - 1, due_at: nowMs + 3_600_000 });
      await changeRow('queued', { stalls_at: nowMs - 1, due_at: nowMs - 1_000 });
      const list = async (stalled: boolean) =>
        (await holdfast.jobs.list({ stalled })).items.map(
          ({ id, isStalled }) => `${id} ${isStalled}`,
        );
      assert.deepEqual(await list(false), ['queued false', 'backing off true']);
      assert.deepEqual(await list(true), ['backing off true']);
      assert.equal((await holdfast.jobs.overview()).names[0]!.stalled, 1);
    },
    async "a shutdown requeues a job that was claimed but hasn't started, even with atMostOnce"({
      holdfast,
      open,
    }) {
      const old = await open();
      const closed = Promise.withResolvers<unknown>();
      let runs = 0;
      await holdfast.defineJob(JOB).enqueueMany(jobsFor(range(3)));
      old.holdfast.defineJob(JOB, () => ++runs && closed.resolve(old.holdfast.close()), {
        atMostOnce: true,
      });
      await closed.promise;
      const { items } = await holdfast.jobs.list({ state: 'waiting' });
      assert.deepEqual([runs, items.map(({ attempts }) => attempts)], [1, [0, 0]]);
    },
    async 'calling holdfast.effect instead of job.effect in a handler logs one warning'({
      holdfast,
      own,
      decide,
    }) {
      const jobs = holdfast.defineJob(JOB, () => holdfast.effect('charge', fail), { retries: 0 });
      await fails(jobs.enqueueAndWait(undefined, { id: 'in doubt' }), 'job-failed', 'unknown');
      await decide('charge', 'abandon');
      await fails(jobs.enqueueAndWait(undefined, { id: 'abandoned' }), 'job-failed', 'unknown');
      assert.equal(own.logs.filter((text) => text.includes('Use job.effect')).length, 1);
    },
  }),
  ...cases(['conflicts between transactions'], {
    async 'a job fails if transaction conflicts keep it from committing for a minute'({
      open,
      own,
      server,
      namespace,
      changeRow,
      untilJob,
    }) {
      // With `retryTransaction` off, each conflict fails the attempt, as it does with most ORMs.
      const { holdfast, client } = await open({ retryTransaction: false });
      // MySQL picks a deadlock victim by counting locks and changed rows, so the rival transaction
      // updates many more rows to be sure of winning.
      const [mine, ...theirs] = range(20).map((name) => namespace + name);
      await server.addCounters([mine!, ...theirs]);
      const rivals: Promise<unknown>[] = [];
      // Every database picks the job's transaction as the loser, because it's the first to wait
      // (PostgreSQL), has changed fewer rows (MySQL), or writes last (MongoDB).
      const loseConflict = async (tx: unknown): Promise<void> => {
        await client.raise(tx, mine!);
        const resume = await stayInside((stay) =>
          own.client.transact(async (other) => {
            for (const counter of theirs) await own.client.raise(other, counter);
            await stay();
            await own.client.raise(other, mine!);
          }),
        );
        rivals.push(sleep(300).then(resume).catch(nothing));
        await client.raise(tx, theirs[0]!);
      };
      const jobs = holdfast.defineJob(JOB, (_, job) => job.saveCheckpoint(1, loseConflict), {
        retries: 0,
        initialCheckpoint: 0,
      });
      await jobs.enqueue(undefined, { id: 'a' });
      await until('several conflicts', async () => (await jobs.get('a'))!.attempts > 3);
      await changeRow('a', { stalls_at: own.tables.now() + STALLED_AFTER_MS - 60_000 });
      assert.match((await untilJob('a', 'failed')).errorDetail!, /rolled back/);
      await Promise.all(rivals);
    },
  }),
];
