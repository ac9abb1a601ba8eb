/**
 * Checks that a burst of calls doesn't fail or interrupt a running job, although it may be slow.
 * These tests use the default settings.
 */
import { setTimeout as sleep } from 'node:timers/promises';
import { beforeAll, describe, expect, onTestFinished, test } from 'vitest';
import { hasPostgres } from '#support/postgres-backend.ts';
import { installed } from '#support/servers/daemon.ts';
import { startMongoShop } from '../database/mongodb.ts';
import type { Server } from '../database/pair.ts';
import type { Guard } from '../database/scene.ts';
import { startMysqlShop, startPostgresShop } from '../database/sql.ts';
import { startSqliteShop } from '../database/sqlite.ts';
import { JOB, range, Scene, Stop } from './scene.ts';

/** `poolSize` is the default of each database's driver. */
const DATABASES = [
  { name: 'PostgreSQL', start: startPostgresShop, poolSize: 10, isPresent: hasPostgres },
  { name: 'MySQL', start: startMysqlShop, poolSize: 10, isPresent: installed('mariadbd') },
  { name: 'SQLite', start: startSqliteShop, poolSize: 1, isPresent: true },
  { name: 'MongoDB', start: startMongoShop, poolSize: 100, isPresent: installed('mongod') },
];
const IDS = range(10_000);

/**
 * Starts a job that keeps saving checkpoints. Call `finish` to let the job complete and get its
 * attempt number, which is 1 if it was never interrupted.
 */
async function startCommitting({ holdfast, writing }: Scene) {
  const started = new Stop();
  const progress = { commits: 0, isWanted: true };
  const result = holdfast
    .defineJob(
      'bystander',
      async (_, job) => {
        void started.wait();
        for (; progress.isWanted; await sleep(20))
          await job.saveCheckpoint(++progress.commits, writing('step'));
        return job.attempt;
      },
      { initialCheckpoint: 0 },
    )
    .enqueueAndWait(undefined);
  result.catch(() => {});
  await started.reached;
  return {
    progress,
    finish(): Promise<number> {
      progress.isWanted = false;
      return result;
    },
  };
}

/**
 * Makes all the calls at once while a job is running, and checks that nothing fails. Returns how
 * many times the job was seen to commit between the first and last result.
 */
async function expectHarmless(
  scene: Scene,
  call: (id: string) => Promise<unknown>,
): Promise<number> {
  const { progress, finish } = await startCommitting(scene);
  const commitsSeen = new Set<number>();
  const results = await Promise.allSettled(
    IDS.map((id) => call(id).then(() => commitsSeen.add(progress.commits))),
  );
  const errors = results.flatMap((one) => (one.status === 'rejected' ? [String(one.reason)] : []));
  expect({ failed: errors.length, errors: [...new Set(errors)], attempt: await finish() }).toEqual({
    failed: 0,
    errors: [],
    attempt: 1,
  });
  return commitsSeen.size - 1;
}

async function countWaiting({ jobs }: Guard): Promise<number | undefined> {
  return (await jobs.overview()).names.find(({ name }) => name === JOB)?.counts.waiting;
}

for (const { name, start, poolSize, isPresent } of DATABASES) {
  describe.skipIf(!isPresent)(`10,000 concurrent calls on ${name}`, { timeout: 580_000 }, () => {
    let server: Server;
    beforeAll(async () => {
      server = await start();
      return () => server.stop();
    }, 600_000);

    async function openScene(): Promise<Scene> {
      const scene = new Scene(server, '');
      onTestFinished(() => scene.close());
      scene.own = await scene.open({ poolSize });
      return scene;
    }

    test.each([
      ['with', (id: string) => `account/${id}`],
      ['without', () => undefined],
    ])('enqueue jobs %s ordering keys while a running job keeps committing', async (_, toKey) => {
      const scene = await openScene();
      const jobs = scene.holdfast.defineJob(JOB);
      const commits = await expectHarmless(scene, (id) =>
        jobs.enqueue(undefined, { id, orderingKey: toKey(id) }),
      );
      expect(commits).toBeGreaterThan(1);
      expect(await countWaiting(scene.holdfast)).toBe(IDS.length);
    });

    test('run effects while a running job keeps committing', async () => {
      const scene = await openScene();
      const commits = await expectHarmless(scene, (id) => scene.holdfast.effect(id, () => 'sent'));
      expect(commits).toBeGreaterThan(1);
    });

    // All transactions wait for the pool in one queue, so the job can't be expected to commit until
    // these calls are done.
    test('commit with idempotency keys without interrupting a running job', async () => {
      const scene = await openScene();
      await expectHarmless(scene, (id) => scene.holdfast.withIdempotencyKey(id, scene.writing(id)));
    });
  });
}
