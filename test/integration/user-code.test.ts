/** The example of docs/testing.md: tests user code on an engine with injected faults. */
import { expect, it } from 'vitest';
import { seededRandom } from '../../src/base/random.ts';
import type { Kv } from '../../src/kv/contract.ts';
import { openMemoryKv } from '../../src/kv/memory/kv.ts';
import { HoldfastError } from '../../src/model/errors.ts';
import { dropAnswer, faultyKv, onCall } from '../../src/testing/index.ts';

const utf8 = (text: string) => new TextEncoder().encode(text);
const text = (bytes: Uint8Array) => new TextDecoder().decode(bytes);

type Charge = (engine: Kv, order: string) => Promise<void>;

/**
 * Adds a charge and retries after a lost connection. This is wrong, because it may add the charge
 * twice.
 */
const chargeTwice: Charge = (engine, order) =>
  untilAnswered(async () => {
    const key = utf8(`total/${order}`);
    const { total } = await read(engine, key);
    const value = utf8(String(total + 1));
    await engine.txn({ success: [{ type: 'put', key, value }] });
    return true;
  });

/**
 * Adds a charge together with a marker key, in one transaction, so that a retry finds the marker.
 */
const chargeOnce: Charge = (engine, order) =>
  untilAnswered(async () => {
    const key = utf8(`total/${order}`);
    const mark = utf8(`charged/${order}`);
    const { total, modRevision } = await read(engine, key);
    const { succeeded, results } = await engine.txn({
      compare: [
        { key: mark, target: 'version', result: '=', value: 0 },
        { key, target: 'mod', result: '=', value: modRevision },
      ],
      success: [
        { type: 'put', key: mark },
        { type: 'put', key, value: utf8(String(total + 1)) },
      ],
      failure: [{ type: 'range', key: mark }],
    });
    const [marked] = results;
    return succeeded || (marked?.type === 'range' && marked.count > 0);
  });

async function read(engine: Kv, key: Uint8Array) {
  const [kv] = (await engine.range({ key })).kvs;
  return { total: kv ? Number(text(kv.value)) : 0, modRevision: kv?.modRevision ?? 0 };
}

/** Repeats `work` until it returns true. Retries after a lost connection. */
async function untilAnswered(work: () => Promise<boolean>): Promise<void> {
  for (;;) {
    try {
      if (await work()) return;
    } catch (error) {
      if (!HoldfastError.is(error, 'unavailable')) throw error;
    }
  }
}

/**
 * Runs the charge once for each of its calls, loses the answer to that call, and returns the
 * resulting totals.
 */
async function totalsUnderLoss(charge: Charge): Promise<readonly number[]> {
  const totals: number[] = [];
  for (let lost = 1; ; lost++) {
    const engine = faultyKv(await openMemoryKv(), { random: seededRandom(1) });
    const fault = engine.inject(onCall(lost, dropAnswer()));
    try {
      await charge(engine, '42');
      fault.uninstall();
      if (fault.hits === 0) return totals;
      totals.push((await read(engine, utf8('total/42'))).total);
    } finally {
      await engine.close();
    }
  }
}

it('a charge counts once, whichever answer is lost', async () => {
  expect(await totalsUnderLoss(chargeOnce)).toEqual([1, 1]);
});

it('control: the test detects a charge that counts twice', async () => {
  expect(await totalsUnderLoss(chargeTwice)).toEqual([1, 2]);
});
