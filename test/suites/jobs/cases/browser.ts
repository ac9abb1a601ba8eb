/** Tests the queries behind the console's job pages. */
import assert from 'node:assert/strict';
import { type JobChange, newJob } from '../../../../packages/holdfast/src/jobs/job-rows.ts';
import { insert, update } from '../../../../packages/holdfast/src/jobs/store/statements.ts';
import { inBatches } from '../../../../packages/holdfast/src/jobs/store/tables.ts';
import type { JobId, JobState } from '../../../../packages/holdfast/src/model/jobs.ts';
import { nothing } from '../../database/scene.ts';
import { type Case, cases, fail, JOB, range, type Scene, Stop } from '../scene.ts';

const KEY = { orderingKey: 'account/7' };

async function addRows({ own: { tables } }: Scene, jobs: readonly (JobId & JobChange)[]) {
  const rows = jobs.map((job) => ({ ...newJob(tables, job), ...job }));
  for (const batch of inBatches(rows, tables.host.requireStore().insertRowsMax))
    await tables.run([insert('jobs', batch)], {});
}

function label({ name, id }: JobId): string {
  return `${name} ${id}`;
}

async function listAll(
  { holdfast }: Scene,
  state: JobState | undefined,
  limit: number,
): Promise<string[]> {
  const labels: string[] = [];
  let after: string | undefined;
  do {
    const page = await holdfast.jobBrowser.list({ state, limit, after });
    labels.push(...page.items.map(label));
    after = page.next;
  } while (after !== undefined);
  return labels;
}

