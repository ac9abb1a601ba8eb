/** Tests how delayed jobs and ordering keys appear to operators. */
import assert from 'node:assert/strict';
import { fails, nothing } from '../../database/scene.ts';
import { type Case, cases, fail, JOB, range, type Scene, Stop } from '../scene.ts';

const KEY = { orderingKey: 'account/7' };

function jobsWithKey(ids: readonly string[]) {
  return ids.map((id) => ({ id, ...KEY }));
}

async function readKey({ holdfast }: Scene, id: string): Promise<unknown[]> {
  const { keyHolder, waitingForKey } = (await holdfast.jobs.get(JOB, id))!;
  return [keyHolder, waitingForKey];
}

async function readSummary({ holdfast }: Scene) {
  return (await holdfast.jobs.overview()).names.find(({ name }) => name === JOB)!;
}

export const OPERATOR_KEY_CASES: Case[] = cases([], {
  async 'list can filter by an ordering key and a parent at once'({ holdfast }) {
    const jobs = holdfast.defineJob(JOB);
    await jobs.enqueue(undefined, { id: 'unrelated', ...KEY });
    await holdfast
      .defineJob('parent', (_, job) =>
        job.complete((tx) => jobs.enqueue(undefined, { id: 'child', ...KEY, tx })),
      )
      .enqueueAndWait(undefined, { id: 'a' });
    const parent = { name: 'parent', id: 'a' };
    const { items } = await holdfast.jobs.list({ name: JOB, ...KEY, parent });
    assert.deepEqual(
      items.map(({ id }) => id),
      ['child'],
    );
  },
  async 'get tells which job holds the ordering key and how many are waiting for it'(scene) {
    const stop = new Stop();
    const jobs = scene.holdfast.defineJob(JOB, stop.wait);
    await jobs.enqueueMany(jobsWithKey(['a', 'b', 'c']));
    await jobs.enqueue(undefined, { id: 'later', ...KEY, delay: '1h' });
    await jobs.enqueue(undefined, { id: 'other', orderingKey: 'account/8', delay: '1h' });
    await stop.reached;
    for (const id of ['a', 'c', 'later'])
      assert.deepEqual(await readKey(scene, id), [{ id: 'a', state: 'running' }, 2]);
    assert.deepEqual(await readKey(scene, 'other'), [undefined, 0]);
    stop.release();
    await scene.untilJob('c', 'completed');
    assert.deepEqual(await readKey(scene, 'a'), [undefined, 0]);
  },
  async 'a retried job that still holds its ordering key is counted once, as a waiting job'(scene) {
    await scene.holdfast.defineJob(JOB).enqueue(undefined, { id: 'a', ...KEY });
    await scene.changeRow('a', { state: 'failed', has_key: true });
    assert.deepEqual(await readKey(scene, 'a'), [undefined, 0]);
    await scene.holdfast.jobs.retry(JOB, 'a');
    assert.deepEqual(await readKey(scene, 'a'), [undefined, 1]);
  },
  async 'get stops counting the jobs that wait for an ordering key at 1,000'(scene) {
    await scene.holdfast.defineJob(JOB).enqueueMany(jobsWithKey(range(1_010)));
    assert.deepEqual(await readKey(scene, '1005'), [undefined, 1_000]);
  },
  async 'get takes one round trip for a job without an ordering key'(scene) {
    await scene.holdfast.defineJob(JOB).enqueue(undefined, { id: 'a' });
    let reads = 0;
    scene.own.intercept = (text, send) => {
      if (/"kind":"(select|union|count)","table":"jobs"/.test(text)) reads++;
      return send();
    };
    assert.deepEqual(await readKey(scene, 'a'), [undefined, undefined]);
    assert.equal(reads, 1);
  },
  async "list pages through one ordering key's jobs in the order they were enqueued"({
    holdfast,
    changeRow,
  }) {
    const jobs = holdfast.defineJob(JOB);
    await jobs.enqueue(undefined, { id: 'later', ...KEY, delay: '1h' });
    await jobs.enqueueMany(jobsWithKey(['old', 'new', 'z', 'y', 'x']));
    await jobs.enqueue(undefined, { id: 'w', ...KEY });
    await jobs.enqueue(undefined, { id: 'other key', orderingKey: 'account/8' });
    await jobs.enqueue(undefined, { id: 'no key' });
    await holdfast.defineJob('export').enqueue(undefined, { id: 'other type', ...KEY });
    for (const id of ['old', 'new']) await changeRow(id, { state: 'completed' });
    await changeRow('z', { state: 'in-doubt', has_key: true });
    for (const limit of [1, 2, 100]) {
      const ids: string[] = [];
      let after: string | undefined;
      do {
        const page = await holdfast.jobs.list({ name: JOB, ...KEY, limit, after });
        ids.push(...page.items.map(({ id }) => id));
        after = page.next;
      } while (after !== undefined);
      assert.deepEqual(ids, ['z', 'y', 'x', 'w', 'later', 'new', 'old']);
    }
    const { items } = await holdfast.jobs.list({ name: JOB, ...KEY, state: 'delayed' });
    assert.deepEqual(
      items.map(({ id }) => id),
      ['later'],
    );
  },
  async "list rejects an empty ordering key, a key without a job name, and another list's cursor"({
    holdfast,
  }) {
    await holdfast.defineJob(JOB).enqueueMany(jobsWithKey(['a', 'b']));
    const { next: after } = await holdfast.jobs.list({ limit: 1 });
    for (const options of [KEY, { name: JOB, orderingKey: '' }, { name: JOB, ...KEY, after }])
      await fails(holdfast.jobs.list(options), 'invalid-argument');
  },
  async 'the overview counts an ordering key as blocked until its in-doubt job is resolved'(scene) {
    const jobs = scene.holdfast.defineJob(JOB, (_, job) =>
      job.effect(job.id, job.id === 'b' ? nothing : fail),
    );
    await jobs.enqueueMany([...jobsWithKey(['a', 'b']), { id: 'no key' }]);
    for (const id of ['a', 'no key']) await scene.untilJob(id, 'in-doubt');
    assert.equal((await readSummary(scene)).blockedKeys, 1);
    assert.deepEqual(await readKey(scene, 'b'), [{ id: 'a', state: 'in-doubt' }, 1]);
    await scene.decide('a', { response: null });
    await scene.untilJob('b', 'completed');
    assert.equal((await readSummary(scene)).blockedKeys, 0);
  },
  async "a delayed job is only reported as lacking a worker once it's been due for a minute"(
    scene,
  ) {
    await scene.holdfast.defineJob(JOB).enqueue(undefined, { id: 'a', delay: '1h' });
    const nowMs = scene.own.tables.now();
    for (const [dueInMs, lacksWorker] of [
      [3_600_000, false],
      [-1_000, false],
      [-61_000, true],
    ] as const) {
      await scene.changeRow('a', { due_at: nowMs + dueInMs, updated_at: nowMs - 86_400_000 });
      assert.deepEqual(await readSummary(scene), {
        name: JOB,
        counts: { delayed: 1 },
        stalled: 0,
        blockedKeys: 0,
        workers: 0,
        lacksWorker,
      });
    }
  },
});
