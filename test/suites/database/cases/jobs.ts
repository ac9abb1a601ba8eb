/**
 * Tests what jobs and effects require from each database client. Their general behavior is covered
 * in `../../jobs/`.
 */
import assert from 'node:assert/strict';
import { type Case, cases, FAILURE, SOON, YEARLY } from '../scene.ts';

/**
 * Wraps a callback to discard its result, because some clients return values that can't be stored
 * as JSON.
 */
const quietly = (callback: (tx: unknown) => unknown) => (tx: unknown) => {
  const result = callback(tx);
  return Object(result).then ? Promise.resolve(result).then(() => {}) : undefined;
};

export const JOB_CASES: Case[] = [
  ...cases(['jobs'], {
    async 'a scheduled run enqueues a job that saves a checkpoint, runs an effect, and completes'({
      open,
      locks,
      a,
      b,
      selling,
      expectSales,
    }) {
      const holdfast = await open({ locks });
      const payload = { text: `😀 '"?$1:name\\` };
      const jobs = holdfast.defineJob(
        a,
        async (given: typeof payload, job) => {
          await job.saveCheckpoint(1, selling('page'));
          await job.effect(a, () => 1, { payload: null, store: quietly(selling('paid')) });
          return await job.complete(() => given);
        },
        { initialCheckpoint: 0 },
      );
      assert.deepEqual(
        await holdfast
          .schedule(b, YEARLY, (tx) => jobs.enqueue(payload, { id: 'one', tx }))
          .triggerAndWait({ extra: true }),
        { id: 'one', created: true },
      );
      assert.deepEqual(await jobs.enqueueAndWait(payload, { id: 'one', ...SOON }), payload);
      assert.equal((await jobs.get('one'))!.parent!.name, b);
      await expectSales('page', 'paid');
    },
    async "an enqueued job commits or rolls back with the application's transaction"({
      holdfast,
      client,
      a,
    }) {
      const jobs = holdfast.defineJob(a);
      const start = (id: string) =>
        client.transact(async (tx) => {
          assert.equal((await jobs.enqueue(undefined, { id, tx })).created, true);
          if (id === 'undone') throw FAILURE;
        });
      await assert.rejects(start('undone'), FAILURE);
      await start('kept');
      assert.deepEqual(
        [await jobs.get('undone'), (await jobs.get('kept'))?.state],
        [undefined, 'waiting'],
      );
    },
  }),
  ...cases(['jobs', 'async callbacks'], {
    async 'an effect inside withLock is retained even if the transaction rolls back'({
      holdfast,
      a,
    }) {
      const call = holdfast.withLock(a, () =>
        holdfast.effect(a, () => 1).then(() => Promise.reject(FAILURE)),
      );
      await assert.rejects(call, FAILURE);
      assert.equal(await holdfast.effect(a, () => 2), 1);
    },
    async 'saveCheckpoint is retried if its connection is lost before the commit'({
      open,
      locks,
      client,
      tracksChanges,
      a,
      sell,
      expectSales,
    }) {
      let runs = 0;
      const callback = async (tx: unknown) => {
        await sell(tx, `run ${++runs}`);
        if (runs === 1) await client.cut(tx, a);
      };
      const jobs = (await open({ locks })).defineJob(
        a,
        (_, job) => job.saveCheckpoint(1, callback).then(() => job.attempt),
        { retries: 0, initialCheckpoint: 0 },
      );
      assert.equal(await jobs.enqueueAndWait(undefined, { id: 'one' }), tracksChanges ? 2 : 1);
      await expectSales('run 2');
    },
  }),
];
