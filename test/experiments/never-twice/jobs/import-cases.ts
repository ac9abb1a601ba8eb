/**
 * Fault scenarios for a fleet that runs imports. Every page must be stored once, without manual
 * intervention.
 */
import assert from 'node:assert/strict';
import { setTimeout as pause } from 'node:timers/promises';
import { Fleet } from './fleet.ts';
import { checkImports, describeImport, endImports, startImports, waitForPages } from './imports.ts';
import { TTL_MS } from './messages.ts';
import type { ReplicaOptions, Scene } from './scene.ts';
import type { Counts } from './stage.ts';
import { unlessStuck, until } from './waiting.ts';

const IMPORTS = 4;
/**
 * More than a job's limits on retries and crashes, so the job fails if a deployment counts as
 * either.
 */
const DEPLOYMENTS = 6;

function openFleet(scene: Scene, options?: ReplicaOptions): Promise<Fleet> {
  return new Fleet(scene, (worker) => worker.call('defineImport', scene.name), options).open();
}

async function beginImports(scene: Scene): Promise<string[]> {
  const ids = scene.listIds(IMPORTS);
  await startImports(scene, ids);
  await waitForPages(scene, ids);
  return ids;
}

/**
 * Kills one process right after it commits the transaction that enqueues a job, and another in the
 * middle of `enqueueAndWait`. Both jobs must finish without being enqueued again.
 */
export async function killStarters(scene: Scene): Promise<Counts> {
  const { name } = scene;
  const [web, script, worker] = await Promise.all([scene.start(), scene.start(), scene.start()]);
  await web.call('uploadInOwnTransaction', name, describeImport(scene));
  await web.kill();
  await script.call('defineImport', name, { worker: false });
  void script.try('run', name, `${name}/run`, describeImport(scene));
  await waitForPages(scene, [`${name}/run`]);
  await script.kill();
  await worker.call('defineImport', name);
  return await checkImports(scene, [name, `${name}/run`]);
}

export async function killRun(scene: Scene): Promise<Counts> {
  const fleet = await new Fleet(scene, (worker) =>
    worker.call('scheduleImport', scene.name, describeImport(scene)),
  ).open();
  const victim = await until(() => fleet.workers.find(({ commits }) => commits.size > 0), 'a run');
  await victim.kill();
  const ids = [...victim.commits.keys()];
  await waitForPages(scene, ids);
  const begun = new Set(fleet.workers.flatMap(({ commits }) => [...commits.keys()]));
  assert.equal(begun.size, 1, 'a later run has overtaken the killed one');
  return await checkImports(scene, ids);
}

export async function deploy(scene: Scene): Promise<Counts> {
  const fleet = await openFleet(scene);
  const ids = await beginImports(scene);
  for (let count = 0; count < DEPLOYMENTS; count++) {
    await fleet.deploy();
    await waitForPages(scene, ids, 1);
  }
  const counts = await checkImports(scene, ids);
  assertNoFailedAttempt(scene);
  return { ...counts, 'rolling deployments': DEPLOYMENTS };
}

export async function restore(scene: Scene): Promise<Counts> {
  const { database } = scene.place;
  const fleet = await openFleet(scene);
  const ids = await beginImports(scene);
  // After the first restore, the rows still name the attempts that are running, but with outdated
  // commit counts.
  await database.backUp();
  await restoreUnder(scene, ids);
  // After the second restore, the rows name attempts whose workers are gone, and a job that a
  // caller is waiting for is missing.
  await fleet.deploy();
  const late = `${scene.name}/late`;
  const outcome = fleet.workers[0]!.try('run', scene.name, late, describeImport(scene));
  await waitForPages(scene, [late]);
  await restoreUnder(scene, ids);
  // A missing job could also have been pruned, so Holdfast leaves it to the caller to enqueue it
  // again.
  assert.equal((await unlessStuck(outcome, 'the lost job')).code, 'not-found');
  assert.equal(await scene.place.holdfast.jobs.get(scene.name, late), undefined);
  await startImports(scene, [late]);
  await waitForPages(scene, [late]);
  return { ...(await checkImports(scene, [...ids, late])), restores: 2 };
}

async function restoreUnder(scene: Scene, ids: readonly string[]): Promise<void> {
  const { database } = scene.place;
  await waitForPages(scene, ids, 4);
  const before = Object.keys(await database.notes.readAll());
  await database.restore();
  const after = await database.notes.readAll();
  assert(
    before.some((row) => !(row in after)),
    'the restore has undone nothing',
  );
  await waitForPages(scene, ids);
}

export async function stopDatabase(scene: Scene): Promise<Counts> {
  await openFleet(scene);
  const ids = await beginImports(scene);
  await scene.place.database.outage(() => pause(3 * TTL_MS));
  return await checkAfterOutage(scene, ids);
}

/** Existing connections stay open but never respond again, as can happen after a failover. */
export async function silenceNetwork(scene: Scene): Promise<Counts> {
  const { workers } = await openFleet(scene, { hasProxy: true });
  const ids = await beginImports(scene);
  await Promise.all(
    workers.map(async ({ proxy }) => {
      const { target } = proxy!;
      proxy!.silence();
      proxy!.target = undefined;
      await pause(3 * TTL_MS);
      proxy!.target = target;
    }),
  );
  return await checkAfterOutage(scene, ids);
}

async function checkAfterOutage(scene: Scene, ids: readonly string[]): Promise<Counts> {
  const fromMs = performance.now();
  await waitForPages(scene, ids, 1);
  scene.place.context.log(
    `all imports went on ${Math.round(performance.now() - fromMs)} ms after an outage`,
  );
  return { ...(await checkImports(scene, ids)), 'outages of three TTLs': 1 };
}

/**
 * Runs a job that kills every worker that runs it. Other jobs are claimed along with it and are
 * interrupted by the crash, but they must still finish.
 */
export async function poisonWorkers(scene: Scene): Promise<Counts> {
  const deadly = `${scene.name}/deadly`;
  const ids = scene.listIds(14);
  endImports(scene);
  await startImports(scene, [deadly], { killsWorker: true });
  await startImports(scene, ids);
  const fleet = await openFleet(scene);
  await fleet.replaceDeadUntil(scene.waitForJob(deadly, 'failed'));
  assert.equal(fleet.deaths, 5);
  return { ...(await checkImports(scene, ids)), 'workers killed by one job': fleet.deaths };
}

/**
 * Runs jobs on pools of two connections, while two slow transactions occupy a pool for longer than
 * a TTL. On SQLite, which has no pool, transactions are synchronous and can't be slowed down.
 */
export async function usePoolOfTwo(scene: Scene): Promise<Counts> {
  const [slow, quick] = [scene.listIds(2, 'slow'), scene.listIds(30)];
  const ids = [...slow, ...quick];
  endImports(scene);
  await startImports(scene, slow, { transactionMs: scene.hasServer ? 1.5 * TTL_MS : 0 });
  await startImports(scene, quick);
  await openFleet(scene, { poolSize: 2 });
  const counts = await checkImports(scene, ids);
  for (const id of ids) assert.equal((await scene.waitForJob(id, 'completed')).attempts, 1);
  return { ...counts, 'jobs on pools of two': ids.length };
}

/**
 * Checks the workers' output, because the default logger warns about every attempt that throws or
 * crashes.
 */
function assertNoFailedAttempt({ replicas }: Scene): void {
  for (const { output } of replicas) assert.doesNotMatch(output, /HoldfastWarning/);
}
