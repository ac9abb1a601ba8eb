/**
 * Ordering keys: jobs with the same key run one at a time and in order, and a key never gets stuck.
 */
import assert from 'node:assert/strict';
import type { Job } from '../../../../packages/holdfast/src/index.ts';
import { HoldfastError } from '../../../../packages/holdfast/src/index.ts';
import { FLAG } from '../../../../packages/holdfast/src/jobs/job-rows.ts';
import { select } from '../../../../packages/holdfast/src/jobs/store/statements.ts';
import { BATCH_ROWS } from '../../../../packages/holdfast/src/jobs/store/tables.ts';
import { fails, nothing, stayInside } from '../../database/scene.ts';
import {
  CLAIM,
  CLEAR,
  GRANT,
  HOUR_MS,
  holdNext,
  isBlocked,
  KEY,
  keyed,
  RELEASE,
  readRow,
  skewEstimate,
  untilDispatched,
} from '../keys.ts';
import { type Case, cases, fail, JOB, range, Stop, TAKE, until } from '../scene.ts';

const OTHER_KEY = { orderingKey: 'account/2' } as const;
const LATER = { ...KEY, delay: '1h' } as const;
const POLL = /"columns":\["name","state","check_at"\]/;
const CANCEL = /"set":\{"state":"cancelled"/;

/** Returns a handler that records the ID of each job it starts, and then calls `callback`. */
function recording(ran: string[], callback: (job: Job<unknown>) => unknown = nothing) {
  return (_: undefined, job: Job<unknown>) => {
    ran.push(job.id);
    return callback(job);
  };
}

const ORDER_CASES = cases([], {
  async 'jobs with the same ordering key run one at a time and in order, across workers'({
    holdfast,
    own,
    open,
  }) {
    const events: string[] = [];
    const workers = [await open(), await open()];
    // Jobs have to run in the order of the `enqueue` calls, whatever their IDs or the producer's
    // clock suggest.
    await holdfast.defineJob(JOB).enqueueMany(keyed('zy'));
    await skewEstimate(own, -HOUR_MS);
    await holdfast.defineJob(JOB).enqueueMany(keyed('ba'));
    for (const worker of workers)
      worker.holdfast.defineJob(
        JOB,
        async (_, job) => {
          events.push(`start ${job.id}`);
          await job.saveCheckpoint(1);
          events.push(`end ${job.id}`);
        },
        { initialCheckpoint: 0 },
      );
    await holdfast.defineJob(JOB).enqueueAndWait(undefined, { id: 'm', ...KEY });
    assert.deepEqual(
      events,
      [...'zybam'].flatMap((id) => [`start ${id}`, `end ${id}`]),
    );
  },
  async "an ordering key doesn't block other keys or other job types"({ holdfast, own }) {
    const stop = new Stop();
    const orderingKey = `${'語'.repeat(511)}a`;
    const jobs = holdfast.defineJob(JOB, (_, job) =>
      job.id === 'a' ? stop.wait() : job.orderingKey,
    );
    await jobs.enqueueMany(keyed('ab', { orderingKey }));
    await stop.reached;
    const similar = orderingKey.toUpperCase();
    assert.equal(
      await jobs.enqueueAndWait(undefined, { id: 'other key', orderingKey: similar }),
      similar,
    );
    assert.equal(await jobs.enqueueAndWait(undefined, { id: 'no key' }), undefined);
    await holdfast
      .defineJob('other type', nothing)
      .enqueueAndWait(undefined, { id: 'a', orderingKey });
    assert.ok(await isBlocked(own, 'b'));
    stop.release();
    assert.equal(await jobs.enqueueAndWait(undefined, { id: 'b' }), orderingKey);
  },
  async 'enqueueMany stores a long list in order, since its first jobs may run before the rest arrive'({
    holdfast,
    own,
  }) {
    await holdfast.jobs.get(JOB, 'any');
    const { insertRowsMax = BATCH_ROWS, insertsOneByOne } = own.tables.host.requireStore();
    const ids = range(insertRowsMax + 20).reverse();
    const batches: string[][] = [];
    own.intercept = (text, send) => {
      const [{ kind, rows }] = JSON.parse(text);
      if (kind === 'insert') batches.push(rows.map(({ id }: { id: string }) => id));
      return send();
    };
    await holdfast.defineJob(JOB).enqueueMany(keyed(ids));
    // A batch becomes visible all at once, except on MongoDB.
    const first = insertsOneByOne ? batches[0] : batches[0]!.sort().reverse();
    assert.deepEqual(first, ids.slice(0, insertRowsMax));
    const where = { state: 'queued', namespace: own.tables.namespace } as const;
    const read = select('jobs', { columns: ['id'], where, orderBy: ['ticket', 'position'] });
    assert.deepEqual(
      (await own.tables.run([read], {}))[0].map(({ id }) => id),
      ids,
    );
  },
  async "enqueueMany keeps its order if another job briefly takes the first job's unique key"({
    holdfast,
    open,
    untilJob,
  }) {
    const ran: string[] = [];
    const jobs = holdfast.defineJob(JOB, recording(ran));
    const producer = await open();
    // The rival blocks the first insert, and is gone by the time the producer looks for it.
    const blocked = producer.once(/"kind":"insert"/, async (send) => {
      await jobs.enqueue(undefined, { id: 'rival', uniqueKey: 'sync', delay: '1h' });
      const result = await send();
      await holdfast.jobs.cancel(JOB, 'rival');
      if (await jobs.get('b')) await untilJob('b', 'completed');
      return result;
    });
    await producer.holdfast
      .defineJob(JOB)
      .enqueueMany([...keyed('a', { ...KEY, uniqueKey: 'sync' }), ...keyed('b')]);
    await Promise.all([blocked, untilJob('a', 'completed'), untilJob('b', 'completed')]);
    assert.deepEqual(ran, [...'ab']);
  },
  async "jobs enqueued in a transaction keep their order, and run after another process's earlier jobs"({
    holdfast,
    own,
    changeRow,
  }) {
    const ran: string[] = [];
    await holdfast.defineJob(JOB).enqueue(undefined, { id: 'first', ...KEY });
    // Each process has its own position counter, so another process's job can have a much higher
    // position.
    await changeRow('first', { position: 2 ** 40 });
    await own.client.transact(async (tx) => {
      await holdfast.defineJob(JOB).enqueueMany(keyed('dbeca'), { tx });
      await holdfast.defineJob(JOB).enqueue(undefined, { id: 'last', tx, ...KEY });
    });
    await holdfast.defineJob(JOB, recording(ran)).enqueueAndWait(undefined, { id: 'last' });
    assert.deepEqual(ran, ['first', ...'dbeca', 'last']);
  },
  async "a delayed job doesn't block its ordering key until it's due"({ holdfast, changeRow }) {
    const ran: string[] = [];
    const jobs = holdfast.defineJob(
      JOB,
      recording(ran, (job) => job.id === 'b' && changeRow('a', { due_at: 0 })),
    );
    await jobs.enqueueMany([...keyed('a', LATER), ...keyed('bc')]);
    await jobs.enqueueAndWait(undefined, { id: 'c' });
    assert.deepEqual(ran, [...'bac']);
  },
  async 'jobs with equal delays run in order, even if the dispatcher queues the later one first'({
    holdfast,
    own,
    changeRow,
    untilJob,
  }) {
    const ran: string[] = [];
    const jobs = holdfast.defineJob(JOB, recording(ran));
    // In the second round, the worker's clock is behind, so it doesn't know that the first job is
    // due.
    for (const [ids, skewMs] of [
      ['ab', 0],
      ['cd', -HOUR_MS],
    ] as const) {
      const [first, second] = [...ids] as [string, string];
      await jobs.enqueueMany(keyed(ids, LATER));
      await skewEstimate(own, skewMs);
      const allowReleases = own.failRequests(RELEASE);
      const dueMs = own.tables.now() - 1_000;
      await changeRow(first, { due_at: dueMs });
      await changeRow(second, { due_at: dueMs, state: 'queued', ...FLAG });
      assert.ok(await isBlocked(own, second));
      allowReleases();
      await skewEstimate(own, 0);
      await untilJob(second, 'completed');
    }
    assert.deepEqual(ran, [...'abcd']);
  },
  async "a job that fails frees its ordering key without waiting for the worker's next poll"({
    holdfast,
    own,
    untilJob,
  }) {
    const stop = new Stop();
    const jobs = holdfast.defineJob(JOB, (_, job) => job.id === 'a' && stop.wait().then(fail), {
      retries: 0,
    });
    await jobs.enqueueMany(keyed('ab'));
    await stop.reached;
    await untilDispatched(own);
    const allowPolls = own.failRequests(POLL);
    await until('a failed poll', () => own.logs.some((line) => line.includes('was lost')));
    stop.release();
    await untilJob('b', 'completed');
    allowPolls();
  },
  async 'the dispatcher hands out ordering keys even when more than 100 are waiting'({
    holdfast,
    own,
  }) {
    const ids = range(110);
    await holdfast.defineJob(JOB).enqueueMany(ids.map((id) => ({ id, orderingKey: id })));
    own.failRequests(TAKE);
    holdfast.defineJob(JOB, nothing);
    await untilDispatched(own);
    const { items } = await holdfast.jobs.list({ limit: ids.length });
    assert.equal(items.filter(({ holdsKey }) => holdsKey).length, ids.length);
  },
});

const HOLDER_CASES = cases([], {
  async 'a job keeps its ordering key while it waits for a retry'({ holdfast, own, changeRow }) {
    const ran: string[] = [];
    const callback = recording(ran, (job) => job.id === 'a' && job.attempt === 1 && fail());
    const jobs = holdfast.defineJob(JOB, callback, { backoff: '1h' });
    await jobs.enqueueMany(keyed('ab'));
    await until('the failure', async () => (await jobs.get('a'))!.error !== undefined);
    await jobs.enqueue(undefined, { id: 'c', ...KEY });
    assert.ok(await isBlocked(own, 'b'));
    await changeRow('a', { due_at: 0 });
    await jobs.enqueueAndWait(undefined, { id: 'c' });
    assert.deepEqual(ran, [...'aabc']);
  },
  async 'a job keeps its ordering key when another worker takes it over'({
    holdfast,
    open,
    loseWorker,
    writing,
    expectRows,
    untilJob,
  }) {
    const [old, stop] = [await open(), new Stop()];
    let staleWrite: Promise<unknown> | undefined;
    const handler = (_: undefined, job: Job<unknown>) => {
      staleWrite ??= stop.wait().then(() => job.complete(writing('stale', old)));
      return staleWrite;
    };
    await old.holdfast.defineJob(JOB, handler, { concurrency: 1 }).enqueueMany(keyed('ab'));
    await stop.reached;
    await untilDispatched(old);
    await untilJob('a', 'running');
    await loseWorker(old, 'a');
    old.failRequests(CLAIM);
    holdfast.defineJob(JOB, (_, job) => job.complete(writing(job.id)));
    await untilJob('b', 'completed');
    stop.release();
    old.thaw();
    await assert.rejects(staleWrite!);
    await expectRows('a', 'b');
  },
  async 'an in-doubt job keeps its ordering key until its effect is resolved'({
    holdfast,
    own,
    decide,
    untilJob,
  }) {
    const ran: string[] = [];
    const callback = recording(ran, (job) => job.id === 'a' && job.effect('charge', fail));
    const jobs = holdfast.defineJob(JOB, callback, { retries: 0 });
    await jobs.enqueueMany(keyed('ab'));
    assert.equal((await untilJob('a', 'in-doubt')).holdsKey, true);
    assert.ok(await isBlocked(own, 'b'));
    assert.equal(await jobs.cancel(KEY), 1);
    await jobs.enqueue(undefined, { id: 'c', ...KEY });
    assert.ok(await isBlocked(own, 'c'));
    await decide('charge', { response: 'paid' });
    await untilJob('c', 'completed');
    assert.deepEqual(ran, [...'aac']);
  },
  async 'retried jobs wait for their ordering key, and then run in their original order'({
    holdfast,
    own,
    untilJob,
  }) {
    const ran: string[] = [];
    const stop = new Stop();
    const callback = (job: Job<unknown>) =>
      job.attempt === 1 ? job.id !== 'last' && fail() : job.id === 'holder' && stop.wait();
    const jobs = holdfast.defineJob(JOB, recording(ran, callback), { retries: 0 });
    await jobs.enqueueMany(keyed(['holder', ...'cba']));
    await untilJob('a', 'failed');
    await holdfast.jobs.retry(JOB, 'holder');
    await stop.reached;
    await jobs.enqueue(undefined, { id: 'last', ...KEY });
    await holdfast.jobs.retry(JOB, 'b');
    const { retried } = await holdfast.jobs.retryFailed({ name: JOB, includeOrdered: true });
    assert.equal(retried, 2);
    for (const id of 'cba') assert.ok(await isBlocked(own, id));
    stop.release();
    await jobs.enqueueAndWait(undefined, { id: 'last' });
    assert.deepEqual(ran, ['holder', ...'cba', 'holder', ...'cba', 'last']);
  },
  async 'a job whose abandoned effect is reopened only runs again if you retry it'({
    holdfast,
    own,
    decide,
    untilJob,
  }) {
    const ran: string[] = [];
    const stop = new Stop();
    const callback = (job: Job<unknown>) =>
      job.id === 'a' ? job.effect('charge', fail) : stop.wait();
    const jobs = holdfast.defineJob(JOB, recording(ran, callback), { retries: 0 });
    await jobs.enqueueMany(keyed('abc'));
    await untilJob('a', 'in-doubt');
    await decide('charge', 'abandon');
    await stop.reached;
    await decide('charge', 'reopen');
    await decide('charge', { response: 'paid' });
    assert.equal((await jobs.get('a'))!.state, 'cancelled');
    await holdfast.jobs.retry(JOB, 'a');
    assert.ok(await isBlocked(own, 'a'));
    stop.release();
    await jobs.enqueueAndWait(undefined, { id: 'c' });
    assert.deepEqual(ran, [...'aabac']);
  },
  async "a dispatcher's delayed write doesn't take the ordering key from a job that has since snoozed"({
    holdfast,
    own,
    changeRow,
    untilJob,
  }) {
    const ran: string[] = [];
    await holdfast.defineJob(JOB).enqueueMany([...keyed(['earlier']), ...keyed('a', LATER)]);
    await holdfast.jobs.cancel(JOB, 'earlier');
    await changeRow('a', { due_at: 0 });
    const release = holdNext(own, RELEASE);
    holdfast.defineJob(
      JOB,
      recording(ran, (job) => job.id === 'a' && job.attempt === 1 && job.snooze('1h')),
    );
    await release.reached;
    // Simulate another worker that moves the job out of the delayed state first.
    await changeRow('a', { state: 'queued', ...FLAG });
    await untilJob('a', 'delayed');
    await holdfast.jobs.retry(JOB, 'earlier');
    await changeRow('a', { due_at: 0 });
    await release.resume();
    await untilJob('earlier', 'completed');
    assert.deepEqual(ran, ['a', 'a', 'earlier']);
  },
  async "a dispatcher's delayed write can't give an ordering key to a second job"({
    holdfast,
    own,
    open,
    untilJob,
  }) {
    const [slow, stop] = [await open(), new Stop()];
    await holdfast.defineJob(JOB).enqueueMany(keyed('ab'));
    await holdfast.jobs.cancel(JOB, 'a');
    const grant = holdNext(slow, GRANT);
    slow.holdfast.defineJob(JOB, stop.wait);
    await grant.reached;
    await holdfast.jobs.retry(JOB, 'a');
    holdfast.defineJob(JOB, stop.wait);
    await untilJob('a', 'running');
    await grant.resume();
    assert.ok(await isBlocked(own, 'b'));
    stop.release();
    await untilJob('b', 'completed');
    assert.deepEqual(slow.logs, []);
  },
});

const PROGRESS_CASES = cases([], {
  async 'cancelling a job just before or after it gets its ordering key lets the next one run'({
    holdfast,
    own,
    untilJob,
  }) {
    await holdfast.defineJob(JOB).enqueueMany(keyed('abc'));
    const allowTakes = own.failRequests(TAKE);
    const grant = holdNext(own, GRANT);
    holdfast.defineJob(JOB, nothing);
    await grant.reached;
    await holdfast.jobs.cancel(JOB, 'a');
    await grant.resume();
    assert.ok(await isBlocked(own, 'c'));
    assert.equal((await holdfast.jobs.get(JOB, 'b'))!.holdsKey, true);
    await holdfast.jobs.cancel(JOB, 'b');
    allowTakes();
    await untilJob('c', 'completed');
  },
  async "cancelling a due job that's first in line for an ordering key lets the next job run"({
    holdfast,
    own,
    untilJob,
  }) {
    await holdfast
      .defineJob(JOB)
      .enqueueMany([...keyed('a', { ...KEY, runAt: new Date(0) }), ...keyed('b')]);
    own.failRequests(RELEASE);
    holdfast.defineJob(JOB, nothing);
    assert.ok(await isBlocked(own, 'b'));
    await holdfast.jobs.cancel(JOB, 'a');
    await untilJob('b', 'completed');
  },
  async "a job still gets its ordering key if it's retried while the dispatcher is checking that key"({
    holdfast,
    own,
    untilJob,
  }) {
    await holdfast.defineJob(JOB).enqueue(undefined, { id: 'a', ...KEY });
    await holdfast.jobs.cancel(JOB, 'a');
    const clear = holdNext(own, CLEAR);
    holdfast.defineJob(JOB, nothing);
    await clear.reached;
    await holdfast.jobs.retry(JOB, 'a');
    await clear.resume();
    await untilJob('a', 'completed');
  },
  async 'an ordering key is handed out even if the dispatcher loses the response to its claim'({
    holdfast,
    own,
    untilJob,
  }) {
    const claimIds: string[] = [];
    await holdfast.defineJob(JOB).enqueue(undefined, { id: 'a', ...KEY });
    own.intercept = async (text, send) => {
      const isFirstClaim =
        CLAIM.test(text) && claimIds.push(JSON.parse(text)[0].set.check_id) === 1;
      const results = await send();
      if (isFirstClaim) throw new HoldfastError('unavailable', 'the connection was lost');
      return results;
    };
    holdfast.defineJob(JOB, nothing);
    await untilJob('a', 'completed');
    assert.deepEqual(claimIds, [...new Set(claimIds)]);
  },
  async 'another worker hands out an ordering key if the dispatcher that claimed it freezes'({
    holdfast,
    open,
    untilJob,
  }) {
    const frozen = await open();
    const grant = holdNext(frozen, GRANT);
    await frozen.holdfast.defineJob(JOB, nothing).enqueueMany(keyed('ab'));
    await grant.reached;
    frozen.freeze();
    frozen.failRequests(TAKE);
    holdfast.defineJob(JOB, nothing);
    await untilJob('b', 'completed');
    await grant.resume();
    assert.equal((await untilJob('a', 'completed')).attempts, 1);
  },
  async 'a worker whose clock is behind runs a delayed job that another worker found to be due'({
    holdfast,
    own,
    open,
    untilJob,
  }) {
    own.failRequests(CLAIM);
    const jobs = holdfast.defineJob(JOB, nothing);
    await jobs.enqueue(undefined, { id: 'a', ...KEY, delay: 1 });
    await untilJob('a', 'waiting');
    const behind = await open();
    await skewEstimate(behind, -HOUR_MS);
    behind.holdfast.defineJob(JOB, nothing);
    await untilJob('a', 'completed');
  },
  async "with retention: 0, a finished job isn't pruned until it has freed its ordering key"({
    open,
    backdate,
    sweep,
  }) {
    const worker = await open({ retention: 0 });
    const ran: string[] = [];
    const stop = new Stop();
    const jobs = worker.holdfast.defineJob(JOB, recording(ran, stop.wait));
    await jobs.enqueueMany(keyed('ab'));
    await stop.reached;
    await untilDispatched(worker);
    const allowClaims = worker.failRequests(CLAIM);
    stop.release();
    await until('the job to end', async () => (await readRow(worker, 'a'))?.state !== 'running');
    await backdate('jobs', 'a');
    await sweep(worker);
    allowClaims();
    await until('the next job', () => ran.length === 2);
    await until('the job to be pruned', async () => !(await readRow(worker, 'a')));
    assert.deepEqual(ran, [...'ab']);
  },
});

const RUN_CASES = cases([], {
  async "enqueueAndWait waits for the job's ordering key, even if there's a free slot"({
    holdfast,
    own,
    open,
    untilJob,
  }) {
    const stop = new Stop();
    const jobs = holdfast.defineJob(JOB, (_, job) => job.id === 'a' && stop.wait());
    await jobs.enqueue(undefined, { id: 'a', ...KEY });
    await stop.reached;
    const idle = (await open()).holdfast.defineJob(JOB, nothing, { worker: false });
    const result = idle.enqueueAndWait(undefined, { id: 'b', ...KEY });
    await until('the job to be stored', async () => (await jobs.get('b')) !== undefined);
    assert.ok(await isBlocked(own, 'b'));
    stop.release();
    await Promise.all([result, untilJob('b', 'completed')]);
  },
  async "enqueueAndWait throws deadlock if it needs the calling job's own ordering key"({
    holdfast,
    untilJob,
  }) {
    const jobs = holdfast.defineJob(JOB, async (_, job): Promise<void> => {
      if (job.id !== 'outer') return;
      await jobs.enqueueAndWait(undefined, { id: 'other key', ...OTHER_KEY });
      await assert.rejects(jobs.enqueueAndWait(undefined, { id: 'same key', ...KEY }), {
        code: 'deadlock',
        message: /same ordering key/,
      });
    });
    await jobs.enqueue(undefined, { id: 'outer', ...KEY });
    assert.equal((await untilJob('outer', 'completed')).attempts, 1);
    await untilJob('same key', 'completed');
  },
  async 'with worker: false, enqueueAndWait runs earlier jobs with the same ordering key, but no others'({
    holdfast,
  }) {
    const ran: string[] = [];
    const jobs = holdfast.defineJob(JOB, recording(ran), { worker: false });
    await jobs.enqueueMany([...keyed('ab'), ...keyed('x', OTHER_KEY), ...keyed('y', {})]);
    await jobs.enqueueAndWait(undefined, { id: 'c', ...KEY, waitTimeout: '40s' });
    await jobs.enqueueAndWait(undefined, { id: 'd', ...KEY, delay: 1, waitTimeout: '40s' });
    assert.deepEqual(ran, [...'abcd']);
  },
  async "with worker: false, enqueueAndWait takes over a dead worker's job that holds the ordering key"({
    holdfast,
    open,
    loseWorker,
  }) {
    const ran: string[] = [];
    const [old, stop] = [await open(), new Stop()];
    await old.holdfast
      .defineJob(JOB, stop.wait, { concurrency: 1 })
      .enqueue(undefined, { id: 'a', ...KEY });
    await stop.reached;
    await holdfast.jobs.get(JOB, 'a');
    await loseWorker(old, 'a');
    old.failRequests();
    const jobs = holdfast.defineJob(JOB, recording(ran), { worker: false });
    await jobs.enqueueAndWait(undefined, { id: 'b', ...KEY, waitTimeout: '40s' });
    stop.release();
    assert.deepEqual(ran, [...'ab']);
  },
});

const CANCEL_CASES = cases([], {
  async "cancelling by ordering key stops the key's running, waiting, and delayed jobs"({
    holdfast,
    writing,
    expectRows,
  }) {
    const ran: string[] = [];
    const stop = new Stop();
    const callback = async (job: Job<unknown>) => {
      if (job.id === 'a') await stop.wait();
      await job.complete(writing(job.id));
    };
    const jobs = holdfast.defineJob(JOB, recording(ran, callback));
    await jobs.enqueueMany([
      ...keyed('abc'),
      ...keyed('d', LATER),
      ...keyed('x', { ...OTHER_KEY, delay: '1h' }),
    ]);
    await stop.reached;
    assert.deepEqual([await jobs.cancel(KEY), await jobs.cancel(KEY)], [4, 0]);
    stop.release();
    await jobs.enqueueAndWait(undefined, { id: 'e', ...KEY });
    for (const id of 'abcd')
      await fails(jobs.enqueueAndWait(undefined, { id }), 'cancelled', 'unknown');
    assert.deepEqual([ran, (await jobs.get('x'))!.state], [[...'ae'], 'delayed']);
    await expectRows('e');
  },
  async 'cancelling by ordering key stops a snoozed job'({ holdfast, untilJob }) {
    const jobs = holdfast.defineJob(JOB, (_, job) => job.id === 'a' && job.snooze('1h'));
    await jobs.enqueueMany(keyed('ab'));
    await untilJob('a', 'delayed');
    assert.equal(await jobs.cancel(KEY), 2);
    await jobs.enqueueAndWait(undefined, { id: 'c', ...KEY });
  },
  async "cancelling by ordering key doesn't miss a job that gets the key at that moment"({
    holdfast,
    own,
    open,
    untilJob,
  }) {
    const stop = new Stop();
    const jobs = holdfast.defineJob(JOB);
    await jobs.enqueueMany(keyed('ab'));
    const cancel = holdNext(own, CANCEL);
    const count = jobs.cancel(KEY);
    await cancel.reached;
    (await open()).holdfast.defineJob(JOB, stop.wait);
    await stop.reached;
    await cancel.resume();
    assert.equal(await count, 2);
    stop.release();
    await untilJob('a', 'cancelled');
  },
  async 'cancelling by ordering key leaves jobs that are enqueued in the meantime alone'({
    holdfast,
    own,
    open,
  }) {
    const producer = (await open()).holdfast.defineJob(JOB);
    const ids = range(3);
    await producer.enqueueMany(keyed(ids));
    let added = 0;
    own.intercept = async (text, send) => {
      if (CANCEL.test(text) && added < 5)
        await producer.enqueue(undefined, { id: `new ${added++}`, ...KEY });
      return await send();
    };
    assert.equal(await holdfast.defineJob(JOB).cancel(KEY), ids.length);
    assert.equal((await holdfast.jobs.list({ state: 'waiting' })).items.length, added);
  },
});

const OPEN_TRANSACTION_CASES = cases(['async callbacks'], {
  async "an open transaction that has enqueued a job doesn't block that job's ordering key"({
    holdfast,
    open,
  }) {
    const ran: string[] = [];
    const web = await open();
    const jobs = holdfast.defineJob(JOB, recording(ran));
    const commit = await stayInside((stay) =>
      web.client.transact(async (tx) => {
        await web.holdfast
          .defineJob(JOB)
          .enqueueMany([...keyed('z'), ...keyed('y', LATER)], { tx });
        await stay();
      }),
    );
    try {
      for (const id of 'ab')
        await jobs.enqueueAndWait(undefined, { id, ...KEY, waitTimeout: '20s' });
      assert.equal(await jobs.cancel(KEY), 0);
    } finally {
      await commit();
    }
    await jobs.enqueueAndWait(undefined, { id: 'z' });
    assert.deepEqual(ran, [...'abz']);
  },
  async "a job that's still committing blocks its own ordering key, but no others"({
    holdfast,
    own,
  }) {
    const stop = new Stop();
    const jobs = holdfast.defineJob(JOB, (_, job) => job.id === 'a' && job.complete(stop.wait));
    await jobs.enqueueMany(keyed('ab'));
    await stop.reached;
    try {
      await jobs.enqueue(undefined, { id: 'x', ...OTHER_KEY });
      await jobs.enqueueAndWait(undefined, { id: 'y', ...OTHER_KEY, waitTimeout: '20s' });
      assert.equal((await readRow(own, 'b')).state, 'queued');
    } finally {
      stop.release();
    }
    await jobs.enqueueAndWait(undefined, { id: 'b' });
  },
});

export const ORDERING_CASES: Case[] = [
  RUN_CASES,
  PROGRESS_CASES,
  ORDER_CASES,
  HOLDER_CASES,
  CANCEL_CASES,
  OPEN_TRANSACTION_CASES,
].flat();
