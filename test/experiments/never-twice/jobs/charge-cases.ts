/** Fault scenarios for a fleet that charges customers, with and without idempotency keys. */
import assert from 'node:assert/strict';
import { setTimeout as pause } from 'node:timers/promises';
import type { Charge } from './application.ts';
import {
  checkInDoubt,
  checkStored,
  startCharges,
  waitForCalls,
  waitUntilCompleted,
} from './charges.ts';
import { Fleet } from './fleet.ts';
import { TTL_MS } from './messages.ts';
import type { ReplicaOptions, Scene } from './scene.ts';
import type { Counts } from './stage.ts';
import { until } from './waiting.ts';

/** Longer than a worker waits for its jobs during a graceful shutdown. */
const SLOW_CALL_MS = 7_000;

function openFleet(scene: Scene, options?: ReplicaOptions): Promise<Fleet> {
  return new Fleet(scene, (worker) => worker.call('defineCharge', scene.name), options).open();
}

/** Enqueues the first half of the charges with idempotency keys, and the second half without. */
async function startBothKinds(scene: Scene, ids: readonly string[]): Promise<void> {
  await startCharges(scene, ids.slice(0, ids.length / 2), { mode: 'key' });
  await startCharges(scene, ids.slice(ids.length / 2), { mode: 'no key' });
}

/**
 * Sends SIGTERM to each worker while all its jobs are waiting for the provider. Every third time,
 * the responses only arrive after the worker's drain timeout.
 */
export async function deploy(scene: Scene): Promise<Counts> {
  const { provider } = scene.place;
  const fleet = await openFleet(scene);
  const all: string[] = [];
  for (let turn = 0; turn < 6; turn++) {
    const ids = scene.listIds(24, `turn${turn}`);
    const release = provider.hold(ids);
    await startBothKinds(scene, ids);
    await until(
      () => ids.filter((id) => provider.account(id).calls > 0).length >= 15,
      'busy workers',
    );
    const responding = pause(turn % 3 === 0 ? SLOW_CALL_MS : 200).then(release);
    await Promise.all([fleet.workers[turn % 3]!.terminate(), responding]);
    await fleet.replaceDead();
    await waitUntilCompleted(scene, ids);
    all.push(...ids);
  }
  for (const id of all) assert.equal(provider.account(id).calls, 1);
  return { ...(await checkStored(scene, all)), 'rolling deployments': 2 };
}

/**
 * The provider responds while the database is down. The database stays down until the attempts'
 * leases and the calls' timeouts have expired.
 */
export async function stopDatabase(scene: Scene): Promise<Counts> {
  const { provider, database } = scene.place;
  const { workers } = await openFleet(scene);
  const [ids, direct] = [scene.listIds(12), scene.listIds(3, 'direct')];
  const release = provider.hold([...ids, ...direct]);
  await startBothKinds(scene, ids);
  const outage = async () => {
    await waitForCalls(scene, [...ids, ...direct]);
    await database.outage(() => {
      release();
      return pause(3 * TTL_MS);
    });
  };
  await Promise.all([
    outage(),
    ...direct.map((id, at) => workers[at]!.call('charge', id, { mode: 'no key' })),
  ]);
  await waitUntilCompleted(scene, ids);
  return { ...(await checkStored(scene, [...ids, ...direct])), 'outages of three TTLs': 1 };
}

/**
 * Restores the database from a backup, and then requests every charge again. Each pair has one
 * charge with an idempotency key and one without. If neither the backup nor a running process knows
 * about a charge, only the key can prevent a duplicate, so the charge without one is the control.
 */
