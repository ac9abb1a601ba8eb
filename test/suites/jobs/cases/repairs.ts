/** Tests what operators see, and checks that each of their actions is safe. */

import assert from 'node:assert/strict';
import { setTimeout as sleep } from 'node:timers/promises';
import type { Job } from '../../../../packages/holdfast/src/index.ts';
import { checkInDoubt } from '../../../../packages/holdfast/src/jobs/worker/recovery.ts';
import { fails, nothing } from '../../database/scene.ts';
import { holdNext } from '../keys.ts';
import { type Case, cases, fail, JOB, jobsFor, range, type Scene, Stop, until } from '../scene.ts';

const DAY_MS = 86_400_000;
const RESUME = /"set":\{"state":"waiting"/;
const POSTPONE_CHECK = /"set":\{"due_at"/;

/** How many days are left until a job or an effect is pruned. */
async function readDaysLeft(
  { own }: Scene,
  table: 'jobs' | 'effects',
  id: string,
): Promise<number> {
  const { tables } = own;
  const key = table === 'jobs' ? tables.keyOfJob(JOB, id) : tables.keyOf(id);
  const row = await tables.read(table, key, {});
  return Math.round((row!.expires_at! - tables.now()) / DAY_MS);
}

export const REPAIR_CASES: Case[] = cases([], {
  async 'a job resumes if its effect is resolved while a worker is checking on it'(scene) {
    // Keep the worker that runs the job from checking on it before the test is ready.
    const first = await scene.open();
    first.failRequests(POSTPONE_CHECK);
    const jobs = first.holdfast.defineJob(JOB, (_, job) => job.effect('charge', fail));
    await jobs.enqueue(undefined, { id: 'a' });
    await scene.untilJob('a', 'in-doubt');
    await jobs.stop();
    await scene.changeRow('a', { due_at: 0 });
    const worker = await scene.open();
    const postponement = holdNext(worker, POSTPONE_CHECK);
    const checking = checkInDoubt(worker.tables, JOB);
    await postponement.reached;
    // While the worker's update has the job's row locked, the operator's update skips that row.
    const skipped = scene.own.once(RESUME, async () => [0, 0]);
    await scene.decide('charge', { response: null });
    await Promise.all([skipped, postponement.resume(), checking]);
    assert.equal((await jobs.get('a'))!.state, 'waiting');
  },
  async 'resolving an in-doubt effect with call-again allows exactly one more call'({
    holdfast,
    decide,
    untilJob,
    untilEffect,
  }) {
    let calls = 0;
    const jobs = holdfast.defineJob(
      JOB,
      (_, job) => job.effect(job.id, () => job.id === 'good' || (++calls && fail())),
      { concurrency: 1 },
    );
    await Promise.all([
      fails(jobs.enqueueAndWait(undefined, { id: 'bad' }), 'in-doubt', 'unknown'),
      jobs.enqueueAndWait(undefined, { id: 'good' }),
    ]);
    await holdfast.jobs.retry(JOB, 'bad');
    assert.deepEqual([(await untilJob('bad', 'in-doubt')).effect, calls], ['bad', 1]);
    const { version, needsIntervention, mayStillCall } = await untilEffect('bad', 'in-doubt');
    assert.deepEqual([needsIntervention, mayStillCall], [true, false]);
    await holdfast.effects.resolve('bad', 'call-again', { version });
    await untilJob('bad', 'in-doubt');
    await fails(holdfast.effects.resolve('bad', 'call-again', { version }), 'conflict');
    await decide('bad', { response: 'found' });
    assert.deepEqual([await jobs.enqueueAndWait(undefined, { id: 'bad' }), calls], ['found', 2]);
  },
  async 'a late response resumes a job that was in doubt'({
    holdfast,
    changeRow,
    writing,
    expectRows,
    untilJob,
    untilEffect,
  }) {
    const stop = new Stop();
    await holdfast
      .defineJob(JOB, (_, job) =>
        job.effect('a', stop.wait, { payload: null, store: writing('paid'), timeout: '2s' }),
      )
      .enqueue(undefined, { id: 'a' });
    await untilJob('a', 'in-doubt');
    assert.equal((await untilEffect('a', 'in-doubt')).mayStillCall, true);
    // Postpone the periodic check of in-doubt jobs, which would also resume this job after half a
    // minute.
    await changeRow('a', { due_at: Date.now() + 3_600_000 });
    stop.release();
    await untilJob('a', 'completed');
    await expectRows('paid');
  },
  async 'an in-doubt job resumes even if the process that resolved its effect crashes right afterward'({
    own,
    open,
    decide,
    changeRow,
    untilJob,
  }) {
    await (await open()).holdfast
      .defineJob(JOB, (_, job) => job.effect('a', fail))
      .enqueue(undefined, { id: 'a' });
    await untilJob('a', 'in-doubt');
    own.failRequests(/"effect_id":"a"/);
    await decide('a', { response: 1 });
    await changeRow('a', { due_at: 0 });
    await untilJob('a', 'completed');
  },
  async "an operator can correct a mistyped response until the effect's store callback succeeds"({
    holdfast,
    decide,
    untilJob,
  }) {
    const store = (_: unknown, response: unknown) => Object(response).id ?? fail();
    const jobs = holdfast.defineJob(
      JOB,
      (_, job) => job.effect('a', fail, { payload: null, store }),
      {
        retries: 0,
      },
    );
    await fails(jobs.enqueueAndWait(undefined, { id: 'a' }), 'in-doubt', 'unknown');
    await decide('a', { response: 'ch_1' });
    await untilJob('a', 'failed');
    await decide('a', { response: { id: 'ch_1' } });
    await holdfast.jobs.retry(JOB, 'a');
    assert.deepEqual(
      [
        await jobs.enqueueAndWait(undefined, { id: 'a' }),
        (await holdfast.effects.get('a'))!.responses,
      ],
      ['ch_1', ['ch_1']],
    );
    await fails(decide('a', { response: { id: 'ch_2' } }), 'conflict');
  },
  async "an operator can't replace a response that the external API really returned"({
    holdfast,
    decide,
  }) {
    await fails(holdfast.effect('a', fail), 'in-doubt', 'unknown');
    await decide('a', { response: 'mistyped' });
    assert.deepEqual((await holdfast.effects.list()).items, []);
    await decide('a', { response: 'sent' });
    assert.equal(await holdfast.effect('a', fail), 'sent');
    await holdfast.effect('completed', () => 1);
    await assert.rejects(
      holdfast.effect('unstored', () => 1, { payload: null, store: fail }),
      /bad line/,
    );
    for (const id of ['completed', 'unstored'])
      await fails(decide(id, { response: 2 }), 'conflict');
  },
  async 'resolving an effect resumes its scheduled run, even while the schedule is paused'({
    holdfast,
    decide,
    untilJob,
  }) {
    const schedule = holdfast.defineJob(JOB, (_, job) => job.effect('a', fail), {
      cron: '0 0 1 1 *',
    });
    await fails(schedule.triggerAndWait({ extra: true }), 'in-doubt', 'unknown');
    const { job } = (await holdfast.effects.get('a'))!;
    await sleep(10);
    await holdfast.schedules.pause(JOB);
    await decide('a', { response: 1 });
    await untilJob(job!.id, 'completed');
  },
  async "a schedule still reports an earlier run's failed jobs after a later run"({
    holdfast,
    untilJob,
  }) {
    const jobs = holdfast.defineJob(JOB, fail, { retries: 0 });
    const schedule = holdfast.schedule('billing', '0 0 1 1 *', (tx) =>
      jobs.enqueue(undefined, { id: 'a', tx }),
    );
    const readEarlier = async () => (await holdfast.schedules.list())[0]!.earlierItems;
    await schedule.triggerAndWait({ extra: true });
    await untilJob('a', 'failed');
    assert.deepEqual(await readEarlier(), {});
    await schedule.triggerAndWait({ extra: true });
    assert.deepEqual(await readEarlier(), { failed: 1 });
  },
  async 'with idempotentFor, a job uses its retries before it is in doubt'({ holdfast }) {
    const jobs = holdfast.defineJob(JOB, (_, job) =>
      job.effect('a', () => job.attempt > 1 || fail(), { idempotentFor: '23h' }),
    );
    assert.equal(await jobs.enqueueAndWait(undefined, { id: 'a' }), true);
  },
  async "a late error doesn't wake an in-doubt job, which could otherwise loop forever"({
    holdfast,
    untilJob,
  }) {
    const stop = new Stop();
    await holdfast
      .defineJob(JOB, (_, job) => job.effect('a', () => stop.wait().then(fail), { timeout: '2s' }))
      .enqueue(undefined, { id: 'a' });
    await untilJob('a', 'in-doubt');
    stop.release();
    await until('the error', async () => !(await holdfast.effects.get('a'))!.mayStillCall);
    await sleep(1_500);
    assert.equal((await untilJob('a', 'in-doubt')).attempts, 1);
  },
  async 'abandoning an effect cancels its job, and reopening the effect undoes that'({
    holdfast,
    decide,
    untilJob,
  }) {
    await holdfast
      .defineJob(JOB, (_, job) => job.effect('a', () => job.attempt > 1 || fail()))
      .enqueue(undefined, { id: 'a' });
    await untilJob('a', 'in-doubt');
    await decide('a', 'abandon');
    await untilJob('a', 'cancelled');
    await fails(decide('a', 'call-again'), 'conflict');
    await decide('a', 'reopen');
    await untilJob('a', 'in-doubt');
    await decide('a', 'call-again');
    await untilJob('a', 'completed');
  },
  async 'a job resumes if its effect is abandoned and then reopened before the job is cancelled'({
    holdfast,
    decide,
    untilJob,
  }) {
    const reopen = async (error: unknown) => {
      if (Object(error).code === 'cancelled') {
        await decide('a', 'reopen');
        await decide('a', { response: 1 });
      }
      throw error;
    };
    await holdfast
      .defineJob(JOB, (_, job) => job.effect('a', fail).catch(reopen))
      .enqueue(undefined, { id: 'a' });
    await untilJob('a', 'in-doubt');
    await decide('a', 'abandon');
    await untilJob('a', 'completed');
  },
  async 'resolving a reopened effect resumes all the jobs that share it'({
    holdfast,
    decide,
    untilJob,
  }) {
    const untilBoth = (state: 'in-doubt' | 'cancelled' | 'completed') =>
      Promise.all([untilJob('a', state), untilJob('b', state)]);
    await holdfast
      .defineJob(JOB, (_, job) => job.effect('login', fail))
      .enqueueMany(jobsFor(['a', 'b']));
    await untilBoth('in-doubt');
    await decide('login', 'abandon');
    await untilBoth('cancelled');
    await decide('login', 'reopen');
    await decide('login', { response: 1 });
    await untilBoth('completed');
  },
  async "a delayed duplicate of a cancel or pause request doesn't undo a later retry or resume"({
    holdfast,
    own,
  }) {
    const copies: (() => Promise<unknown>)[] = [];
    const copy = (pattern: RegExp) =>
      own.once(pattern, (send) => send().finally(() => copies.push(send)));
    await holdfast.schedule('yearly', '0 0 1 1 *', nothing).stop();
    await holdfast.defineJob(JOB).enqueue(undefined, { id: 'a' });
    await Promise.all([copy(/"set":\{"paused_at"/), holdfast.schedules.pause('yearly')]);
    await Promise.all([copy(/"set":\{"state":"cancelled"/), holdfast.jobs.cancel(JOB, 'a')]);
    await Promise.all([holdfast.schedules.resume('yearly'), holdfast.jobs.retry(JOB, 'a')]);
    for (const send of copies) await send();
    assert.deepEqual(
      [(await holdfast.schedules.list())[0]!.isPaused, (await holdfast.jobs.get(JOB, 'a'))!.state],
      [false, 'waiting'],
    );
  },
  async 'pausing a schedule reports an unknown outcome if it fails after a lost response'({
    holdfast,
    own,
  }) {
    const [abort, pause] = [new AbortController(), /"set":\{"paused_at"/];
    await holdfast.schedule('yearly', '0 0 1 1 *', nothing).stop();
    const abortAfterRetry = () => own.once(pause, (send) => send().finally(() => abort.abort()));
    void own.loseResponse(pause, async () => void abortAfterRetry());
    const pausing = holdfast.schedules.pause('yearly', { signal: abort.signal });
    await fails(pausing, 'cancelled', 'unknown');
    assert.equal((await holdfast.schedules.list())[0]!.isPaused, true);
  },
  async 'abandoning an effect keeps its response, whether the response arrives earlier or later'({
    holdfast,
    decide,
    untilEffect,
  }) {
    const stop = new Stop();
    const pay = (id: string) =>
      holdfast.effect(id, () => stop.wait().then(() => 'paid'), {
        payload: null,
        store: (_, response) => response,
        timeout: '2s',
      });
    await Promise.all(['before', 'after'].map((id) => fails(pay(id), 'in-doubt', 'unknown')));
    const { version } = await untilEffect('before', 'in-doubt');
    await decide('after', 'abandon');
    stop.release();
    assert.equal((await untilEffect('after', 'late-response')).needsIntervention, true);
    await untilEffect('before', 'responded');
    await fails(holdfast.effects.resolve('before', 'abandon', { version }), 'conflict');
    await decide('before', 'abandon');
    for (const id of ['before', 'after']) {
      await fails(pay(id), 'cancelled', 'unknown');
      assert.deepEqual((await holdfast.effects.get(id))!.responses, ['paid']);
      await decide(id, 'reopen');
      assert.equal(await pay(id), 'paid');
    }
  },
  async 'automatic pruning keeps a failed job and its effects'(scene) {
    const { holdfast, tables } = await scene.open({ retention: '1s' });
    let calls = 0;
    const handler = (_: undefined, job: Job<unknown>) =>
      job
        .effect(job.id, () => ++calls)
        .then(() => job.id === 'completed' || job.attempt > 1 || fail());
    const jobs = holdfast.defineJob(JOB, handler, { retries: 0 });
    await fails(jobs.enqueueAndWait(undefined, { id: 'failed' }), 'job-failed', 'unknown');
    await Promise.all([
      jobs.enqueueAndWait(undefined, { id: 'completed' }),
      holdfast.withIdempotencyKey('completed', nothing),
    ]);
    assert.equal(await scene.backdate('jobs', 'failed'), false);
    assert.equal(await scene.backdate('effects', 'failed'), true);
    const rows = [
      ['jobs', tables.keyOfJob(JOB, 'completed')],
      ['effects', tables.keyOf('completed')],
      ['idempotency_keys', tables.keyOf('completed')],
    ] as const;
    for (const [table, key] of rows) {
      await scene.backdate(table, 'completed');
      await until(`the sweep of ${table}`, async () => !(await tables.read(table, key, {})));
    }
    await holdfast.jobs.retry(JOB, 'failed');
    await jobs.enqueueAndWait(undefined, { id: 'failed' });
    assert.equal(calls, 2);
  },
  async 'an effect keeps its retention period when a process with a shorter one updates it'(scene) {
    const { holdfast, open, decide, untilEffect } = scene;
    const app = (await open({ retention: '400d' })).holdfast;
    for (const id of ['responded', 'reopened'])
      await fails(app.effect(id, fail), 'in-doubt', 'unknown');
    await decide('responded', { response: 1 });
    await decide('reopened', 'abandon');
    await decide('reopened', 'reopen');
    await decide('reopened', 'call-again');
    await holdfast.effect('reopened', () => 1);

    const late = new Stop();
    const call = () => late.wait().then(() => 'late');
    // The default timeout would only make the test longer.
    await fails(app.effect('acknowledged', call, { timeout: '2s' }), 'in-doubt', 'unknown');
    await decide('acknowledged', { response: 'found' });
    late.release();
    await untilEffect('acknowledged', 'late-response');
    await decide('acknowledged', 'acknowledge');

    await assert.rejects(
      app.effect('stored', () => 1, { payload: null, store: fail }),
      /bad line/,
    );
    await holdfast.effect('stored', fail, { payload: null, store: nothing });
    await app.effect('reused', () => 1);
    await holdfast
      .defineJob(JOB, (_, job) => job.effect('reused', fail))
      .enqueueAndWait(undefined, { id: 'a' });

    for (const id of ['responded', 'reopened', 'acknowledged', 'stored', 'reused'])
      assert.deepEqual([id, await readDaysLeft(scene, 'effects', id)], [id, 400]);
  },
  async 'a job keeps its retention period when a process with a shorter one cancels or finishes it'(
    scene,
  ) {
    const { holdfast, open, changeRow, untilJob } = scene;
    const [long, short] = [await open({ retention: '400d' }), await open({ retention: '2d' })];
    await long.holdfast.defineJob(JOB).enqueueMany(jobsFor(['cancelled', 'failed', 'completed']));
    await short.holdfast.defineJob(JOB).enqueue(undefined, { id: 'failed and brief' });
    await holdfast.jobs.cancel(JOB, 'cancelled');
    for (const id of ['failed', 'failed and brief']) await changeRow(id, { state: 'failed' });
    assert.equal(await holdfast.jobs.cancelFailed({ name: JOB }), 2);
    holdfast.defineJob(JOB, nothing);
    // A worker with a longer retention than the process that enqueued the job applies its own.
    await short.holdfast.defineJob(JOB).enqueue(undefined, { id: 'completed and brief' });
    for (const id of ['completed', 'completed and brief']) await untilJob(id, 'completed');
    const days = {
      cancelled: 400,
      failed: 400,
      completed: 400,
      'failed and brief': 2,
      'completed and brief': 30,
    };
    for (const [id, expected] of Object.entries(days))
      assert.deepEqual([id, await readDaysLeft(scene, 'jobs', id)], [id, expected]);
  },
  async 'a page limit can be anything from 1 to 1,000'({ holdfast }) {
    await holdfast.defineJob(JOB).enqueue(undefined, { id: 'a' });
    for (const limit of [1, 1_000])
      assert.equal((await holdfast.jobs.list({ limit })).items.length, 1);
    for (const limit of [0, 1.5, 1_001])
      await fails(holdfast.jobs.list({ limit }), 'invalid-argument');
  },
  async 'waiting for a skipped job throws `cancelled` without suggesting a retry'({
    holdfast,
    changeRow,
  }) {
    const jobs = holdfast.defineJob(JOB);
    await jobs.enqueueMany(jobsFor(['a', 'b']));
    // This is what happens to a scheduled run when a later one replaces it.
    await changeRow('a', { state: 'skipped' });
    await assert.rejects(jobs.enqueueAndWait(undefined, { id: 'a' }), {
      code: 'cancelled',
      message: `The "${JOB}" job "a" was skipped.`,
    });
    // A cancelled job can be retried, so its error does suggest that.
    await holdfast.jobs.cancel(JOB, 'b');
    await assert.rejects(jobs.enqueueAndWait(undefined, { id: 'b' }), {
      code: 'cancelled',
      message: /jobs\.retry/,
    });
  },
  async 'jobs.list returns each job exactly once while the jobs are changing state'({
    holdfast,
    changeRow,
  }) {
    const ids = range(4);
    await holdfast.defineJob(JOB).enqueueMany(jobsFor(ids));
    let isListing = true;
    const changing = ids.map(async (id) => {
      while (isListing)
        for (const state of ['failed', 'completed', 'waiting', 'cancelled'] as const)
          await changeRow(id, { state }).then(() => sleep(1));
    });
    try {
      for (let round = 0; round < 40; round++)
        assert.deepEqual((await holdfast.jobs.list()).items.map(({ id }) => id).sort(), ids);
    } finally {
      isListing = false;
      await Promise.all(changing);
    }
  },
  async "an in-doubt effect's full error appears in effects.get, but not in lists or logs"({
    holdfast,
    own,
    decide,
  }) {
    const call = (): never => {
      throw new Error('secret hang up', { cause: new Error('connection reset') });
    };
    const detail = 'Error: secret hang up\ncaused by Error: connection reset';
    const readDetail = async () => (await holdfast.effects.get('a'))!.errorDetail;
    const doubt = await holdfast.effect('a', call).catch(String);
    assert.equal(await readDetail(), detail);
    const shown = JSON.stringify([doubt, await holdfast.effects.list(), own.logs]);
    assert.equal(shown.includes('secret'), false);
    await decide('a', 'call-again');
    await assert.rejects(holdfast.effect('a', fail, { hadNoEffect: () => true }), /bad line/);
    assert.equal(await readDetail(), detail);
    await decide('a', { response: 1 });
    assert.equal(await readDetail(), undefined);
  },
  async 'an error that arrives after its effect is done is not stored in full'({ holdfast, open }) {
    const [slow, stop] = [await open(), new Stop()];
    const call = (): Promise<string> => stop.wait().then(fail);
    // The default timeout would only make the test longer.
    await slow.holdfast.effect('a', call, { timeout: '2s', recover: () => ({ response: 'paid' }) });
    stop.release();
    await until('the late error', async () => (await holdfast.effects.get('a'))!.error === 'Error');
    assert.equal((await holdfast.effects.get('a'))!.errorDetail, undefined);
  },
  async 'failed jobs can be retried in bulk by parent, and cancelled in bulk by type'({
    holdfast,
    untilJob,
  }) {
    const jobs = holdfast.defineJob(JOB, (_, job) => job.attempt > 1 || fail(), { retries: 0 });
    const parent = { name: 'billing', id: 'may' };
    await holdfast
      .defineJob(parent.name, (_, job) =>
        job.complete((tx) => jobs.enqueueMany(jobsFor(['a', 'b']), { tx })),
      )
      .enqueueAndWait(undefined, { id: parent.id });
    await jobs.enqueue(undefined, { id: 'c' });
    for (const id of ['a', 'b', 'c']) await untilJob(id, 'failed');
    assert.deepEqual(
      (await holdfast.jobs.list({ parent })).items.map((job) => job.parent),
      [parent, parent],
    );
    assert.equal((await holdfast.jobs.retryFailed({ parent })).retried, 2);
    assert.equal(await holdfast.jobs.cancelFailed({ name: JOB }), 1);
    await holdfast.jobs.retry(JOB, 'c');
    for (const id of ['a', 'b', 'c']) await untilJob(id, 'completed');
    for (const action of [holdfast.jobs.retry, holdfast.jobs.restart, holdfast.jobs.cancel]) {
      await fails(action(JOB, 'a'), 'conflict');
      await fails(action(JOB, 'unknown'), 'not-found');
    }
  },
  async 'pages list each job once, starting with jobs that need manual intervention'({
    holdfast,
    changeRow,
  }) {
    await holdfast.defineJob(JOB).enqueueMany(jobsFor(range(1_100)));
    await changeRow('1099', { state: 'failed' });
    await changeRow('0000', { state: 'completed' });
    const ids: string[] = [];
    let after: string | undefined;
    do {
      const page = await holdfast.jobs.list({ after, limit: 366 });
      ids.push(...page.items.map(({ id }) => id));
      after = page.next;
    } while (after);
    assert.deepEqual(ids, ['1099', ...range(1_099).slice(1), '0000']);
    await fails(holdfast.jobs.list({ after: 'nonsense' }), 'invalid-argument');
  },
  async "jobs.list keeps each state's order across page boundaries"({ holdfast, changeRow }) {
    const ids = ['a', 'á', 'ｚ', '😀'];
    const states = ['failed', 'in-doubt', 'completed'] as const;
    for (const state of states) {
      await holdfast.defineJob(JOB).enqueueMany(jobsFor(ids.map((id) => `${state} ${id}`)));
      for (const id of ids) await changeRow(`${state} ${id}`, { state });
    }
    await changeRow('failed 😀', { due_at: 9 });
    await changeRow('in-doubt 😀', { due_at: 9 });
    const listed: string[] = [];
    let after: string | undefined;
    do {
      const page = await holdfast.jobs.list({ after, limit: 3 });
      listed.push(...page.items.map(({ id }) => id));
      after = page.next;
    } while (after);
    assert.deepEqual(listed, [
      ...['😀', 'a', 'á', 'ｚ'].map((id) => `failed ${id}`),
      ...ids.map((id) => `in-doubt ${id}`),
      ...ids.toReversed().map((id) => `completed ${id}`),
    ]);
  },
  async "lists and logs don't reveal payloads, responses, or query parameters"({ holdfast, own }) {
    const error = Object.assign(new Error("insert into users values ('secret')"), {
      sql: '…',
      code: '23505',
    });
    const store = (): never => {
      throw error;
    };
    const jobs = holdfast.defineJob(
      JOB,
      (payload: string, job) => job.effect('a', () => 'secret', { payload, store }),
      { retries: 0 },
    );
    await fails(jobs.enqueueAndWait('secret', { id: 'a' }), 'job-failed', 'unknown');
    const shown = JSON.stringify([
      await holdfast.jobs.list(),
      await holdfast.effects.list(),
      await holdfast.jobs.overview(),
      own.logs,
    ]);
    assert.deepEqual([shown.includes('23505'), shown.includes('secret')], [true, false]);
    assert.match((await jobs.get('a'))!.errorDetail!, /secret/);
  },
});
