/**
 * Checks that the write in a job's `onFailure` handler commits exactly once. Jobs fail by throwing,
 * timing out, or crashing under `atMostOnce`. We then inject a fault at each step that follows.
 *
 * The control makes the same write in a `catch` block, where a crash can duplicate it or lose it.
 */
import assert from 'node:assert/strict';
import type { FailingExport } from './application.ts';
import { waitForCalls } from './charges.ts';
import { type Fault, findSteps, listFaults, startVictim, strike } from './faults.ts';
import type { Scene } from './scene.ts';
import type { Counts, Stage } from './stage.ts';

type Cause = FailingExport['cause'];

/**
 * The steps that get a fault. It only matches requests that every failure sends, because polls and
 * renewals happen at unpredictable times.
 */
const STRUCK = new RegExp(
  `^(${[
    'throw: (start|set|select|find|begin)',
    'give up: (update|commit)',
    'claim: (update|commit|set|select|find|begin)',
    'fence: update',
    'before write: (start|insert|update)',
    'after write: (start|commit\\w*)',
  ].join('|')})$`,
);
/**
 * In a short run, timeouts and crashes only get faults at these steps, while errors get them at
 * every step.
 */
const COMMITS = /^(give up: update|after write: commit)/;
const BEFORE_FENCE = /^(claim: (set|select|find|begin)|fence: update)/;
const CONTROL_FAULT: Fault = { kind: 'SIGKILL', step: 'give up: update' };

export async function strikeFailures(stage: Stage): Promise<void> {
  const steps = await findFailureSteps(stage);
  const proofs = (['crash', 'timeout', 'error'] as const).flatMap((cause) =>
    selectFaults(stage, steps, cause).map((fault) =>
      stage.prove(`a failure by ${cause}: ${fault.kind} at "${fault.step}"`, (scene) =>
        runCase(stage, scene, { cause, fault }),
      ),
    ),
  );
  await Promise.all([
    ...proofs,
    stage.prove('a failure by error: the control', (scene) => repeatWrite(stage, scene)),
    stage.prove('a failure by crash: the control', (scene) => loseWrite(stage, scene)),
  ]);
}

async function findFailureSteps(stage: Stage): Promise<string[]> {
  const steps = await findSteps(stage, async (scene, worker) => {
    await enqueueExport(scene);
    await worker.call('defineExport', scene.name, { cause: 'error' });
    await scene.waitForJob(scene.name, 'failed');
  });
  for (const needed of ['give up: update', 'claim: update', 'fence: update', 'after write: commit'])
    assert(
      steps.some((step) => step.startsWith(needed)),
      `"${needed}" is not among the steps`,
    );
  return steps.filter((step) => STRUCK.test(step));
}

function selectFaults(stage: Stage, steps: readonly string[], cause: Cause): Fault[] {
  const selected = steps
    .filter((step) => stage.context.long || cause === 'error' || COMMITS.test(step))
    .filter((step) => cause !== 'crash' || !step.startsWith('throw'));
  // Add pauses that the worker can't detect. A worker that notices its pause gives up by itself, so
  // the database would never have to fence it off.
  const unnoticed = selected
    .filter((step) => BEFORE_FENCE.test(step))
    .map((step): Fault => ({ kind: 'unnoticed SIGSTOP', step }));
  return [...listFaults(stage, selected), ...unnoticed];
}

async function runCase(
  stage: Stage,
  scene: Scene,
  { cause, fault }: { cause: Cause; fault: Fault },
): Promise<Counts> {
  const writes = await failUnder(stage, scene, { cause, fault });
  assert.deepEqual(writes, [cause]);
  const job = await scene.place.holdfast.jobs.get(scene.name, scene.name);
  assert.deepEqual([job?.state, job?.failureHandler], ['failed', 'completed']);
  return { [`failures by ${cause} written once`]: 1, [fault.kind]: 1 };
}

async function repeatWrite(stage: Stage, scene: Scene): Promise<Counts> {
  const plan = { cause: 'error', fault: CONTROL_FAULT, usesCatch: true } as const;
  assert.equal((await failUnder(stage, scene, plan)).length, 2, 'the control has done no harm');
  return { 'control: failures written twice by a catch block': 1 };
}

async function loseWrite(stage: Stage, scene: Scene): Promise<Counts> {
  const plan = { cause: 'crash', fault: CONTROL_FAULT, usesCatch: true } as const;
  assert.equal((await failUnder(stage, scene, plan)).length, 0, 'the control has done no harm');
  return { 'control: failures never written by a catch block': 1 };
}

/**
 * Fails a job under a fault, and returns the writes that committed. A paused worker is resumed and
 * shut down first, so that no stale write can arrive after we count.
 */
async function failUnder(
  stage: Stage,
  scene: Scene,
  { fault, ...plan }: FailingExport & { readonly fault: Fault },
): Promise<string[]> {
  const { name, place } = scene;
  const successor = await stage.findSuccessor(scene);
  const victim = await startVictim(scene, fault);
  await enqueueExport(scene);
  if (plan.cause === 'crash') await crashWorker(scene, plan);
  await victim.call('defineExport', name, plan);
  const takeoverMs = await strike(scene, { ...fault, victim }, async () => {
    await successor.call('defineExport', name, plan);
    await scene.waitForJob(name, 'failed');
  });
  stage.addTakeover(takeoverMs, fault);
  if (victim.isAlive) await victim.terminate();
  if (plan.cause === 'crash')
    assert.equal(place.provider.account(name).calls, 1, 'a job with atMostOnce ran again');
  return (await scene.readRows())(name);
}

async function enqueueExport({ name, place }: Scene): Promise<void> {
  await place.holdfast.defineJob(name).enqueue(undefined, { id: name });
}

async function crashWorker(scene: Scene, plan: FailingExport): Promise<void> {
  const worker = await scene.start();
  await worker.call('defineExport', scene.name, plan);
  await waitForCalls(scene, [scene.name]);
  await worker.kill();
}
