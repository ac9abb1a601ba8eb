/** Checks that at most one unfinished job has each `uniqueKey`. */
import assert from 'node:assert/strict';
import { setTimeout as sleep } from 'node:timers/promises';
import { HoldfastError } from '../../../../packages/holdfast/src/index.ts';
import { fails } from '../../database/scene.ts';
import { KEY } from '../keys.ts';
import { type Case, cases, fail, JOB, range, type Scene, Stop } from '../scene.ts';

const UNIQUE = { uniqueKey: 'report/7' } as const;

/** Leaves a failed job for each ID, all with the same unique key, and no worker. */
async function failInTurn({ holdfast, untilJob }: Scene, ids: string, options = {}): Promise<void> {
  const jobs = holdfast.defineJob(JOB, fail, { retries: 0 });
  for (const id of ids) {
    assert((await jobs.enqueue(undefined, { id, ...UNIQUE, ...options })).created);
    await untilJob(id, 'failed');
  }
  await jobs.stop();
}

export const UNIQUE_KEY_CASES: Case[] = [
  ...cases([], {
    async 'enqueuing a duplicate unique key returns the unfinished job, even if the payload differs'({
      holdfast,
      untilJob,
    }) {
      const running = new Stop();
      const jobs = holdfast.defineJob(JOB, (payload: number) => running.wait().then(() => payload));
      const { id } = await jobs.enqueue(1, UNIQUE);
      await running.reached;
      assert.deepEqual(await jobs.enqueue(2, UNIQUE), { id, created: false });
      assert((await holdfast.defineJob('other').enqueue(undefined, UNIQUE)).created);
      running.release();
      assert.equal((await untilJob(id, 'completed')).uniqueKey, UNIQUE.uniqueKey);
      assert.equal(await jobs.enqueueAndWait(3, UNIQUE), 3);
    },

    async 'enqueueAndWait waits for the existing job that has the same unique key'({ holdfast }) {
      const jobs = holdfast.defineJob(JOB, (payload: number) => payload, { worker: false });
      await jobs.enqueue(1, UNIQUE);
      assert.equal(await jobs.enqueueAndWait(2, UNIQUE), 1);
    },

    async "a job frees its unique key however it finishes, but keeps the key while it's in doubt"(
      scene,
    ) {
      const { holdfast, untilJob } = scene;
      const jobs = holdfast.defineJob(
        JOB,
        (_, job) =>
          job.id === 'doubt' ? job.effect('charge', fail).catch(fail) : job.complete(() => {}),
        { retries: 0, coalesce: true },
      );
      const isFree = async (id: string, options = {}) =>
        (await jobs.enqueue(undefined, { id, ...UNIQUE, ...options })).created;
      assert(await isFree('completed'));
      await untilJob('completed', 'completed');
      assert(await isFree('cancelled', { delay: '1h' }));
      await holdfast.jobs.cancel(JOB, 'cancelled');
      assert(await isFree('cancelled by key', { delay: '1h', ...KEY }));
      await jobs.cancel(KEY);
      await jobs.enqueueMany([
        { id: 'absorbs', ...KEY },
        { id: 'coalesced', ...KEY, ...UNIQUE },
      ]);
      await untilJob('coalesced', 'skipped');
      assert(await isFree('doubt'));
      await untilJob('doubt', 'in-doubt');
      assert(!(await isFree('blocked')));
    },

    async 'concurrent callers in two processes create one job for a unique key'({
      holdfast,
      open,
    }) {
      const handles = [holdfast, (await open()).holdfast].map((one) => one.defineJob<string>(JOB));
      const results = await Promise.all(
        range(60).map((payload, at) => handles[at % 2]!.enqueue(payload, UNIQUE)),
      );
      assert.equal(results.filter(({ created }) => created).length, 1);
      assert.equal(new Set(results.map(({ id }) => id)).size, 1);
    },

    async 'enqueueMany stores the first job for each unique key, and returns its ID for the duplicates'({
      holdfast,
    }) {
      const jobs = holdfast.defineJob(JOB);
      await jobs.enqueue(undefined, { id: 'old', uniqueKey: 'x' });
      const entries = [...'yxyzx'].map((uniqueKey, at) => ({ id: `${at}`, uniqueKey }));
      assert.deepEqual(await jobs.enqueueMany(entries), {
        ids: ['0', 'old', '0', '3', 'old'],
        created: 2,
      });
    },

    async 'an invalid unique key is rejected before anything is stored'({ holdfast }) {
      const jobs = holdfast.defineJob(JOB);
      for (const uniqueKey of ['', 'x'.repeat(513), 7 as never])
        await fails(jobs.enqueueMany([{ id: 'good' }, { uniqueKey }]), 'invalid-argument');
      assert.equal(await jobs.get('good'), undefined);
    },

    async "a duplicate doesn't abort the caller's transaction, and a rollback frees the key"({
      holdfast,
      own,
      writing,
      expectRows,
    }) {
      const jobs = holdfast.defineJob(JOB);
      const rolledBack = own.client.transact(async (tx) => {
        const { id } = await jobs.enqueue(undefined, { ...UNIQUE, tx });
        assert.deepEqual(await jobs.enqueue(undefined, { ...UNIQUE, tx }), { id, created: false });
        fail();
      });
      await assert.rejects(rolledBack, /bad line/);
      const { id, created } = await jobs.enqueue(undefined, UNIQUE);
      assert(created);
      await own.client.transact(async (tx) => {
        assert.deepEqual(await jobs.enqueue(undefined, { ...UNIQUE, tx }), { id, created: false });
        await writing('committed')(tx);
      });
      await expectRows('committed');
    },

    async 'a job can hand its unique key to a successor as it completes or fails'({
      holdfast,
      untilJob,
    }) {
      const enqueue = (tx: unknown, id: string): unknown =>
        jobs.enqueue(undefined, { id, ...UNIQUE, tx });
      const jobs = holdfast.defineJob(
        JOB,
        (_, job) =>
          job.id === 'a' ? job.complete((tx) => enqueue(tx, 'b')) : job.id === 'b' && fail(),
        { retries: 0, onFailure: (tx) => enqueue(tx, 'c') },
      );
      await jobs.enqueue(undefined, { id: 'a', ...UNIQUE });
      await untilJob('c', 'completed');
    },

    async 'retrying a job reclaims its unique key, or throws conflict if another job has the key'(
      scene,
    ) {
      const { holdfast } = scene;
      await failInTurn(scene, 'ab');
      await holdfast.jobs.retry(JOB, 'a');
      await assert.rejects(holdfast.jobs.retry(JOB, 'b'), { code: 'conflict', message: /"a"/ });
      assert.equal((await holdfast.defineJob(JOB).enqueue(undefined, UNIQUE)).id, 'a');
    },

    async 'retrying a job throws conflict if another job takes its unique key at the last moment'(
      scene,
    ) {
      await failInTurn(scene, 'a');
      const other = (await scene.open()).holdfast.defineJob(JOB);
      void scene.own.once(/"set":.*"unique_hash":"/, (send) =>
        other.enqueue(undefined, UNIQUE).then(send),
      );
      await fails(scene.holdfast.jobs.retry(JOB, 'a'), 'conflict');
      await scene.untilJob('a', 'failed');
    },

    async 'retryFailed retries the newest job for each unique key, and counts the others as skipped'(
      scene,
    ) {
      await failInTurn(scene, 'abc');
      const skipped = { orderingKey: 0, atMostOnce: 0, uniqueKey: 2 };
      assert.deepEqual(await scene.holdfast.jobs.retryFailed({ name: JOB }), {
        retried: 1,
        skipped,
      });
      await scene.untilJob('c', 'waiting');
      assert.deepEqual(await scene.holdfast.jobs.retryFailed({ name: JOB }), {
        retried: 0,
        skipped,
      });
    },

    async 'retryFailed reports an unknown outcome if it fails after retrying a job'(scene) {
      await failInTurn(scene, 'a');
      const abort = new AbortController();
      void scene.own.once(/"kind":"count".*"unique_key"/, (send) => {
        abort.abort();
        return send();
      });
      const retried = scene.holdfast.jobs.retryFailed({ name: JOB, signal: abort.signal });
      await fails(retried, 'cancelled', 'unknown');
      await scene.untilJob('a', 'waiting');
    },

    async 'retryFailed also respects unique keys when it includes ordered jobs'(scene) {
      await failInTurn(scene, 'ab', KEY);
      assert.deepEqual(await scene.holdfast.jobs.retryFailed({ name: JOB, includeOrdered: true }), {
        retried: 1,
        skipped: { orderingKey: 0, atMostOnce: 0, uniqueKey: 1 },
      });
      await scene.untilJob('a', 'waiting');
    },

    async 'enqueue recognizes its own unique job after a lost response'({ holdfast, own }) {
      const lost = own.loseResponse(/"insert"/);
      assert((await holdfast.defineJob(JOB).enqueue(undefined, UNIQUE)).created);
      await lost;
    },

    async "a delayed insert doesn't create a job after its caller was told of a duplicate"(scene) {
      const other = (await scene.open()).holdfast.defineJob(JOB);
      let sendLate = async (): Promise<unknown> => fail();
      void scene.own.once(/"insert"/, async (send) => {
        sendLate = send;
        await other.enqueue(undefined, { id: 'first', ...UNIQUE });
        throw new HoldfastError('unavailable', 'no response', { outcome: 'unknown' });
      });
      const jobs = scene.holdfast.defineJob(JOB);
      const options = { id: 'late', ...UNIQUE };
      assert.deepEqual(await jobs.enqueue(undefined, options), { id: 'first', created: false });
      await scene.holdfast.jobs.cancel(JOB, 'first');
      assert.deepEqual(await sendLate(), [0]);
      assert.deepEqual(await jobs.enqueue(undefined, options), { id: 'late', created: true });
    },
  }),

  ...cases(['conflicts between transactions'], {
    async "a duplicate in an open transaction doesn't keep the job from finishing"(scene) {
      const running = new Stop();
      const jobs = scene.holdfast.defineJob(JOB, running.wait);
      await jobs.enqueue(undefined, { id: 'a', ...UNIQUE });
      await running.reached;
      await scene.own.client.transact(async (tx) => {
        assert(!(await jobs.enqueue(undefined, { ...UNIQUE, tx })).created);
        running.release();
        await scene.untilJob('a', 'completed');
      });
    },

    async "two transactions that wait for a unique key both commit after the key's owner rolls back"(
      scene,
    ) {
      const { client } = scene.own;
      const jobs = scene.holdfast.defineJob(JOB);
      const enqueue = (tx: unknown) => jobs.enqueue(undefined, { ...UNIQUE, tx });
      const owner = new Stop();
      const rolledBack = assert.rejects(
        client.transact((tx) => enqueue(tx).then(owner.wait).then(fail)),
        /bad line/,
      );
      await owner.reached;
      const waiters = ['a', 'b'].map(() => client.transact(async (tx) => void (await enqueue(tx))));
      await sleep(1_000);
      owner.release();
      await Promise.all([rolledBack, ...waiters]);
      assert.equal((await scene.holdfast.jobs.list()).items.length, 1);
    },

    async "a duplicate unique key that's newer than a transaction's snapshot doesn't abort the transaction"(
      scene,
    ) {
      const { holdfast, own, server } = scene;
      const jobs = holdfast.defineJob(JOB);
      let runs = 0;
      await own.client.transact(async (tx) => {
        // MongoDB's driver would hide an abort by running this callback again.
        assert.equal(++runs, 1);
        // MySQL and MongoDB use a snapshot by default.
        if (server.url.startsWith('postgres'))
          await own.client.raw(tx, 'set transaction isolation level repeatable read');
        await own.client.countSales(tx, scene.namespace);
        const { id } = await jobs.enqueue(undefined, UNIQUE);
        assert.deepEqual(await jobs.enqueue(undefined, { ...UNIQUE, tx }), { id, created: false });
        await scene.writing('committed')(tx);
      });
      await scene.expectRows('committed');
    },
  }),
];
