/** Enqueues charges, and compares the database with the provider's ledger. */
import assert from 'node:assert/strict';
import type { Charge } from './application.ts';
import type { Scene } from './scene.ts';
import type { Counts } from './stage.ts';
import { until } from './waiting.ts';

export async function startCharges(
  scene: Scene,
  ids: readonly string[],
  payload: Charge,
): Promise<void> {
  await scene.place.holdfast
    .defineJob<Charge>(scene.name)
    .enqueueMany(ids.map((id) => ({ id, payload })));
}

export async function waitForCalls({ place }: Scene, ids: readonly string[]): Promise<void> {
  await until(() => ids.every((id) => place.provider.account(id).calls > 0), 'the calls');
}

export async function waitUntilCompleted(scene: Scene, ids: readonly string[]): Promise<void> {
  for (const id of ids) await scene.waitForJob(id, 'completed');
}

export async function checkStored(scene: Scene, ids: readonly string[]): Promise<Counts> {
  const { provider, holdfast } = scene.place;
  const rows = await scene.readRows();
  for (const id of ids) {
    const { receipts } = provider.account(id);
    const effect = await holdfast.effects.get(id);
    assert.equal(receipts.length, 1, `${id} was charged ${receipts.length} times`);
    assert.deepEqual(
      [id, rows(id), effect?.state, effect?.result],
      [id, receipts, 'completed', receipts[0]],
    );
  }
  return {
    'charged and stored once': ids.length,
    'of them, called again safely': ids.filter((id) => provider.account(id).calls > 1).length,
  };
}

export async function checkInDoubt(scene: Scene, ids: readonly string[]): Promise<Counts> {
  const { provider, holdfast } = scene.place;
  const rows = await scene.readRows();
  const { items } = await holdfast.effects.list({ limit: 1_000 });
  for (const id of ids) {
    const effect = items.find((one) => one.id === id);
    assert(provider.account(id).calls <= 1, `${id} was called twice`);
    assert.deepEqual(
      [id, rows(id), effect?.state, effect?.needsIntervention],
      [id, [], 'in-doubt', true],
    );
  }
  return { 'without a key, shown as in doubt': ids.length };
}