export const BROWSER_CASES: Case[] = cases([], {
  async 'the console lists a job once if it finishes while the page is being read'(scene) {
    const { holdfast, own, changeRow } = scene;
    await addRows(scene, [{ name: JOB, id: 'a', state: 'running' }]);
    void own.once(/"state":"running"/, (send) =>
      send().finally(() => changeRow('a', { state: 'completed' })),
    );
    const { items } = await holdfast.jobBrowser.list({ name: JOB });
    assert.deepEqual(
      items.map(({ id, state }) => [id, state]),
      [['a', 'completed']],
    );
  },
  async 'the console pages through all job types by time, even if times and IDs are equal'(scene) {
    const inOrder = [
      { name: 'c', id: 'z', due_at: 1_000 },
      { name: 'a', id: 'x', due_at: 2_000 },
      { name: 'a', id: 'y', due_at: 2_000 },
      { name: 'b', id: 'x', due_at: 2_000 },
      { name: 'c', id: 'x', due_at: 2_000 },
      { name: 'a', id: 'a', due_at: 2_001 },
    ];
    const finished = inOrder.map((job) => ({ ...job, id: `${job.id}!`, state: 'failed' as const }));
    const states = ['waiting', 'suspect', 'queued'] as const;
    await addRows(scene, [
      ...inOrder.map((job, at) => ({ ...job, state: states[at % states.length]! })),
      ...finished,
    ]);
    for (const limit of [1, 2, 5, 100]) {
      assert.deepEqual(
        await listAll(scene, undefined, limit),
        [...finished.toReversed(), ...inOrder].map(label),
      );
      assert.deepEqual(await listAll(scene, 'waiting', limit), inOrder.map(label));
      assert.deepEqual(await listAll(scene, 'failed', limit), finished.map(label).reverse());
    }
    const { items } = await scene.holdfast.jobBrowser.list({ name: 'c', state: 'waiting' });
    assert.deepEqual(items.map(label), ['c z', 'c x']);
  },
  async 'the console finds every job type, whether it has many jobs or few'(scene) {
    const small = range(120).map((at) => `type ${at}`);
    await addRows(scene, [
      ...['first', 'zoo'].flatMap((name) => range(60).map((id) => ({ name, id }))),
      ...small.map((name) => ({ name, id: 'only' })),
    ]);
    const { types } = await scene.holdfast.jobBrowser.activity({});
    assert.deepEqual(types, ['first', ...small, 'zoo']);
    assert.equal(new Set(await listAll(scene, 'waiting', 100)).size, 240);
  },
  async 'the console counts jobs by state, for one type or one ordering key'(scene) {
    const { holdfast } = scene;
    const jobs = holdfast.defineJob(JOB);
    await jobs.enqueueMany([{ id: 'a', ...KEY }, { id: 'b' }, { id: 'c', ...KEY, delay: '1h' }]);
    await addRows(scene, [{ name: 'export', id: 'a', state: 'completed' }]);
    const { count } = holdfast.jobBrowser;
    assert.deepEqual(await count({}), { waiting: 2, delayed: 1, completed: 1 });
    assert.deepEqual(await count({ name: 'export' }), { completed: 1 });
    assert.deepEqual(await count({ name: JOB, ...KEY }), { waiting: 1, delayed: 1 });
  },
  async 'a search reports more matches even if the first job type exactly fills the page'(scene) {
    const { holdfast } = scene;
    await holdfast.defineJob('a').enqueueMany(range(50).map((id) => ({ id, ...KEY })));
    await holdfast.defineJob('b').enqueue(undefined, KEY);
    const { items, hasMore } = await holdfast.jobBrowser.search(KEY.orderingKey, {});
    assert.deepEqual([items.length, hasMore], [50, true]);
  },
  async 'the console searches all job types by ID and ordering key'(scene) {
    const { holdfast } = scene;
    await holdfast.defineJob(JOB).enqueueMany([
      { id: 'Order/1', ...KEY },
      { id: 'account/7', ...KEY },
    ]);
    await holdfast.defineJob('export').enqueueMany([{ id: 'Order/1' }, { id: 'Order/12', ...KEY }]);
    await addRows(scene, [{ name: JOB, id: 'expired', state: 'completed', expires_at: 1 }]);
    const search = async (text: string) => {
      const { items, isExact, typesWithKey } = await holdfast.jobBrowser.search(text, {});
      return [isExact, typesWithKey, items.map(label).sort()];
    };
    const ofKey = ['export Order/12', 'import Order/1', 'import account/7'];
    assert.deepEqual(await search('Order/1'), [true, [], ['export Order/1', 'import Order/1']]);
    assert.deepEqual(await search('account/7'), [true, ['export', JOB], ofKey]);
    assert.deepEqual(await search('order/12'), [false, [], ['export Order/12']]);
    assert.deepEqual(await search('account/'), [false, [], ofKey]);
    for (const text of ['expired', "'; --", 'x'.repeat(600)])
      assert.deepEqual(await search(text), [false, [], []]);
  },
  async "the console doesn't show another namespace's jobs"(scene) {
    const other = await scene.open({ namespace: `${scene.namespace}other/` });
    await other.holdfast.defineJob(JOB).enqueue(undefined, { id: 'theirs', ...KEY });
    await scene.holdfast.defineJob(JOB).enqueue(undefined, { id: 'ours' });
    const { search, count } = scene.holdfast.jobBrowser;
    for (const text of ['theirs', 'the', KEY.orderingKey])
      assert.deepEqual((await search(text, {})).items, []);
    assert.deepEqual(await count({}), { waiting: 1 });
    assert.deepEqual(await listAll(scene, 'waiting', 10), ['import ours']);
  },
  async 'the console shows which jobs are ahead of a waiting job'({ holdfast }) {
    const stop = new Stop();
    const jobs = holdfast.defineJob(JOB, stop.wait);
    await jobs.enqueueMany(['z', 'y', 'x', 'w'].map((id) => ({ id, ...KEY })));
    await stop.reached;
    const { list, history } = holdfast.jobBrowser;
    const { items } = await list({ name: JOB, ...KEY });
    assert.deepEqual(
      items.map(({ waitingFor }) => waitingFor),
      [undefined, 'z', 'z', 'z'],
    );
    assert.equal((await history({ name: JOB, id: 'y' }, {}))!.ahead, undefined);
    assert.deepEqual((await history({ name: JOB, id: 'w' }, {}))!.ahead, { count: 2, lastId: 'x' });
    stop.release();
  },
  async "the console lists a job's own effects, both open and finished"(scene) {
    const jobs = scene.holdfast.defineJob(JOB, async (_, job) => {
      await job.effect(`reserve/${job.id}`, nothing);
      await job.effect(`charge/${job.id}`, fail);
    });
    await jobs.enqueueMany([{ id: 'a' }, { id: 'b' }]);
    for (const id of ['a', 'b']) await scene.untilJob(id, 'in-doubt');
    const readEffects = async () => {
      const { effects } = (await scene.holdfast.jobBrowser.history({ name: JOB, id: 'a' }, {}))!;
      return effects.map(({ id, state }) => `${id} ${state}`).sort();
    };
    assert.deepEqual(await readEffects(), ['charge/a in-doubt', 'reserve/a completed']);
    await scene.decide('charge/a', { response: null });
    await scene.untilJob('a', 'completed');
    assert.deepEqual(await readEffects(), ['charge/a completed', 'reserve/a completed']);
  },
  async "the console's chart counts completed and failed jobs by when they finished"(scene) {
    await scene.holdfast.jobs.get(JOB, 'any');
    const nowMs = scene.own.tables.now();
    const finished = (agoMs: number) => ({
      due_at: nowMs - agoMs - 500,
      started_at: nowMs - agoMs - 250,
      updated_at: nowMs - agoMs,
    });
    await addRows(scene, [
      ...range(150).map((id) => ({ name: JOB, id, state: 'completed' as const, ...finished(0) })),
      { name: 'export', id: 'a', state: 'failed', ...finished(600_000) },
      { name: 'export', id: 'too old', state: 'failed', ...finished(2 * 86_400_000) },
      { name: 'export', id: 'cancelled', state: 'cancelled', ...finished(0) },
    ]);
    const read = async (name?: string) => {
      const { buckets, durations, cutoffMs } = await scene.holdfast.jobBrowser.activity({ name });
      const used = buckets.filter(({ completed, failed }) => completed + failed > 0);
      return [used.map(({ completed, failed }) => `${completed}/${failed}`), durations, cutoffMs];
    };
    assert.deepEqual(await read(), [['0/1', '150/0'], { medianMs: 250, p95Ms: 250 }, undefined]);
    assert.deepEqual(await read('export'), [['0/1'], undefined, undefined]);
  },
  async "a large batch of old jobs doesn't crowd recent jobs out of the console's chart or search"(
    scene,
  ) {
    await scene.holdfast.jobs.get(JOB, 'any');
    const nowMs = scene.own.tables.now();
    const completed = (name: string, id: string, agoMs: number) => {
      const atMs = nowMs - agoMs;
      return { name, id, state: 'completed' as const, due_at: atMs, updated_at: atMs };
    };
    await addRows(scene, [
      ...range(150).map((id) => completed('newsletter', id, 3 * 86_400_000)),
      ...range(450).map((_, at) => completed(JOB, `customer/${at}/jan`, at * 60_000)),
    ]);
    const { activity, search } = scene.holdfast.jobBrowser;
    const { buckets } = await activity({});
    assert.equal(
      buckets.reduce((sum, bucket) => sum + bucket.completed, 0),
      450,
    );
    assert.deepEqual((await search('/440/', {})).items.map(label), ['import customer/440/jan']);
  },
  async "the console lists an effect that's resolved long after its job stopped"(scene) {
    const jobs = scene.holdfast.defineJob(JOB, (_, job) => job.effect('charge', fail));
    await jobs.enqueue(undefined, { id: 'a' });
    await scene.untilJob('a', 'in-doubt');
    await scene.holdfast.jobs.cancel(JOB, 'a');
    const { tables } = scene.own;
    const set = { updated_at: tables.now() - 3_600_000 };
    await tables.run([update('jobs', { where: { key: tables.keyOfJob(JOB, 'a') }, set })], {});
    await scene.decide('charge', { response: null });
    const { effects } = (await scene.holdfast.jobBrowser.history({ name: JOB, id: 'a' }, {}))!;
    assert.deepEqual(
      effects.map(({ id, state }) => `${id} ${state}`),
      ['charge completed'],
    );
  },
});
