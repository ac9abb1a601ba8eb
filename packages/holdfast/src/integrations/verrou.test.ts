import { expect, test } from 'vitest';
import { NEVER_ANSWERED, setUp } from '../../../../test/support/clients.ts';
import { onMethod } from '../testing/verdicts.ts';
import { holdfastStore } from './verrou.ts';

test('a lock lasts as long as its last extension says, and is not renewed', async () => {
  const { hf, pass } = await setUp();
  const store = holdfastStore(hf).factory();
  await store.save('a', 'ann', null);
  await pass(600_000);
  await store.extend('a', 'ann', 30_000);
  await pass(29_999);
  expect(await store.save('a', 'bob', 1_000)).toBe(false);
  await pass(1);
  expect(await store.save('a', 'bob', 1_000)).toBe(true);
  await expect(store.delete('a', 'ann')).rejects.toMatchObject({ code: 'E_LOCK_NOT_OWNED' });
});

test('an extension without an answer fails in time, and leaves the lock with its owner', async () => {
  const { hf, other, link, finish, pass } = await setUp();
  const [store, direct] = [holdfastStore(hf).factory(), holdfastStore(other).factory()];
  await direct.save('a', 'ann', 60_000);
  link.inject(onMethod('apply', NEVER_ANSWERED));
  await expect(finish(store.extend('a', 'ann', 60_000), 11_000)).rejects.toMatchObject({
    outcome: 'unknown',
  });
  await pass(1_000);
  expect((await other.lock('a').inspect()).holder).toMatchObject({
    holder: 'owner:ann',
    generation: 2,
  });
});

test('an extension is not used up by waiting for the end of the previous session', async () => {
  const { hf, link, finish } = await setUp();
  const store = holdfastStore(hf).factory();
  await store.save('a', 'ann', 3_000);
  link.inject(onMethod('end', NEVER_ANSWERED, 1));
  await finish(store.extend('a', 'ann', 3_000));
  expect(await store.save('a', 'bob', 3_000)).toBe(false);
});
