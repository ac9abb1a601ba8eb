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
/** More than a job has retries, or may have crashes. */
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

/** One starter dies after its own transaction, and one in the middle of `run`. No process asks for their jobs again. */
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
  // This backup has the attempts that still run. Only their counts of commits are older.
  await database.backUp();
  await restoreUnder(scene, ids);
  // The second time, it has attempts of workers that are gone, and lacks a job that a caller awaits.
  await fleet.deploy();
  const late = `${scene.name}/late`;
  const outcome = fleet.workers[0]!.try('run', scene.name, late, describeImport(scene));
  await waitForPages(scene, [late]);
  await restoreUnder(scene, ids);
  // The job might as well have been pruned, so it's up to the caller to enqueue it again.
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
 * Other jobs are claimed along with the poison job, so its crash kills them before they can commit.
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

/** Two transactions occupy a pool for longer than a TTL. SQLite has no pool, and its transactions cannot wait. */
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

/** The default log warns of each attempt that ends with an error or a crash. */
function assertNoFailedAttempt({ replicas }: Scene): void {
  for (const { output } of replicas) assert.doesNotMatch(output, /HoldfastWarning/);
}
