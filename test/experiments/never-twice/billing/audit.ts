/**
 * Compares the invoices, the console, and the CLI with the provider's ledger while no jobs are
 * running.
 */
import assert from 'node:assert/strict';
import type { EffectDetails, JobDetails } from '../../../../packages/holdfast/src/model/jobs.ts';
import type { Counts } from '../jobs/stage.ts';
import type { Shop } from './shop.ts';

const TOOLS = ['console', 'command'] as const;

/**
 * Checks that every charge either has an invoice, or is shown to the operator by both the console
 * and the CLI. Returns the number of charges that have no invoice yet.
 */
export async function auditOpenCharges(shop: Shop): Promise<number> {
  const { scene, tools } = shop;
  assert.deepEqual(shop.listCharged(2), [], 'customers were charged twice');
  for (const tool of TOOLS) {
    const charged = shop.listCharged();
    const effects = await tools.list(tool, 'effects');
    const rows = await scene.readRows();
    for (const id of charged.filter((one) => rows(one).length === 0)) {
      const effect = effects.find((one) => one.id === id);
      assert(
        effect?.needsIntervention || effect?.state === 'abandoned',
        `the ${tool} hides the charge of ${id}: ${JSON.stringify(effect)}`,
      );
      assert(shop.mode === 'key' || effect.state !== 'call-again', `${id} would be charged again`);
      if (!shop.responded.has(id)) continue;
      const { responses } = await tools.read<EffectDetails>(tool, { api: 'effect-data', id }, [
        'effects',
        'show',
        id,
      ]);
      assert.deepEqual([...new Set(responses)], shop.account(id).receipts);
    }
  }
  const rows = await scene.readRows();
  return shop.listCharged().filter((id) => rows(id).length === 0).length;
}

/**
 * Checks that every customer who wasn't declined has exactly one charge, and one invoice with that
 * charge's receipt.
 */
export async function auditEnd(shop: Shop): Promise<Counts> {
  const { scene, tools, customers, declined } = shop;
  const { name } = scene;
  const charged = shop.listCharged();
  const rows = await scene.readRows();
  assert.deepEqual(shop.listCharged(2), [], 'customers were charged twice');
  assert.deepEqual(
    customers.filter((id) => !charged.includes(id)),
    declined,
  );
  for (const id of customers) assert.deepEqual([id, rows(id)], [id, shop.account(id).receipts]);
  for (const tool of TOOLS) {
    const shown = (await tools.list(tool, 'jobs', { name })).map(
      ({ id, state }) => `${id} ${state}`,
    );
    assert.deepEqual(
      shown.sort(),
      customers.map((id) => `${id} ${declined.includes(id) ? 'failed' : 'completed'}`).sort(),
    );
    // A declined customer's effect may stay unresolved, because a decline says nothing about an
    // earlier call whose worker died.
    assert.deepEqual(
      (await tools.list(tool, 'effects')).filter(({ id }) => !declined.includes(id)),
      [],
    );
    // Only check one receipt through the CLI, because each command starts a new process.
    for (const id of tool === 'console' ? charged : [shop.overlooked]) {
      const { result } = await tools.read<JobDetails>(tool, { api: 'job-data', name, id }, [
        'jobs',
        'show',
        name,
        id,
      ]);
      assert.deepEqual([result], shop.account(id).receipts);
    }
  }
  return { 'billed once': charged.length, 'charged twice': shop.listCharged(2).length };
}
