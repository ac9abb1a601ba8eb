/** Tests that a full store rejects operations that need space, but allows any that free it. */
import { expect, it } from 'vitest';
import { GRANTS, setUp } from '#support/clients.ts';

it.each(GRANTS)('%s can be released, but not taken', async (_, take) => {
  const { locks, tables, queues } = await setUp();
  const grant = await take(locks);
  tables.isFull = true;
  const refused = expect(take(locks)).rejects.toMatchObject({
    code: 'no-space',
    outcome: 'rejected',
  });
  await Promise.all([refused, grant.release()]);
  expect([await queues(), grant.session.alive]).toEqual([[], true]);
});

it('a client without a session can free locks and delete records', async () => {
  const { locks, other, backend, tables, queues } = await setUp();
  await locks.ownedLocks.acquire('owned', { owner: 'ann', ttl: '1h' });
  await Promise.all([
    locks.acquire('held'),
    locks.unique('name').claim('ann'),
    locks.barrier('gate').hold(),
  ]);
  tables.isFull = true;
  await other.ownedLocks.release('owned', { owner: 'ann' });
  await other.forceRelease('held', { reason: 'a test' });
  await other.unique('name').release('ann');
  await other.barrier('gate').release();
  expect([await queues(), (await backend.records({ prefix: '', limit: 9 })).items]).toEqual([
    [],
    [],
  ]);
});

it('the number of empty sessions is only limited while the store is full', async () => {
  const { backend, tables } = await setUp();
  const open = () =>
    backend.open({
      ttlMs: 1_000,
      life: 'ttl',
      by: { holder: 'a', host: 'b', pid: 1 },
      namespace: '',
    });
  await Promise.all(Array.from({ length: 200 }, open));
  tables.isFull = true;
  await expect(open()).rejects.toMatchObject({ code: 'no-space' });
});