export async function restore(scene: Scene): Promise<Counts> {
  const { provider, database, holdfast } = scene.place;
  const pairs = {
    doneBeforeBackup: scene.listIds(2, 'before'),
    callingAtBackup: scene.listIds(2, 'backup'),
    doneAfterBackup: scene.listIds(2, 'after'),
    callingAtRestore: scene.listIds(2, 'restore'),
  };
  const charge = async (ids: string[], duringCalls?: () => Promise<void>) => {
    const release = provider.hold(ids);
    await startBothKinds(scene, ids);
    await waitForCalls(scene, ids);
    await duringCalls?.();
    release();
  };
  await openFleet(scene);
  await charge(pairs.doneBeforeBackup);
  await waitUntilCompleted(scene, pairs.doneBeforeBackup);
  await charge(pairs.callingAtBackup, database.backUp);
  await charge(pairs.doneAfterBackup);
  await waitUntilCompleted(scene, [...pairs.callingAtBackup, ...pairs.doneAfterBackup]);
  await charge(pairs.callingAtRestore, database.restore);
  for (const id of pairs.callingAtRestore)
    await until(() => holdfast.effects.get(id), 'a response whose intent is lost');
  for (const ids of Object.values(pairs)) await startBothKinds(scene, ids);

  const [doubtful, forgotten] = [pairs.callingAtBackup.pop()!, pairs.doneAfterBackup.pop()!];
  const safe = Object.values(pairs).flat();
  await waitUntilCompleted(scene, [...safe, forgotten]);
  await scene.waitForJob(doubtful, 'in-doubt');
  assert.equal(provider.account(forgotten).receipts.length, 2, 'the restore has undone nothing');
  return {
    ...(await checkStored(scene, safe)),
    ...(await checkInDoubt(scene, [doubtful])),
    restores: 1,
    'control: without a key, charged again after a restore': 1,
  };
}

/**
 * Runs a job that kills every worker that runs it. It must charge only once, and its response must
 * be kept if one was saved. The other jobs have idempotency keys, so they must recover without
 * manual intervention.
 */
export async function poisonWorkers(scene: Scene, payload: Charge): Promise<Counts> {
  const { provider, holdfast } = scene.place;
  const [deadly, ids] = [`${scene.name}/deadly`, scene.listIds(14)];
  for (const id of ids) provider.account(id).delay = () => pause(500);
  await startCharges(scene, [deadly], payload);
  await startCharges(scene, ids, { mode: 'key' });
  const fleet = await openFleet(scene);
  await fleet.replaceDeadUntil(scene.waitForJob(deadly, 'failed'));
  await waitUntilCompleted(scene, ids);
  const { receipts } = provider.account(deadly);
  await until(
    async () => (await holdfast.effects.get(deadly))!.needsIntervention,
    'a report for a person',
  );
  assert.equal(receipts.length, 1);
  assert.deepEqual(
    (await holdfast.effects.get(deadly))!.responses,
    payload.killsWorkerIn === 'store' ? receipts : [],
  );
  return { ...(await checkStored(scene, ids)), 'workers killed by jobs': fleet.deaths };
}

/**
 * Runs jobs on pools of two connections, while all three workers also race to run the same
 * standalone effects.
 */
export async function usePoolOfTwo(scene: Scene): Promise<Counts> {
  const { workers } = await openFleet(scene, { poolSize: 2 });
  const [ids, direct] = [scene.listIds(40), scene.listIds(40, 'direct')];
  await startBothKinds(scene, ids);
  const askAll = async (id: string) => {
    const results = await Promise.all(
      workers.map((one) => one.call('charge', id, { mode: 'no key' })),
    );
    assert.deepEqual([...new Set(results)], scene.place.provider.account(id).receipts);
  };
  await Promise.all([waitUntilCompleted(scene, ids), ...direct.map(askAll)]);
  return {
    ...(await checkStored(scene, [...ids, ...direct])),
    'effects on pools of two': ids.length + direct.length,
  };
}

export async function loseMessages(scene: Scene): Promise<Counts> {
  const [safe, doubtful]: [string[], string[]] = [[], []];
  await (await scene.start()).call('defineCharge', scene.name);
  for (const mode of ['key', 'recover', 'no key'] as const) {
    const ids = scene.listIds(2, mode.replace(' ', '-'));
    scene.place.provider.account(ids[0]!).losses = ['request'];
    scene.place.provider.account(ids[1]!).losses = ['response'];
    await startCharges(scene, ids, { mode });
    (mode === 'no key' ? doubtful : safe).push(...ids);
  }
  await waitUntilCompleted(scene, safe);
  for (const id of doubtful) await scene.waitForJob(id, 'in-doubt');
  return { ...(await checkStored(scene, safe)), ...(await checkInDoubt(scene, doubtful)) };
}
