/** Ordering keys: jobs with the same key run one at a time and in order, and a key never gets stuck. */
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
const SWEEP = /"kind":"delete","table":"jobs"/;
const CANCEL = /"set":\{"state":"cancelled"/;

/** Returns a handler that records the ID of each job it starts, and then calls `work`. */
function recording(ran: string[], work: (job: Job<unknown>) => unknown = nothing) {
  return (job: Job<unknown>) => {
    ran.push(job.id);
    return work(job);
  };
}

const ORDER_CASES = cases([], {
  async 'jobs with the same key run one at a time and in order, across workers'({ db, own, open }) {
    const events: string[] = [];
    const workers = [await open(), await open()];
    // The order of the calls counts, not the order of the IDs or the producers' clocks.
    await db.job(JOB).startMany(keyed('zy'));
    await skewEstimate(own, -HOUR_MS);
    await db.job(JOB).startMany(keyed('ba'));
    for (const worker of workers)
      worker.db.job(JOB, async (job) => {
        events.push(`start ${job.id}`);
        await job.commit(1);
        events.push(`end ${job.id}`);
      });
    await db.job(JOB).run('m', undefined, KEY);
    assert.deepEqual(
      events,
      [...'zybam'].flatMap((id) => [`start ${id}`, `end ${id}`]),
    );
  },
  async 'a key only blocks jobs of the same type that have the same key'({ db, own }) {
    const stop = new Stop();
    const orderingKey = `${'語'.repeat(511)}a`;
    const jobs = db.job(JOB, (job) => (job.id === 'a' ? stop.wait() : job.orderingKey));
    await jobs.startMany(keyed('ab', { orderingKey }));
    await stop.reached;
    const similar = orderingKey.toUpperCase();
    assert.equal(await jobs.run('other key', undefined, { orderingKey: similar }), similar);
    assert.equal(await jobs.run('no key'), undefined);
    await db.job('other type', nothing).run('a', undefined, { orderingKey });
    assert.ok(await isBlocked(own, 'b'));
    stop.release();
    assert.equal(await jobs.run('b'), orderingKey);
  },
  async 'a long list is stored in order, because its first jobs may run before the rest arrive'({
    db,
    own,
  }) {
    await db.jobs.get(JOB, 'any');
    const { insertRowsMax = BATCH_ROWS, insertsOneByOne } = own.tables.host.requireStore();
    const ids = range(insertRowsMax + 20).reverse();
    const batches: string[][] = [];
    own.intercept = (text, send) => {
      const [{ kind, rows }] = JSON.parse(text);
      if (kind === 'insert') batches.push(rows.map(({ id }: { id: string }) => id));
      return send();
    };
    await db.job(JOB).startMany(keyed(ids));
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
  async 'a list keeps its order inside a transaction, and follows the jobs of other processes'({
    db,
    own,
    changeRow,
  }) {
    const ran: string[] = [];
    await db.job(JOB).start('first', undefined, KEY);
    // Each process counts positions on its own.
    await changeRow('first', { position: 2 ** 40 });
    await own.client.transact(async (tx) => {
      await db.job(JOB).startMany(keyed('dbeca'), { tx });
      await db.job(JOB).start('last', undefined, { tx, ...KEY });
    });
    await db.job(JOB, recording(ran)).run('last');
    assert.deepEqual(ran, ['first', ...'dbeca', 'last']);
  },
  async "a delayed job doesn't block its key until it's due, and then takes its original place"({
    db,
    changeRow,
  }) {
    const ran: string[] = [];
    const jobs = db.job(
      JOB,
      recording(ran, (job) => job.id === 'b' && changeRow('a', { due_at: 0 })),
    );
    await jobs.startMany([...keyed('a', LATER), ...keyed('bc')]);
    await jobs.run('c');
    assert.deepEqual(ran, [...'bac']);
  },
  async 'jobs with equal delays run in order, even if the later one is released first'({
    db,
    own,
    changeRow,
    untilJob,
  }) {
    const ran: string[] = [];
    const jobs = db.job(JOB, recording(ran));
    // A worker that's behind doesn't even know that the first job is due.
    for (const [ids, skewMs] of [
      ['ab', 0],
      ['cd', -HOUR_MS],
    ] as const) {
      const [first, second] = [...ids] as [string, string];
      await jobs.startMany(keyed(ids, LATER));
      await skewEstimate(own, skewMs);
      const allowReleases = own.refuse(RELEASE);
      const dueMs = own.tables.now() - 1_000;
      await changeRow(first, { due_at: dueMs });
      await changeRow(second, { due_at: dueMs, state: 'queued', ...FLAG });
      assert.ok(await isBlocked(own, second));
      allowReleases();
      await skewEstimate(own, 0);
      await untilJob(second, 'done');
    }
    assert.deepEqual(ran, [...'abcd']);
  },
  async 'more than 100 keys are handed out in one round'({ db, own }) {
    const ids = range(110);
    await db.job(JOB).startMany(ids.map((id) => [id, undefined, { orderingKey: id }]));
    own.refuse(TAKE);
    db.job(JOB, nothing);
    await untilDispatched(own);
    const { items } = await db.jobs.list({ limit: ids.length });
    assert.equal(items.filter(({ holdsKey }) => holdsKey).length, ids.length);
  },
});

const HOLDER_CASES = cases([], {
  async 'a job keeps its key while it waits for a retry'({ db, own, changeRow }) {
    const ran: string[] = [];
    const work = recording(ran, (job) => job.id === 'a' && job.attempt === 1 && fail());
    const jobs = db.job(JOB, work, { backOff: '1h' });
    await jobs.startMany(keyed('ab'));
    await until('the failure', async () => (await jobs.get('a'))!.error !== undefined);
    await jobs.start('c', undefined, KEY);
    assert.ok(await isBlocked(own, 'b'));
    await changeRow('a', { due_at: 0 });
    await jobs.run('c');
    assert.deepEqual(ran, [...'aabc']);
  },
  async "a job keeps its key through a takeover, and the replaced worker can't commit"({
    db,
    open,
    loseWorker,
    writing,
    expectRows,
    untilJob,
  }) {
    const [old, stop] = [await open(), new Stop()];
    let staleWrite: Promise<unknown> | undefined;
    const work = (job: Job<unknown>) => {
      staleWrite ??= stop.wait().then(() => job.finish(writing('stale', old)));
      return staleWrite;
    };
    await old.db.job(JOB, work, { concurrency: 1 }).startMany(keyed('ab'));
    await stop.reached;
    await untilDispatched(old);
    await untilJob('a', 'running');
    await loseWorker(old, 'a');
    old.refuse(CLAIM);
    db.job(JOB, (job) => job.finish(writing(job.id)));
    await untilJob('b', 'done');
    stop.release();
    old.thaw();
    await assert.rejects(staleWrite!);
    await expectRows('a', 'b');
  },
  async 'a job that is in doubt keeps its key until its effect is resolved'({
    db,
    own,
    decide,
    untilJob,
  }) {
    const ran: string[] = [];
    const work = recording(ran, (job) => job.id === 'a' && job.effect('charge', { call: fail }));
    const jobs = db.job(JOB, work, { retries: 0 });
    await jobs.startMany(keyed('ab'));
    assert.equal((await untilJob('a', 'parked')).holdsKey, true);
    assert.ok(await isBlocked(own, 'b'));
    assert.equal(await jobs.cancel(KEY), 1);
    await jobs.start('c', undefined, KEY);
    assert.ok(await isBlocked(own, 'c'));
    await decide('charge', { answer: 'paid' });
    await untilJob('c', 'done');
    assert.deepEqual(ran, [...'aac']);
  },
  async 'retried jobs wait for the current holder, and then take their original places'({
    db,
    own,
    untilJob,
  }) {
    const ran: string[] = [];
    const stop = new Stop();
    const work = (job: Job<unknown>) =>
      job.attempt === 1 ? job.id !== 'last' && fail() : job.id === 'holder' && stop.wait();
    const jobs = db.job(JOB, recording(ran, work), { retries: 0 });
    await jobs.startMany(keyed(['holder', ...'cba']));
    await untilJob('a', 'failed');
    await db.jobs.retry(JOB, 'holder');
    await stop.reached;
    await jobs.start('last', undefined, KEY);
    await db.jobs.retry(JOB, 'b');
    assert.equal(await db.jobs.retryFailed({ name: JOB }), 2);
    for (const id of 'cba') assert.ok(await isBlocked(own, id));
    stop.release();
    await jobs.run('last');
    assert.deepEqual(ran, ['holder', ...'cba', 'holder', ...'cba', 'last']);
  },
  async 'a job whose abandoned effect is reopened waits for the current holder'({
    db,
    own,
    decide,
    untilJob,
  }) {
    const ran: string[] = [];
    const stop = new Stop();
    const work = (job: Job<unknown>) =>
      job.id === 'a' ? job.effect('charge', { call: fail }) : stop.wait();
    const jobs = db.job(JOB, recording(ran, work), { retries: 0 });
    await jobs.startMany(keyed('abc'));
    await untilJob('a', 'parked');
    await decide('charge', 'abandon');
    await stop.reached;
    await decide('charge', 'reopen');
    await decide('charge', { answer: 'paid' });
    assert.ok(await isBlocked(own, 'a'));
    stop.release();
    await jobs.run('c');
    assert.deepEqual(ran, [...'aabac']);
  },
  async "a late release doesn't take the key away from a job that has snoozed since"({
    db,
    own,
    changeRow,
    untilJob,
  }) {
    const ran: string[] = [];
    await db.job(JOB).startMany([...keyed(['earlier']), ...keyed('a', LATER)]);
    await db.jobs.cancel(JOB, 'earlier');
    await changeRow('a', { due_at: 0 });
    const release = holdNext(own, RELEASE);
    db.job(
      JOB,
      recording(ran, (job) => job.id === 'a' && job.attempt === 1 && job.snooze('1h')),
    );
    await release.reached;
    // Another worker releases the job first.
    await changeRow('a', { state: 'queued', ...FLAG });
    await untilJob('a', 'delayed');
    await db.jobs.retry(JOB, 'earlier');
    await changeRow('a', { due_at: 0 });
    await release.resume();
    await untilJob('earlier', 'done');
    assert.deepEqual(ran, ['a', 'a', 'earlier']);
  },
  async "a late grant can't give the key to a second job"({ db, own, open, untilJob }) {
    const [slow, stop] = [await open(), new Stop()];
    await db.job(JOB).startMany(keyed('ab'));
    await db.jobs.cancel(JOB, 'a');
    const grant = holdNext(slow, GRANT);
    slow.db.job(JOB, stop.wait);
    await grant.reached;
    await db.jobs.retry(JOB, 'a');
    db.job(JOB, stop.wait);
    await untilJob('a', 'running');
    await grant.resume();
    assert.ok(await isBlocked(own, 'b'));
    stop.release();
    await untilJob('b', 'done');
    assert.deepEqual(slow.logs, []);
  },
});

const PROGRESS_CASES = cases([], {
  async 'cancelling a job just before or after it gets the key lets the next one run'({
    db,
    own,
    untilJob,
  }) {
    await db.job(JOB).startMany(keyed('abc'));
    const allowTakes = own.refuse(TAKE);
    const grant = holdNext(own, GRANT);
    db.job(JOB, nothing);
    await grant.reached;
    await db.jobs.cancel(JOB, 'a');
    await grant.resume();
    assert.ok(await isBlocked(own, 'c'));
    assert.equal((await db.jobs.get(JOB, 'b'))!.holdsKey, true);
    await db.jobs.cancel(JOB, 'b');
    allowTakes();
    await untilJob('c', 'done');
  },
  async 'cancelling a due job that the key was kept free for lets the next one run'({
    db,
    own,
    untilJob,
  }) {
    await db.job(JOB).startMany([...keyed('a', { ...KEY, runAt: new Date(0) }), ...keyed('b')]);
    own.refuse(RELEASE);
    db.job(JOB, nothing);
    assert.ok(await isBlocked(own, 'b'));
    await db.jobs.cancel(JOB, 'a');
    await untilJob('b', 'done');
  },
  async 'a job that is retried while the dispatcher finishes a round still gets its key'({
    db,
    own,
    untilJob,
  }) {
    await db.job(JOB).start('a', undefined, KEY);
    await db.jobs.cancel(JOB, 'a');
    const clear = holdNext(own, CLEAR);
    db.job(JOB, nothing);
    await clear.reached;
    await db.jobs.retry(JOB, 'a');
    await clear.resume();
    await untilJob('a', 'done');
  },
  async "a key moves on after a claim's response is lost, and that claim is never resent"({
    db,
    own,
    untilJob,
  }) {
    const claimIds: string[] = [];
    await db.job(JOB).start('a', undefined, KEY);
    own.intercept = async (text, send) => {
      const isFirstClaim =
        CLAIM.test(text) && claimIds.push(JSON.parse(text)[0].set.check_id) === 1;
      const results = await send();
      if (isFirstClaim) throw new HoldfastError('unavailable', 'the connection was lost');
      return results;
    };
    db.job(JOB, nothing);
    await untilJob('a', 'done');
    assert.deepEqual(claimIds, [...new Set(claimIds)]);
  },
  async 'another worker hands out the key if a dispatcher freezes after its claim'({
    db,
    open,
    untilJob,
  }) {
    const frozen = await open();
    const grant = holdNext(frozen, GRANT);
    await frozen.db.job(JOB, nothing).startMany(keyed('ab'));
    await grant.reached;
    frozen.freeze();
    frozen.refuse(TAKE);
    db.job(JOB, nothing);
    await untilJob('b', 'done');
    await grant.resume();
    assert.equal((await untilJob('a', 'done')).attempts, 1);
  },
  async 'a worker whose clock is behind runs a delayed job that another worker released'({
    db,
    own,
    open,
    untilJob,
  }) {
    own.refuse(CLAIM);
    const jobs = db.job(JOB, nothing);
    await jobs.start('a', undefined, { ...KEY, delay: 1 });
    await untilJob('a', 'waiting');
    const behind = await open();
    await skewEstimate(behind, -HOUR_MS);
    behind.db.job(JOB, nothing);
    await untilJob('a', 'done');
  },
  async "with rememberFor: 0, a finished job isn't pruned until it has passed its key on"({
    open,
    untilJob,
  }) {
    const worker = await open({ rememberFor: 0 });
    const ran: string[] = [];
    const stop = new Stop();
    const jobs = worker.db.job(JOB, recording(ran, stop.wait));
    await jobs.startMany(keyed('ab'));
    await stop.reached;
    await untilDispatched(worker);
    const allowClaims = worker.refuse(CLAIM);
    stop.release();
    await until('the job to end', async () => (await readRow(worker, 'a'))?.state !== 'running');
    await worker.once(SWEEP, (send) => send());
    // A claim that was already in flight may have passed the key on.
    if (!(await readRow(worker, 'b'))?.has_key && ran.length === 1) {
      await untilJob('a', 'done');
      assert.equal(await jobs.start('a'), false);
    }
    allowClaims();
    await until('the next job', () => ran.length === 2);
    await until('the job to be pruned', async () => (await jobs.get('a')) === undefined);
    assert.deepEqual(ran, [...'ab']);
  },
});

const RUN_CASES = cases([], {
  async "run waits for its turn, even if there's a free slot"({ db, own, open, untilJob }) {
    const stop = new Stop();
    const jobs = db.job(JOB, (job) => job.id === 'a' && stop.wait());
    await jobs.start('a', undefined, KEY);
    await stop.reached;
    const idle = (await open()).db.job(JOB, nothing, { worker: false });
    const result = idle.run('b', undefined, KEY);
    await until('the job to be stored', async () => (await jobs.get('b')) !== undefined);
    assert.ok(await isBlocked(own, 'b'));
    stop.release();
    await Promise.all([result, untilJob('b', 'done')]);
  },
  async "run fails with a deadlock if it needs the calling job's own key"({ db, untilJob }) {
    const jobs = db.job(JOB, async (job): Promise<void> => {
      if (job.id !== 'outer') return;
      await jobs.run('other key', undefined, OTHER_KEY);
      await assert.rejects(jobs.run('same key', undefined, KEY), {
        code: 'deadlock',
        message: /same ordering key/,
      });
    });
    await jobs.start('outer', undefined, KEY);
    assert.equal((await untilJob('outer', 'done')).attempts, 1);
    await untilJob('same key', 'done');
  },
  async 'with worker: false, run also runs the jobs ahead of it on its key, but no others'({ db }) {
    const ran: string[] = [];
    const jobs = db.job(JOB, recording(ran), { worker: false });
    await jobs.startMany([...keyed('ab'), ...keyed('x', OTHER_KEY), ...keyed('y', {})]);
    await jobs.run('c', undefined, { ...KEY, wait: '40s' });
    await jobs.run('d', undefined, { ...KEY, delay: 1, wait: '40s' });
    assert.deepEqual(ran, [...'abcd']);
  },
  async 'with worker: false, run takes over a job that another process abandoned with the key'({
    db,
    open,
    loseWorker,
  }) {
    const ran: string[] = [];
    const [old, stop] = [await open(), new Stop()];
    await old.db.job(JOB, stop.wait, { concurrency: 1 }).start('a', undefined, KEY);
    await stop.reached;
    await db.jobs.get(JOB, 'a');
    await loseWorker(old, 'a');
    old.refuse();
    const jobs = db.job(JOB, recording(ran), { worker: false });
    await jobs.run('b', undefined, { ...KEY, wait: '40s' });
    stop.release();
    assert.deepEqual(ran, [...'ab']);
  },
});

const CANCEL_CASES = cases([], {
  async "cancel stops a key's running, waiting, and delayed jobs, and none of them starts"({
    db,
    writing,
    expectRows,
  }) {
    const ran: string[] = [];
    const stop = new Stop();
    const work = async (job: Job<unknown>) => {
      if (job.id === 'a') await stop.wait();
      await job.finish(writing(job.id));
    };
    const jobs = db.job(JOB, recording(ran, work));
    await jobs.startMany([
      ...keyed('abc'),
      ...keyed('d', LATER),
      ...keyed('x', { ...OTHER_KEY, delay: '1h' }),
    ]);
    await stop.reached;
    assert.deepEqual([await jobs.cancel(KEY), await jobs.cancel(KEY)], [4, 0]);
    stop.release();
    await jobs.run('e', undefined, KEY);
    for (const id of 'abcd') await fails(jobs.run(id), 'cancelled', 'unknown');
    assert.deepEqual([ran, (await jobs.get('x'))!.state], [[...'ae'], 'delayed']);
    await expectRows('e');
  },
  async 'cancel stops a snoozed job, which frees its key'({ db, untilJob }) {
    const jobs = db.job(JOB, (job) => job.id === 'a' && job.snooze('1h'));
    await jobs.startMany(keyed('ab'));
    await untilJob('a', 'delayed');
    assert.equal(await jobs.cancel(KEY), 2);
    await jobs.run('c', undefined, KEY);
  },
  async 'cancel finds a job that gets the key during the call'({ db, own, open, untilJob }) {
    const stop = new Stop();
    const jobs = db.job(JOB);
    await jobs.startMany(keyed('ab'));
    const cancel = holdNext(own, CANCEL);
    const count = jobs.cancel(KEY);
    await cancel.reached;
    (await open()).db.job(JOB, stop.wait);
    await stop.reached;
    await cancel.resume();
    assert.equal(await count, 2);
    stop.release();
    await untilJob('a', 'cancelled');
  },
  async 'cancel finishes while a producer keeps enqueuing, and leaves the new jobs alone'({
    db,
    own,
    open,
  }) {
    const producer = (await open()).db.job(JOB);
    const ids = range(3);
    await producer.startMany(keyed(ids));
    let added = 0;
    own.intercept = async (text, send) => {
      if (CANCEL.test(text) && added < 5) await producer.start(`new ${added++}`, undefined, KEY);
      return await send();
    };
    assert.equal(await db.job(JOB).cancel(KEY), ids.length);
    assert.equal((await db.jobs.list({ state: 'waiting' })).items.length, added);
  },
});

const OPEN_TRANSACTION_CASES = cases(['work that awaits'], {
  async "an open transaction that has enqueued a job doesn't block that job's key"({ db, open }) {
    const ran: string[] = [];
    const web = await open();
    const jobs = db.job(JOB, recording(ran));
    const commit = await stayInside((stay) =>
      web.client.transact(async (tx) => {
        await web.db.job(JOB).startMany([...keyed('z'), ...keyed('y', LATER)], { tx });
        await stay();
      }),
    );
    try {
      for (const id of 'ab') await jobs.run(id, undefined, { ...KEY, wait: '20s' });
      assert.equal(await jobs.cancel(KEY), 0);
    } finally {
      await commit();
    }
    await jobs.run('z');
    assert.deepEqual(ran, [...'abz']);
  },
  async "a job's open final commit blocks its own key, but no others"({ db, own }) {
    const stop = new Stop();
    const jobs = db.job(JOB, (job) => job.id === 'a' && job.finish(stop.wait));
    await jobs.startMany(keyed('ab'));
    await stop.reached;
    try {
      await jobs.start('x', undefined, OTHER_KEY);
      await jobs.run('y', undefined, { ...OTHER_KEY, wait: '20s' });
      assert.equal((await readRow(own, 'b')).state, 'queued');
    } finally {
      stop.release();
    }
    await jobs.run('b');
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
