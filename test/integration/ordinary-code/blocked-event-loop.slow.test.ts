/** CPU-heavy jobs on real processes, with default settings. */
import { fork } from 'node:child_process';
import { once } from 'node:events';
import { rmSync } from 'node:fs';
import { describe, type TestContext, test } from 'vitest';
import { freshDirectory, installed } from '#support/servers/daemon.ts';
import { STORES, type StoreName } from '#support/stores/index.ts';
import { SOURCE_FLAGS } from '../../../scripts/source.mjs';
import { times } from './app.ts';
import type { Message, Settings } from './cpu-worker.ts';

const LIMIT = { timeout: 240_000 };
const NEEDS = { postgres: ['initdb'], mysql: ['mariadbd'], mongodb: ['mongod'], sqlite: [] };

async function setUp({ onTestFinished, skip }: TestContext, store: StoreName) {
  skip(!installed(...NEEDS[store]));
  const scratch = freshDirectory('cpu');
  onTestFinished(() => rmSync(scratch, { recursive: true }));
  const cleanup = (stop: () => unknown) => onTestFinished(async () => void (await stop()));
  const database = await STORES[store]();
  const { address } = await database.start({ scratch, cleanup });
  const notes = await database.open(address);
  const holdfast = await notes.guard({});
  cleanup(() => holdfast.close().then(notes.close));
  const [computed, logs]: [string[], string[]] = [[], []];
  const startReplica = async (settings: Omit<Settings, 'store' | 'address'>) => {
    const args = [JSON.stringify({ store, address, ...settings })];
    const child = fork(new URL('cpu-worker.ts', import.meta.url), args, { execArgv: SOURCE_FLAGS });
    const exited = once(child, 'exit');
    cleanup(() => child.kill('SIGKILL') && exited);
    child.on('message', (message: Message) => {
      if (message === 'ready') return;
      if ('log' in message) logs.push(message.log);
      else computed.push(message.computed);
    });
    await once(child, 'message');
    return child;
  };
  return { jobs: holdfast.defineJob('render'), notes, computed, logs, startReplica };
}

describe.concurrent('jobs that block the event loop', LIMIT, () => {
  const usual = {
    store: 'postgres',
    replicas: 2,
    stepMs: 2_000,
    shape: 'before the commit',
  } as const;
  test.for<Omit<Settings, 'address' | 'pages'> & { replicas: number }>([
    { ...usual, stepMs: 4_500 },
    { ...usual, replicas: 1 },
    usual,
    { ...usual, shape: 'inside the commit' },
    { ...usual, replicas: 1, shape: 'after a download' },
    { ...usual, shape: 'after a download' },
    ...(['mysql', 'mongodb', 'sqlite'] as const).flatMap((store) => [
      { ...usual, store },
      { ...usual, store, shape: 'after a download' } as const,
    ]),
  ])(
    'no page is computed twice on $store when $replicas replicas block for $stepMs ms $shape',
    async ({ store, replicas, ...settings }, context) => {
      const { expect } = context;
      const { jobs, notes, computed, logs, startReplica } = await setUp(context, store);
      const ids = times(5, String);
      const pages = ids.flatMap((id) => times(3, (at) => `${id}/${at}`));
      await Promise.all(times(replicas, () => startReplica({ pages: 3, ...settings })));
      await jobs.enqueueMany(ids.map((id) => ({ id })));
      await Promise.all(ids.map((id) => jobs.enqueueAndWait(undefined, { id })));
      expect(computed.sort(), logs.join('\n')).toEqual(pages);
      expect(Object.keys(await notes.readAll()).sort()).toEqual(pages);
      expect(logs).toEqual([]);
    },
  );

  const together = {
    store: 'postgres',
    pages: 2,
    stepMs: 2_400,
    shape: 'after a download',
  } as const;
  test.for<Omit<Settings, 'address'>>([
    ...(['postgres', 'mysql', 'mongodb', 'sqlite'] as const).map((store) => ({
      ...together,
      store,
    })),
    { ...together, stepMs: 4_500 },
    { ...together, stepMs: 4_500, pages: 1, shape: 'while the pool is busy' },
    { ...together, stepMs: 4_500, store: 'mongodb' },
    { ...together, stepMs: 4_500, store: 'sqlite' },
    { ...together, stepMs: 3_000, pages: 1, shape: 'before returning' },
  ])(
    'a worker keeps its five jobs on $store when each one blocks for $stepMs ms $shape',
    async ({ store, ...settings }, context) => {
      const { expect } = context;
      const { jobs, computed, logs, startReplica } = await setUp(context, store);
      const ids = times(5, String);
      const pages = ids.flatMap((id) => times(settings.pages, (at) => `${id}/${at}`));
      const standby = await startReplica({ ...settings, isStandby: true });
      await jobs.enqueueMany(ids.map((id) => ({ id })));
      await startReplica(settings);
      await expect.poll(() => computed.length, { timeout: 30_000 }).toBeGreaterThan(0);
      standby.send('start');
      await Promise.all(ids.map((id) => jobs.enqueueAndWait(undefined, { id })));
      expect(computed.sort(), logs.join('\n')).toEqual(pages);
      expect(logs).toEqual([]);
    },
  );

  const LONG_STEP = { pages: 1, stepMs: 15_000, shape: 'before the commit' } as const;

  test('a job that blocks for 15 seconds still commits if no other worker has taken it', async (context) => {
    const { jobs, notes, computed, logs, startReplica } = await setUp(context, 'postgres');
    await startReplica(LONG_STEP);
    await jobs.enqueueAndWait(undefined, { id: 'a' });
    context.expect([computed, logs]).toEqual([['a/0'], []]);
    context.expect(await notes.readAll()).toEqual({ 'a/0': 'stored' });
  });

  test.for(['postgres', 'mysql'] as const)(
    'blocking for too long inside a transaction on %s logs the cause and the fix',
    async (store, context) => {
      const { jobs, logs, startReplica } = await setUp(context, store);
      await startReplica({ ...LONG_STEP, shape: 'inside the commit' });
      await jobs.enqueue(undefined, { id: 'a' });
      await context.expect
        .poll(() => logs.join('\n'), { timeout: 150_000 })
        .toMatch(/event loop was blocked .* steps shorter than 5 s/);
      if (store === 'postgres')
        context.expect((await jobs.get('a'))!.error).toContain('outside the transaction');
    },
  );

  test('a worker that loses its job by blocking for too long logs the cause and the fix', async (context) => {
    const { expect } = context;
    const { jobs, computed, logs, startReplica } = await setUp(context, 'postgres');
    await startReplica({ ...LONG_STEP, stepMs: 25_000 });
    await jobs.enqueue(undefined, { id: 'a' });
    await expect.poll(() => computed, { timeout: 30_000 }).toHaveLength(1);
    await startReplica({ ...LONG_STEP, stepMs: 0 });
    await jobs.enqueueAndWait(undefined, { id: 'a' });
    await expect
      .poll(() => logs.join('\n'), { timeout: 40_000 })
      .toMatch(
        /event loop was blocked .* for 2\d\.\d s .* steps shorter than 5 s .* worker thread/,
      );
    expect(await jobs.get('a')).toMatchObject({ attempts: 2, commits: 1 });
  });
});
