/**
 * Checks that `job.effect` never charges a customer twice, with default settings and no lock
 * backend. A process that calls an HTTP provider is killed or paused at each step, and another
 * takes over. Fleets of workers also go through the faults in `jobs/charge-cases.ts`.
 *
 * An effect may only end up in doubt if its response was lost everywhere. An effect with an
 * idempotency key or `recover` must never end up in doubt.
 *
 * The control is the same job without `job.effect`. Two more controls show faults that only an
 * idempotency key protects against.
 */
import assert from 'node:assert/strict';
import { STORE_PACKAGES } from '#support/stores/index.ts';
import type { Experiment } from '../../../scripts/experiment.ts';
import type { Charge } from './jobs/application.ts';
import * as cases from './jobs/charge-cases.ts';
import { checkInDoubt, checkStored } from './jobs/charges.ts';
import { type Fault, findSteps, listFaults, startVictim, strike } from './jobs/faults.ts';
import type { Outcome } from './jobs/messages.ts';
import type { Replica } from './jobs/replica.ts';
import type { Scene } from './jobs/scene.ts';
import { type Counts, proveOnDatabases, type Stage } from './jobs/stage.ts';
import { unlessStuck, until } from './jobs/waiting.ts';

interface Form {
  readonly call: 'holdfast.effect' | 'job.effect';
  readonly mode: Charge['mode'];
}

/**
 * The mode in which a short run injects faults at every step. The other modes only get faults just
 * before and after the call to the provider.
 */
const THOROUGH = { 'holdfast.effect': 'no key', 'job.effect': 'key' } as const;

export const experiment: Experiment = {
  about:
    'an effect is never retried blindly after a fault at any step (--database NAME, --case PATTERN)',
  needs: { ...STORE_PACKAGES, initdb: 'postgresql' },
  run: (context) => proveOnDatabases(context, prove),
};

async function prove(stage: Stage): Promise<void> {
  await Promise.all([
    strikeAtSteps(stage, 'holdfast.effect'),
    strikeAtSteps(stage, 'job.effect'),
    stage.prove('a restore', cases.restore, { isAlone: true }),
    stage.prove('an outage of the database', cases.stopDatabase, { isAlone: true }),
    stage.prove('a call that kills its workers', (scene) =>
      cases.poisonWorkers(scene, { mode: 'key', killsWorkerIn: 'call' }),
    ),
    stage.prove('a store that kills its workers', (scene) =>
      cases.poisonWorkers(scene, { mode: 'no key', killsWorkerIn: 'store' }),
    ),
    stage.prove('rolling deployments', cases.deploy),
    stage.prove('a pool of two', cases.usePoolOfTwo),
    stage.prove('lost messages of the provider', cases.loseMessages),
    stage.prove('the control', (scene) => runControl(stage, scene)),
  ]);
}

async function strikeAtSteps(stage: Stage, call: Form['call']): Promise<void> {
  const steps = await findSteps(stage, async (scene, replica) => {
    assert.equal(
      (await unlessStuck(begin(scene, replica, { call, mode: 'key' }), 'an effect')).error,
      undefined,
    );
  });
  const unsaved = listUnsaved(stage, steps);
  const aroundCall = listFaults(stage, ['call: start', 'response: start']).filter(
    ({ kind }) => kind === 'SIGKILL' || kind === 'SIGSTOP',
  );
  const proofs = (['no key', 'recover', 'key'] as const).flatMap((mode) =>
    (stage.context.long || THOROUGH[call] === mode ? listFaults(stage, steps) : aroundCall).map(
      (fault) =>
        stage.prove(`${call}, ${mode}: ${fault.kind} at "${fault.step}"`, (scene) =>
          runCase(stage, scene, { call, mode, ...fault, isUnsaved: unsaved.includes(fault.step) }),
        ),
    ),
  );
  await Promise.all(proofs);
}

/**
 * Lists the steps at which the effect's intent has been committed but its response hasn't. On a
 * database server, each of those commits is a single write.
 */
function listUnsaved({ store }: Stage, steps: readonly string[]): string[] {
  const commits = store === 'sqlite' ? 'commit' : '(insert|update)';
  const find = (phase: string) =>
    steps.findIndex((step) => new RegExp(`^${phase}: ${commits}`).test(step));
  assert(find('intent') > 0 && find('response') > 0, 'a write is not among the steps');
  return steps.slice(find('intent') + 1, find('response') + 1);
}

