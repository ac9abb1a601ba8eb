/**
 * Tests everyday Vendure tasks, triggered the same way as from its dashboard. Runs in a copy of
 * `examples/vendure-scheduler`.
 */
import assert from 'node:assert/strict';
import { test } from 'node:test';
import { setTimeout as sleep } from 'node:timers/promises';
import {
  bootstrapWorker,
  EventBus,
  JobQueueService,
  ProductEvent,
  ProductService,
  ScheduledTask,
  SchedulerService,
  TransactionalConnection,
} from '@vendure/core';
import { config } from './config.ts';

/** The body of the scheduled task named `custom`. Each test replaces it. */
let work;
const execute = ({ scheduledContext }) => work(scheduledContext);
config.schedulerOptions.tasks.push(
  new ScheduledTask({ id: 'custom', schedule: '0 3 29 2 *', execute }),
);
const worker = await bootstrapWorker(config);
const { app } = worker;
const scheduler = app.get(SchedulerService);
const connection = app.get(TransactionalConnection);
const processed = [];
const queue = await app
  .get(JobQueueService)
  .createQueue({ name: 'mail', process: async ({ data }) => processed.push(data.to) });
await worker.startJobQueue();

const create = (ctx, name) =>
  app.get(ProductService).create(ctx, {
    translations: [{ languageCode: 'en', name, slug: crypto.randomUUID(), description: '' }],
  });
const count = (name) =>
  connection.rawConnection.getRepository('ProductTranslation').countBy({ name });
const readTask = async (id) => (await scheduler.getTaskList()).find((task) => task.id === id);

/** Polls without a timeout, because the proof already limits the total time. */
async function until(condition) {
  while (!(await condition())) await sleep(50);
}

async function runTask(id) {
  // A worker stores its schedules in the background, so they may not be listed right after it
  // starts.
  await until(() => readTask(id));
  const before = (await readTask(id)).lastExecutedAt;
  assert.deepEqual(await scheduler.runTask(id), { success: true });
  await until(async () => (await readTask(id)).lastExecutedAt > before);
  return (await readTask(id)).lastResult;
}

async function succeed(body) {
  work = (ctx) => body(ctx).then(() => 'done');
  assert.equal(await runTask('custom'), 'done');
}

test('parallel transactions commit', async () => {
  const createOne = (ctx) => connection.withTransaction(ctx, (tx) => create(tx, 'parallel'));
  await succeed((ctx) => Promise.all([ctx, ctx, ctx, ctx].map(createOne)));
  assert.equal(await count('parallel'), 4);
});

test('a task catches the error of one bad item, and keeps the others', async () => {
  const codes = [];
  await succeed(async (ctx) => {
    for (const name of ['good', null, 'good'])
      await create(ctx, name).catch(({ code }) => codes.push(code));
  });
  assert.deepEqual([await count('good'), codes], [2, ['23502']]);
});

test('a job is queued within a transaction, on its connection or on another', async () => {
  await succeed((ctx) =>
    connection.withTransaction(ctx, async (tx) => {
      await create(tx, 'announced');
      await queue.add({ to: 'within' }, { ctx: tx });
      await queue.add({ to: 'beside' });
    }),
  );
  await until(() => processed.length === 2);
  assert.equal(await count('announced'), 1);
});

test('a subscriber can write both while the task is finishing and afterward', async () => {
  let hasEnded = false;
  let writing;
  const write = async (ctx) => {
    await create(ctx, 'subscribed');
    await until(() => hasEnded);
    await create(ctx, 'subscribed');
  };
  const events = app.get(EventBus).ofType(ProductEvent);
  const subscription = events.subscribe(({ ctx }) => {
    subscription.unsubscribe();
    writing = write(ctx);
  });
  await succeed((ctx) => connection.withTransaction(ctx, (tx) => create(tx, 'published')));
  hasEnded = true;
  await writing;
  assert.equal(await count('subscribed'), 2);
});

for (const id of ['clean-sessions', 'clean-jobs', 'clean-orphaned-settings-store']) {
  test(`the built-in task ${id} succeeds`, async () => {
    assert.equal((await runTask(id)).error, undefined);
  });
}

test('a failed task shows its error, and its next run succeeds', async () => {
  work = () => Promise.reject(new Error('no supplier'));
  assert.match((await runTask('custom')).error, /no supplier/);
  await succeed((ctx) => create(ctx, 'again'));
});

test('a task is disabled and enabled', async () => {
  for (const enabled of [false, true])
    assert.equal((await scheduler.updateTask({ id: 'custom', enabled })).enabled, enabled);
});

test('a shutdown lets a running task finish its writes', async () => {
  let writing;
  work = (ctx) => {
    writing = sleep(500).then(() => create(ctx, 'last'));
    return writing;
  };
  await scheduler.runTask('custom');
  await until(() => writing !== undefined);
  await app.close();
  await writing;
});
