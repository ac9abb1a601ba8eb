/** Delayed jobs, snoozing, errors that skip the retries, and invalid options. */
import assert from 'node:assert/strict';
import { NonRetryableError } from '../../../../packages/holdfast/src/index.ts';
import type { EnqueueOptions } from '../../../../packages/holdfast/src/jobs/calls.ts';
import { READ_TIME } from '../../../../packages/holdfast/src/jobs/store/statements.ts';
import { fails, nothing } from '../../database/scene.ts';
import { HOUR_MS, isBlocked, KEY, keyed, READ_DELAYED, readRow, skewEstimate } from '../keys.ts';
import type { Replica } from '../replica.ts';
import { type Case, cases, fail, JOB, range } from '../scene.ts';

const INVALID_OPTIONS = [
  { delay: -1 },
  { delay: Number.NaN },
  { delay: Infinity },
  { delay: 'soon' },
  { delay: '5' },
  { delay: '-5s' },
  { delay: '99999d' },
  { delay: null },
  { delay: new Date() },
  { delay: '1s', runAt: new Date() },
  { delay: 0, runAt: new Date() },
  { runAt: new Date(Number.NaN) },
  { runAt: new Date(8e15) },
  { runAt: '2030-01-01' },
  { runAt: Date.now() },
  { orderingKey: '' },
  { orderingKey: 'x'.repeat(513) },
  { orderingKey: 'a\0b' },
  { orderingKey: 7 },
  { orderingKey: null },
  { orderingkey: 'a' },
  { runat: new Date() },
] as unknown as EnqueueOptions[];

async function readTime({ tables }: Replica): Promise<number> {
  return (await tables.run([READ_TIME], {}))[0];
}