/**
 * Starts the charge. The process runs the job that it enqueues, so killing it takes out both the
 * worker and the caller.
 */
async function begin({ name }: Scene, replica: Replica, { call, mode }: Form): Promise<Outcome> {
  if (call === 'holdfast.effect') return await replica.try('charge', name, { mode });
  await replica.call('defineCharge', name, { worker: false });
  return await replica.try('run', name, name, { mode });
}

async function runCase(
  stage: Stage,
  scene: Scene,
  plan: Form & Fault & { isUnsaved: boolean },
): Promise<Counts> {
  const { name, place } = scene;
  const { call, mode, kind, isUnsaved } = plan;
  const successor = await stage.findSuccessor(scene);
  const victim = await startVictim(scene, plan);
  const first = begin(scene, victim, plan);
  const outcomes: Outcome[] = [];
  const ask = async (): Promise<Outcome> => {
    const asking =
      call === 'holdfast.effect'
        ? successor.try('charge', name, { mode })
        : successor.try('run', name, name, { mode });
    outcomes.push(await unlessStuck(asking, 'the successor'));
    return outcomes.at(-1)!;
  };
  const takeoverMs = await strike(scene, { ...plan, victim }, async () => {
    if (call === 'holdfast.effect') return await ask();
    await successor.call('defineCharge', name);
    // On MongoDB, inserting the job is a separate step. A fault before that step leaves no job, so
    // the client has to enqueue it again.
    if (plan.step === 'take: update' && kind !== 'lost response')
      assert(
        (await place.holdfast.defineJob<Charge>(name).enqueue({ mode }, { id: name })).created,
      );
    return await scene.waitForJob(name, 'completed', 'in-doubt');
  });
  // Don't time the takeover of an unfinished call that has no idempotency key, because the
  // successor has to wait out that call's timeout first.
  if (mode === 'key' || !isUnsaved) stage.addTakeover(takeoverMs, plan);
  const mayDoubt = mode === 'no key' && isUnsaved && /SIGKILL|SIGSTOP/.test(kind);
  if (mayDoubt && kind === 'SIGKILL') {
    assert.equal((await ask()).code, 'in-doubt');
    return { ...(await checkInDoubt(scene, [name])), [kind]: 1 };
  }
  if (victim.isAlive) outcomes.push(await unlessStuck(first, 'the first caller'));
  if (mode === 'recover' && kind.endsWith('SIGSTOP') && plan.step === 'call: start')
    return await checkLateCall(scene);
  await until(async () => (await ask()).code !== 'in-doubt', 'the late response');
  if (victim.isAlive) await victim.terminate();
  const [receipt] = place.provider.account(name).receipts;
  for (const { value, code, error } of outcomes)
    assert(value === receipt || (mayDoubt && code === 'in-doubt'), error);
  return { ...(await checkStored(scene, [name])), [kind]: 1 };
}

/**
 * `recover` can't see a call that a paused process is about to send, so the customer is charged
 * twice. Checks that the second charge is flagged for manual intervention.
 */
async function checkLateCall(scene: Scene): Promise<Counts> {
  const { name, place } = scene;
  await until(
    async () => (await place.holdfast.effects.get(name))!.needsIntervention,
    'the late response',
  );
  const { responses } = (await place.holdfast.effects.get(name))!;
  assert.deepEqual(
    [...(await scene.readRows())(name), ...responses],
    place.provider.account(name).receipts,
  );
  return { 'control: with recover instead of a key, charged again and reported': 1 };
}

async function runControl(stage: Stage, scene: Scene): Promise<Counts> {
  const fault = { kind: 'SIGKILL', step: 'response: start' } as const;
  const successor = await stage.findSuccessor(scene);
  const victim = await startVictim(scene, fault);
  await Promise.all([
    begin(scene, victim, { call: 'job.effect', mode: 'no effect' }),
    strike(scene, { ...fault, victim }, () => successor.call('defineCharge', scene.name)),
  ]);
  await scene.waitForJob(scene.name, 'completed');
  assert.equal(
    scene.place.provider.account(scene.name).receipts.length,
    2,
    'the control has done no harm',
  );
  return { 'control: without an effect, charged twice': 1 };
}
