/** Checks that a deployment hands off jobs without manual intervention. */
import assert from 'node:assert/strict';
import { once } from 'node:events';
import { setTimeout as sleep } from 'node:timers/promises';
import type { Job } from '../../../../packages/holdfast/src/index.ts';
import { connect } from '../../../../packages/holdfast/src/index.ts';
import { fails, type Guard, nothing } from '../../database/scene.ts';
import type { Replica } from '../replica.ts';
import { type Case, cases, fail, hang, JOB, jobsFor, Stop, until } from '../scene.ts';

export const SHUTDOWN_CASES: Case[] = cases([], {
  async 'during a drain, a job is handed off after its next checkpoint and no new job starts'({
    holdfast,
    open,
    writing,
    expectRows,
  }) {
    const [old, stop] = [await open(), new Stop()];
    const importing =
      (name: string, replica?: Replica) => async (_: undefined, job: Job<unknown, number>) => {
        await stop.wait();
        for (let page = job.checkpoint; page < 2; page++)
          await job.saveCheckpoint(page + 1, writing(`${name} ${page}`, replica));
      };
    await old.holdfast
      .defineJob(JOB, importing('old', old), { initialCheckpoint: 0, retries: 0, concurrency: 1 })
      .enqueueMany(jobsFor(['a', 'b']));
    await stop.reached;
    const closing = old.holdfast.close({ drain: '1h' });
    stop.release();
    await closing;
    assert.equal((await holdfast.jobs.get(JOB, 'b'))!.attempts, 0);
    await holdfast
      .defineJob(JOB, importing('new'), { initialCheckpoint: 0, worker: false })
      .enqueueAndWait(undefined, { id: 'a' });
    await expectRows('old 0', 'new 1');
  },
  async 'on shutdown, enqueueAndWait rejects only after the running effect has been saved'({
    holdfast,
    open,
    locks,
    namespace,
  }) {
    await using lockClient = await connect(locks, { namespace });
    const ways = {
      close: (old: Guard) => old.close(),
      drain: (old: Guard) => old.close({ drain: '1h' }),
      client: () => lockClient.close({ drain: '1h' }),
    };
    for (const [way, close] of Object.entries(ways)) {
      const [old, stop] = [await open(way === 'client' ? { locks: lockClient } : {}), new Stop()];
      const calls: string[] = [];
      // This handler swallows errors, as a real loop over customers might.
      const handler = async (_: undefined, job: Job<unknown>) => {
        for (const id of ['first', 'second'])
          await job
            .effect(`${way}/${id}`, () => stop.wait().then(() => calls.push(id)))
            .catch(nothing);
      };
      const run = fails(
        old.holdfast.defineJob(way, handler, { retries: 0 }).enqueueAndWait(undefined, { id: 'a' }),
        'closed',
        'unknown',
      );
      await stop.reached;
      const closing = close(old.holdfast);
      void sleep(300).then(stop.release);
      await run;
      assert.deepEqual(
        [calls, (await holdfast.effects.get(`${way}/first`))!.state],
        [['first'], 'completed'],
      );
      await closing;
      await holdfast.defineJob(way, handler).enqueueAndWait(undefined, { id: 'a' });
      assert.deepEqual(calls, ['first', 'second']);
    }
  },
  async "a handler that's waiting for other jobs is handed over, even if it swallows the errors"({
    holdfast,
    open,
  }) {
    const old = await open();
    const emails = old.holdfast.defineJob('email');
    const sendAll = async () => {
      await Promise.allSettled(['a', 'b'].map((id) => emails.enqueueAndWait(undefined, { id })));
    };
    await old.holdfast.defineJob(JOB, sendAll).enqueue(undefined, { id: 'a' });
    await until('the emails', async () => {
      return (await holdfast.jobs.list({ name: 'email' })).items.length === 2;
    });
    await old.holdfast.close({ drain: '1h' });
    assert.equal((await holdfast.jobs.get(JOB, 'a'))!.state, 'waiting');
  },
  async 'a drain lets an atMostOnce job keep calling Holdfast'({ holdfast, open }) {
    const [old, other, stop] = [await open(), await open(), new Stop()];
    holdfast.defineJob('email', () => 'sent');
    const jobs = old.holdfast.defineJob(JOB, stop.wait, { atMostOnce: true });
    await jobs.enqueue(undefined, { id: 'a' });
    await stop.reached;
    const closing = Promise.all([old, other].map((one) => one.holdfast.close({ drain: '1h' })));
    // The instance that's running the job keeps accepting calls, because they might come from the
    // job's handler.
    assert.equal(await old.holdfast.effect('a', () => 'sent'), 'sent');
    assert.equal(await old.holdfast.defineJob('email').enqueueAndWait(), 'sent');
    // The other instance rejects calls, but holds back its errors until the job finishes or the
    // caller's own timeout expires.
    const brief = { waitTimeout: '100ms' } as const;
    await fails(other.holdfast.effect('b', fail, brief), 'deadline-exceeded');
    const rejected = fails(other.holdfast.effect('b', fail), 'closed');
    stop.release();
    await Promise.all([closing, rejected]);
    assert.equal((await holdfast.jobs.get(JOB, 'a'))!.state, 'completed');
  },
  async 'stop hands off a job that would otherwise run forever'({ holdfast, untilJob }) {
    const jobs = holdfast.defineJob(
      JOB,
      async (_, job) => {
        for (;;) await job.saveCheckpoint(await sleep(50, 1));
      },
      { initialCheckpoint: 0 },
    );
    await jobs.enqueue(undefined, { id: 'a' });
    await untilJob('a', 'running');
    await jobs.stop({ drain: '1h' });
    await untilJob('a', 'waiting');
  },
  async 'close lets a slow effect save its response'({ holdfast, open }) {
    const [old, stop] = [await open(), new Stop()];
    old.holdfast.effect('a', stop.wait).catch(nothing);
    await stop.reached;
    // Six seconds is longer than `close` waits for the database.
    await Promise.all([old.holdfast.close(), sleep(6_000).then(stop.release)]);
    assert.equal((await holdfast.effects.get('a'))!.state, 'completed');
  },
  async "an effect that's rejected during a drain only throws after in-flight effects are saved"({
    holdfast,
    open,
  }) {
    const [old, stop] = [await open(), new Stop()];
    const running = old.holdfast.effect('a', stop.wait);
    await stop.reached;
    const closing = old.holdfast.close({ drain: '1h' });
    void sleep(1_000).then(stop.release);
    await fails(old.holdfast.effect('b', fail), 'closed');
    assert.equal((await holdfast.effects.get('a'))!.state, 'completed');
    await Promise.all([running, closing]);
  },
  async "an effect that's rejected during a drain still honors its own waitTimeout and signal"({
    holdfast,
  }) {
    const stop = new Stop();
    const running = holdfast.effect('a', stop.wait, { timeout: '1h' });
    await stop.reached;
    const closing = holdfast.close({ drain: '1h' });
    for (const limit of [{ waitTimeout: '100ms' }, { signal: AbortSignal.timeout(2_000) }] as const)
      await fails(holdfast.effect('b', fail, limit), 'closed');
    stop.release();
    await Promise.all([running, closing]);
  },
  async 'close hands off jobs that hang or return early, without counting a crash'({
    holdfast,
    open,
  }) {
    const old = await open();
    let begun = 0;
    const handler = (_: undefined, job: Job<unknown>) =>
      ++begun && (job.id === 'hangs' ? hang() : once(job.signal, 'abort').then(nothing));
    await old.holdfast
      .defineJob(JOB, handler, { retries: 0 })
      .enqueueMany(jobsFor(['hangs', 'returns']));
    await until('both attempts', () => begun === 2);
    await old.holdfast.close();
    const { items } = await holdfast.jobs.list();
    assert.deepEqual(
      items.map(({ state, crashes }) => `${state} ${crashes}`),
      ['waiting 0', 'waiting 0'],
    );
    assert.equal((await holdfast.jobs.overview()).names[0]!.workers, 0);
    await fails(old.holdfast.effect('a', fail), 'closed');
    assert.throws(() => old.holdfast.defineJob('late', nothing), { code: 'closed' });
  },
  async "an atMostOnce job keeps running during a drain, and fails if it isn't done by the end"({
    open,
    untilJob,
  }) {
    const [old, stop] = [await open(), new Stop()];
    let begun = 0;
    const jobs = old.holdfast.defineJob(
      JOB,
      async (_, job) => {
        begun++;
        await (job.id === 'hangs' ? hang() : stop.wait());
        await job.saveCheckpoint(1);
        await job.effect('a', nothing);
      },
      { atMostOnce: true, initialCheckpoint: 0 },
    );
    await jobs.enqueueMany(jobsFor(['hangs', 'ends']));
    await until('both attempts', () => begun === 2);
    const draining = old.holdfast.close({ drain: '1h' });
    stop.release();
    await untilJob('ends', 'completed');
    await Promise.all([old.holdfast.close(), draining, untilJob('hangs', 'failed')]);
  },
});