export const DELAY_CASES: Case[] = cases([], {
  async 'a delayed job runs once it is due, with or without an ordering key'({ holdfast, own }) {
    const jobs = holdfast.defineJob(JOB, () => readTime(own));
    await jobs.enqueue(undefined, { id: 'tomorrow', delay: '24h' });
    const dueMs = (await readTime(own)) + 300;
    const startedMs = await Promise.all([
      jobs.enqueueAndWait(undefined, { id: 'delay', delay: '300ms' }),
      jobs.enqueueAndWait(undefined, { id: 'runAt', runAt: new Date(dueMs) }),
      jobs.enqueueAndWait(undefined, { id: 'key', delay: 300, ...KEY }),
    ]);
    assert.ok(Math.min(...startedMs) >= dueMs, `${startedMs} should be at least ${dueMs}`);
    assert.equal((await jobs.get('tomorrow'))!.state, 'delayed');
  },
  async 'a job runs immediately if its delay is zero or its runAt is in the past'({ holdfast }) {
    const jobs = holdfast.defineJob(JOB, (_, job) => job.id);
    const results = await Promise.all([
      jobs.enqueueAndWait(undefined, { id: 'zero', delay: 0 }),
      jobs.enqueueAndWait(undefined, { id: 'past', runAt: new Date(Date.now() - HOUR_MS) }),
      jobs.enqueueAndWait(undefined, { id: 'ancient', runAt: new Date(-8e15), ...KEY }),
    ]);
    assert.deepEqual(results, ['zero', 'past', 'ancient']);
  },
  async "a delay counts from the database's clock, even if the producer's estimate is wrong"({
    own,
    open,
  }) {
    for (const skewMs of [-HOUR_MS, HOUR_MS]) {
      const web = await open({ skewMs });
      await skewEstimate(web, skewMs);
      const [jobs, delay] = [web.holdfast.defineJob(JOB), 2 * HOUR_MS];
      const earliestMs = (await readTime(own)) + delay;
      await web.client.transact(async (tx) => {
        await jobs.enqueue(undefined, { id: `inside ${skewMs}`, tx, delay });
      });
      await jobs.enqueue(undefined, { id: `outside ${skewMs}`, delay });
      const latestMs = (await readTime(own)) + delay + 1;
      for (const id of [`inside ${skewMs}`, `outside ${skewMs}`]) {
        const { dueAtMs } = (await jobs.get(id))!;
        assert.ok(dueAtMs! >= earliestMs && dueAtMs! <= latestMs, `"${id}" is due at ${dueAtMs}`);
      }
    }
  },
  async "a worker whose clock is ahead doesn't start a delayed job early"({
    holdfast,
    own,
    untilJob,
  }) {
    await skewEstimate(own, 2 * HOUR_MS);
    const jobs = holdfast.defineJob(JOB, nothing);
    await jobs.enqueueMany([
      { id: 'plain', delay: '1h' },
      { id: 'keyed', delay: '1h', ...KEY },
      { id: 'due', delay: 1 },
    ]);
    await untilJob('due', 'completed');
    for (const _ of range(2)) await own.once(READ_DELAYED, (send) => send());
    for (const id of ['plain', 'keyed']) assert.equal((await jobs.get(id))!.state, 'delayed');
  },
  async 'a delayed job commits or rolls back with its transaction'({
    holdfast,
    changeRow,
    untilJob,
  }) {
    const jobs = holdfast.defineJob(JOB, nothing);
    const options = { delay: '1h', ...KEY };
    // On SQLite, both the callback and `enqueue` are synchronous.
    const startAndFail = (tx: unknown) => {
      const started: unknown = jobs.enqueue(undefined, { id: 'rolled back', tx, ...options });
      return started instanceof Promise ? started.then(fail) : fail();
    };
    await assert.rejects(holdfast.withIdempotencyKey('first', startAndFail), /bad line/);
    assert.deepEqual(
      await holdfast.withIdempotencyKey('second', (tx) =>
        jobs.enqueue(undefined, { id: 'a', tx, ...options }),
      ),
      { id: 'a', created: true },
    );
    assert.equal(await jobs.get('rolled back'), undefined);
    assert.equal((await jobs.get('a'))!.state, 'delayed');
    await changeRow('a', { due_at: 0 });
    await untilJob('a', 'completed');
  },
  async "enqueuing a duplicate ID doesn't change the job's delay or ordering key"({
    holdfast,
    own,
  }) {
    const jobs = holdfast.defineJob(JOB);
    await jobs.enqueue(undefined, { id: 'a', delay: '1h' });
    const before = await readRow(own, 'a');
    assert.equal((await jobs.enqueue(undefined, { id: 'a', ...KEY })).created, false);
    assert.deepEqual(await readRow(own, 'a'), before);
  },
  async "a snoozed job keeps its ordering key and checkpoint, and doesn't use up a retry"({
    holdfast,
    own,
    changeRow,
    untilJob,
  }) {
    const ran: string[] = [];
    const jobs = holdfast.defineJob(
      JOB,
      async (_, job) => {
        ran.push(`${job.id} ${job.checkpoint}`);
        if (job.id === 'b' || job.attempt > 3) return;
        if (job.attempt === 1) await job.saveCheckpoint(7);
        throw job.snooze(job.attempt === 1 ? '1h' : 0);
      },
      { retries: 0, initialCheckpoint: 0 },
    );
    const earliestMs = Date.now() + HOUR_MS / 2;
    await jobs.enqueueMany(keyed('ab'));
    const { holdsKey, dueAtMs, error } = await untilJob('a', 'delayed');
    assert.deepEqual([holdsKey, dueAtMs! > earliestMs, error], [true, true, undefined]);
    await jobs.enqueue(undefined, { id: 'c', ...KEY, delay: '2h' });
    assert.ok(await isBlocked(own, 'b'));
    await changeRow('a', { due_at: 0 });
    await untilJob('b', 'completed');
    assert.deepEqual(ran, ['a 0', 'a 7', 'a 7', 'a 7', 'b 0']);
    assert.deepEqual(
      own.logs.filter((text) => text.includes('snooze')),
      [],
    );
  },
  async 'a snooze ends the attempt even if the handler swallows the error'({
    holdfast,
    writing,
    expectRows,
    untilJob,
  }) {
    const outcomes: unknown[] = [];
    const jobs = holdfast.defineJob(JOB, async (_, job) => {
      if (job.id === 'not thrown') job.snooze('1h');
      assert.throws(() => job.snooze('1h'));
      if (job.id === 'commits')
        await job.complete(writing('too late')).catch(({ code }) => outcomes.push(code));
      if (job.id === 'throws') throw new NonRetryableError('too late');
      return 'too late';
    });
    const ids = ['not thrown', 'returns', 'commits', 'throws'];
    await jobs.enqueueMany(keyed(ids, {}));
    for (const id of ids) assert.equal((await untilJob(id, 'delayed')).attempts, 1);
    assert.deepEqual(outcomes, ['attempt-ended']);
    await expectRows();
  },
  async "snoozing inside a job's transaction rolls the transaction back"({
    holdfast,
    writing,
    expectRows,
  }) {
    const jobs = holdfast.defineJob(
      JOB,
      async (_, job) => {
        if (job.attempt > 1) return [job.attempt, job.checkpoint];
        const snooze = () => {
          if (job.id.endsWith('swallowed')) assert.throws(() => job.snooze(0));
          else job.snooze(0);
        };
        const callback = (tx: unknown) => {
          const written = writing(job.id)(tx);
          return written instanceof Promise ? written.then(snooze) : snooze();
        };
        return await (job.id.startsWith('commit')
          ? job.saveCheckpoint(1, callback)
          : job.complete(callback));
      },
      { retries: 0, initialCheckpoint: 0 },
    );
    for (const id of ['commit', 'finish', 'commit, swallowed', 'finish, swallowed'])
      assert.deepEqual([id, await jobs.enqueueAndWait(undefined, { id, ...KEY })], [id, [2, 0]]);
    await expectRows();
  },
  async 'a snooze fails the job if it has atMostOnce or the delay is invalid'({ holdfast }) {
    const once = holdfast.defineJob('once', (_, job) => job.snooze('1s'), { atMostOnce: true });
    await assert.rejects(once.enqueueAndWait(undefined, { id: 'a' }), {
      code: 'job-failed',
      message: /atMostOnce can't snooze/,
    });
    const jobs = holdfast.defineJob(JOB, (_, job) => job.snooze(-1));
    await assert.rejects(jobs.enqueueAndWait(undefined, { id: 'a' }), {
      code: 'job-failed',
      message: /can't be negative/,
    });
    assert.equal((await jobs.get('a'))!.attempts, 1);
  },
  async 'a job can be reported as stalled during a short snooze, but not during a long one'({
    holdfast,
    changeRow,
    untilJob,
  }) {
    const jobs = holdfast.defineJob(JOB, async (_, job) => {
      await changeRow(job.id, { stalls_at: 0 });
      throw job.snooze(job.id);
    });
    await jobs.enqueueMany(keyed(['10m', '1h'], {}));
    assert.equal((await untilJob('10m', 'delayed')).isStalled, true);
    assert.equal((await untilJob('1h', 'delayed')).isStalled, false);
  },
  async 'a NonRetryableError fails the job on its first attempt'({ holdfast }) {
    class MissingUserError extends NonRetryableError {
      override name = 'MissingUserError';
    }
    const jobs = holdfast.defineJob(JOB, (_, job) => {
      if (job.attempt > 1 || job.id === 'next') return 'completed';
      throw new (job.id === 'plain' ? NonRetryableError : MissingUserError)('no such user');
    });
    await jobs.enqueueMany(keyed(['plain', 'subclass']));
    assert.equal(await jobs.enqueueAndWait(undefined, { id: 'next', ...KEY }), 'completed');
    const { items } = await holdfast.jobs.list({ state: 'failed' });
    assert.deepEqual(items.map(({ error, attempts }) => [error, attempts]).sort(), [
      ['MissingUserError: no such user', 1],
      ['NonRetryableError: no such user', 1],
    ]);
    await holdfast.jobs.retry(JOB, 'plain');
    assert.equal(await jobs.enqueueAndWait(undefined, { id: 'plain' }), 'completed');
  },
  async 'invalid options are rejected before anything is stored'({ holdfast, own }) {
    const jobs = holdfast.defineJob(JOB);
    for (const options of INVALID_OPTIONS) {
      await fails(jobs.enqueue(undefined, { id: 'a', ...options }), 'invalid-argument');
      await fails(jobs.enqueueAndWait(undefined, { id: 'a', ...options }), 'invalid-argument');
      await fails(jobs.enqueueMany([...keyed('a'), ...keyed('b', options)]), 'invalid-argument');
    }
    await own.client.transact(async (tx) => {
      for (const options of INVALID_OPTIONS)
        await fails(
          (async () => jobs.enqueue(undefined, { id: 'a', ...options, tx }))(),
          'invalid-argument',
        );
    });
    for (const options of [KEY, { delay: '1s' }])
      await fails(jobs.enqueueMany(keyed('a'), options as never), 'invalid-argument');
    for (const entry of [null, 'key', ['a', undefined], { id: 'a', tx: {} }, { id: 7 }, { id: '' }])
      await fails(jobs.enqueueMany([entry as never]), 'invalid-argument');
    for (const options of [undefined, 'key', {}, { orderingKey: '' }, { ...KEY, tx: {} }])
      await fails(jobs.cancel(options as never), 'invalid-argument');
    assert.throws(() => holdfast.defineJob(JOB, nothing, { coalesce: 'yes' as never }), {
      code: 'invalid-argument',
    });
    assert.deepEqual((await holdfast.jobs.list()).items, []);
  },
});
