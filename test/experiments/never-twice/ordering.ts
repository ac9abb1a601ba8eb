/**
 * Producers enqueue jobs on a few ordering keys, with default settings. Meanwhile, workers are
 * killed, frozen, and lose responses, and an operator cancels and retries jobs. Each job reads a
 * counter in one transaction and writes it in the next, so the counter is only right if a key's
 * jobs never overlap. `ordering/checks.ts` checks every guarantee against the rows they wrote.
 *
 * The control has the same workload and faults, but its handlers write in their own transactions
 * instead of through `tx`. We stop injecting faults once an update is lost, so the control finishes
 * much sooner.
 */
import assert from 'node:assert/strict';
import { STORE_PACKAGES } from '#support/stores/index.ts';
import { seededRandom } from '../../../packages/holdfast/src/base/random.ts';
import type { Experiment } from '../../../scripts/experiment.ts';
import type { Scene } from './jobs/scene.ts';
import { type Counts, proveOnDatabases, type Stage } from './jobs/stage.ts';
import { checkPromises } from './ordering/checks.ts';
import { crashBetweenJobs } from './ordering/handoff.ts';
import { countLostUpdates } from './ordering/history.ts';
import { runWorkload } from './ordering/workload.ts';

export const experiment: Experiment = {
  about:
    'jobs that share an ordering key run one at a time and in order despite faults (--only DATABASE)',
  needs: { ...STORE_PACKAGES, initdb: 'postgresql' },
  run(context) {
    const { only, ...options } = context.options;
    return proveOnDatabases(
      { ...context, options: { ...options, ...(only && { database: only }) } },
      prove,
    );
  },
};

async function prove(stage: Stage): Promise<void> {
  await stage.prove('the workload', runFenced);
  await stage.prove('the control', runControl);
  await Promise.all(
    (['SIGKILL', 'SIGSTOP'] as const).map((kind) =>
      stage.prove(`${kind} between two jobs`, (scene) => crashBetweenJobs(scene, kind)),
    ),
  );
}

async function runFenced(scene: Scene): Promise<Counts> {
  const random = seededRandom(scene.place.context.seed);
  return checkPromises(await runWorkload(scene, { random, isFenced: true }));
}

async function runControl(scene: Scene): Promise<Counts> {
  const random = seededRandom(scene.place.context.seed);
  const { updates, lost } = countLostUpdates(await runWorkload(scene, { random, isFenced: false }));
  assert(lost > 0, "the control didn't lose any updates");
  return { 'control: counter updates': updates, 'control: lost updates': lost };
}
