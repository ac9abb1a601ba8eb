/** Tests everyday uses of Medusa's locking module, in a copy of `examples/medusa-locking`. */
import assert from 'node:assert/strict';
import { after, test } from 'node:test';
import { setTimeout as sleep } from 'node:timers/promises';
import { close, inventory, locking } from './shop.ts';

/** A generous timeout, in seconds, so that the tests don't depend on the machine's speed. */
const PATIENT = { timeout: 50 };
const TAKEN = { code: 'not-acquired' };
const makeKeys = (prefix, length) => Array.from({ length }, (_, at) => `${prefix}-${at}`);
const countItems = async (sku) => (await inventory.listInventoryItems({ sku })).length;

after(close);

test('20 locks are held at once, with a write under each', async () => {
  const keys = makeKeys('parallel', 20);
  let holders = 0;
  const write = async (sku) => {
    holders++;
    while (holders < keys.length) await sleep(10);
    await inventory.createInventoryItems({ sku });
  };
  await Promise.all(keys.map((key) => locking.execute(key, () => write(key), PATIENT)));
  assert.equal(await countItems(keys), 20);
});

test("five of 20 buyers get the five items in stock, and the rest get Medusa's error", async () => {
  const { id } = await inventory.createInventoryItems({ sku: 'scarce' });
  const level = { inventory_item_id: id, location_id: 'store' };
  await inventory.createInventoryLevels({ ...level, stocked_quantity: 5 });
  const reserve = () => inventory.createReservationItems({ ...level, quantity: 1 });
  const ends = await Promise.allSettled(
    Array.from({ length: 20 }, () => locking.execute(id, reserve, PATIENT)),
  );
  assert.deepEqual(
    ends.flatMap(({ reason }) => (reason ? [reason.type] : [])),
    Array(15).fill('not_allowed'),
  );
});

for (const count of [0, 40]) {
  test(`execute, acquire and release take ${count} keys`, async () => {
    const [keys, sku] = [makeKeys('key', count), `under-${count}`];
    await locking.execute(keys, () => inventory.createInventoryItems({ sku }), PATIENT);
    assert.equal(await countItems(sku), 1);
    await locking.acquire(keys, { ownerId: 'order' });
    assert.equal(await locking.release(keys, { ownerId: 'order' }), true);
  });
}

test('execute works within another execute', async () => {
  const write = () => inventory.createInventoryItems({ sku: 'nested' });
  await locking.execute('outer', () => locking.execute('inner', write));
  assert.equal(await countItems('nested'), 1);
});

test('only the owner extends or releases a lock, and execute waits for its expiry', async () => {
  await locking.acquire('cart', { ownerId: 'first' });
  await assert.rejects(locking.acquire('cart', { ownerId: 'second' }), TAKEN);
  await assert.rejects(locking.execute('cart', assert.fail, { timeout: 1 }), TAKEN);
  assert.equal(await locking.release('cart', { ownerId: 'second' }), false);
  assert.equal(await locking.release('cart'), false);
  await locking.acquire('cart', { ownerId: 'first', expire: 2 });
  assert.equal(await locking.execute('cart', async () => 'ran', PATIENT), 'ran');
});

test('a lock without an owner is taken once, and any owner releases it', async () => {
  await locking.acquire('open');
  await assert.rejects(locking.acquire('open'), TAKEN);
  assert.equal(await locking.release('open', { ownerId: 'first' }), true);
});

test('releaseAll frees the locks of one owner, or of all', async () => {
  await locking.acquire(['a', 'b'], { ownerId: 'first' });
  await locking.acquire('c', { ownerId: 'second' });
  await locking.releaseAll({ ownerId: 'first' });
  await locking.acquire(['a', 'b']);
  await assert.rejects(locking.acquire('c'), TAKEN);
  await locking.releaseAll();
  await locking.acquire(['a', 'b', 'c']);
});
