/**
 * Runs paginated imports as jobs, with default settings and no lock backend. A process is killed or
 * paused at each step of enqueuing a job, claiming it, storing a page, and finishing. We also drop
 * the response to each write, and put fleets of workers through the faults in
 * `jobs/import-cases.ts`.
 *
 * Every page must be stored exactly once. The control stores its pages outside
 * `job.saveCheckpoint`.
 *
 * The same faults strike each step of a job that fails, as described in `jobs/failure-cases.ts`.
 */
import assert from 'node:assert/strict';
import { STORE_PACKAGES } from '#support/stores/index.ts';
import type { Experiment } from '../../../scripts/experiment.ts';
import type { Import } from './jobs/application.ts';
import { strikeFailures } from './jobs/failure-cases.ts';
import { type Fault, findSteps, listFaults, startVictim, strike } from './jobs/faults.ts';
import * as cases from './jobs/import-cases.ts';
import {
  checkImports,
  describeImport,
  endImports,
  finishImports,
  startImports,
} from './jobs/imports.ts';
import type { Scene } from './jobs/scene.ts';
import { type Counts, proveOnDatabases, type Stage } from './jobs/stage.ts';
import { unlessStuck, until } from './jobs/waiting.ts';

/**
 * The steps that get a fault. While a job is being claimed, we only target the claim's own
 * requests, because any other request could come from a background poll.
 */
const STRUCK = /^(take: (update|commit|set|select|find)$|page 1:|finish:)/;

export const experiment: Experiment = {
  about:
    'each page and each onFailure commits once despite any fault (--database NAME, --case PATTERN)',
  needs: { ...STORE_PACKAGES, initdb: 'postgresql' },
  run: (context) => proveOnDatabases(context, prove),
};

async function prove(stage: Stage): Promise<void> {
  const starter = await findSteps(stage, (scene, web) =>
    web.call('upload', scene.name, describeImport(scene)),
  );
  const worker = await findWorkerSteps(stage);
  const atEach = (steps: readonly string[], run: typeof strikeWorker) =>
    listFaults(stage, steps).map((fault) =>
      stage.prove(`${fault.kind} at "${fault.step}"`, async (scene) => ({
        ...(await run(stage, scene, fault)),
        [fault.kind]: 1,
      })),
    );
  await Promise.all([
    stage.prove('a restore', cases.restore, { isAlone: true }),
    stage.prove('an outage of the database', cases.stopDatabase, { isAlone: true }),
    stage.store !== 'sqlite' &&
      stage.prove('an outage of the network', cases.silenceNetwork, { isAlone: true }),
    stage.prove('a job that kills its workers', cases.poisonWorkers),
    stage.prove('rolling deployments', cases.deploy),
    stage.prove('a pool of two', cases.usePoolOfTwo),
    stage.prove('starters that die', cases.killStarters),
    stage.prove('a killed run', cases.killRun),
    stage.prove('the control', (scene) => runControl(stage, scene)),
    strikeFailures(stage),
    ...atEach(worker, strikeWorker),
    ...atEach(starter, strikeStarter),
  ]);
}

async function findWorkerSteps(stage: Stage): Promise<string[]> {
  const steps = await findSteps(stage, async (scene, worker) => {
    endImports(scene);
    await startImports(scene, [scene.name]);
    await worker.call('defineImport', scene.name);
    await until(() => worker.commits.get(scene.name)?.length === 4, 'three pages and the end');
  });
  for (const needed of ['take: ', 'page 1: commit', 'finish: commit'])
    assert(
      steps.some((step) => step.startsWith(needed)),
      `"${needed}" is not among the steps`,
    );
  return [...steps.filter((step) => STRUCK.test(step)), 'return: start'];
}

/**
 * Injects a fault into the process that enqueues the job. The job must exist if and only if the
 * data from the same transaction does, and retrying the request must not enqueue a second job.
 */
async function strikeStarter(stage: Stage, scene: Scene, fault: Fault): Promise<Counts> {
  const { name, place } = scene;
  const successor = await stage.findSuccessor(scene);
  const victim = await startVictim(scene, fault);
  const countUploads = async () => (await scene.readRows())(`${name}/upload`).length;
  const first = victim.try('upload', name, describeImport(scene));
  await strike(scene, { ...fault, victim }, async () => {
    if (!victim.isAlive)
      assert.equal(await countUploads(), (await place.holdfast.jobs.get(name, name)) ? 1 : 0);
    await successor.call('upload', name, describeImport(scene));
  });
  if (victim.isAlive) assert.equal((await unlessStuck(first, 'the starter')).error, undefined);
  await successor.call('defineImport', name);
  assert.equal(await countUploads(), 1);
  return await checkImports(scene, [name]);
}

async function strikeWorker(stage: Stage, scene: Scene, fault: Fault): Promise<Counts> {
  const options = { returns: fault.step.startsWith('return') };
  await importUnder(stage, scene, { fault, options });
  return await checkImports(scene, [scene.name], options);
}

/**
 * Runs an import through a fault. A paused worker resumes while its successor is still working, and
 * both must end up with the same result.
 */
async function importUnder(
  stage: Stage,
  scene: Scene,
  { fault, options }: { fault: Fault; options: Partial<Import> },
): Promise<void> {
  const { name } = scene;
  const successor = await stage.findSuccessor(scene);
  const victim = await startVictim(scene, fault);
  const isAtEnd = /^(finish|return)/.test(fault.step);
  if (isAtEnd) endImports(scene);
  await startImports(scene, [name], options);
  await victim.call('defineImport', name);
  const takeoverMs = await strike(scene, { ...fault, victim }, async () => {
    const before = victim.commits.get(name);
    await successor.call('defineImport', name);
    if (isAtEnd) await scene.waitForJob(name, 'completed');
    else
      await until(
        () => successor.commits.has(name) || victim.commits.get(name) !== before,
        'the next page',
      );
  });
  stage.addTakeover(takeoverMs, fault);
  endImports(scene);
  const callers = [victim, successor].filter(({ isAlive }) => isAlive);
  const results = await Promise.all(
    callers.map((one) => one.call('run', name, name, describeImport(scene, options))),
  );
  for (const result of results)
    assert.equal(result, (await scene.waitForJob(name, 'completed')).result);
}

async function runControl(stage: Stage, scene: Scene): Promise<Counts> {
  const fault = { kind: 'unnoticed SIGSTOP', step: 'page 1: start' } as const;
  await importUnder(stage, scene, { fault, options: { isUnfenced: true } });
  await finishImports(scene, [scene.name]);
  const pages = (await scene.readRows())(scene.name);
  const twice = pages.length - new Set(pages).size;
  assert(twice > 0, 'the control has done no harm');
  return { 'control: pages stored twice': twice };
}
