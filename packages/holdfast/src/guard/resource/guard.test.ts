/** Tests `guardResource` behavior that the shared cases in `../suite.slow.test.ts` don't cover. */

import { expect, test } from 'vitest';
import { temporaryDirectory } from '#support/directory.ts';
import { useHandle } from '#support/guards/handle-error.ts';
import { openMemoryBackend } from '../../backend/memory.ts';
import { connect } from '../../client/client.ts';
import { guardResource, type MarkCheck } from './guard.ts';

const grant = { lock: 'a', token: 5, ensureHeld: () => {} };

test("a single-use token can write once, and a reader can't write at all", async () => {
  const store = new Map<string, string>();
  const fence = async (marks: readonly MarkCheck[]) => {
    for (const { key, raise } of marks) store.set(key, raise(store.get(key)));
  };
  const guard = guardResource({ name: 'map', fence, createHandle: (scope) => scope });
  await guard.fence(grant);
  const useOnce = () => guard.withFence(grant, (scope) => scope.write(fence, 'single-use'));
  await useOnce();
  await expect(useOnce()).rejects.toMatchObject({ code: 'stale-token' });
  await guard.withFence({ ...grant, kind: 'read-write-lock', mode: 'read' }, async (scope) => {
    await scope.read(fence);
    await expect(scope.write(fence)).rejects.toMatchObject({ code: 'wrong-lock' });
  });
});

test("a second backend's grant is rejected, even for a lock that has no high-water mark yet", async () => {
  const store = new Map<string, string>();
  const fence = async (marks: readonly MarkCheck[]) => {
    for (const { key, raise } of marks) store.set(key, raise(store.get(key)));
  };
  await using first = await connect(temporaryDirectory());
  await using other = await connect(temporaryDirectory());
  const open = () => guardResource({ name: 'map', fence, createHandle: () => {} });
  await open().fence(await first.acquire('a'));
  await expect(open().fence(await other.acquire('b'))).rejects.toMatchObject({
    code: 'backend-mismatch',
  });
  await open().fence(await first.acquire('b'));
});

test('a semaphore is rejected, because its holders would share one high-water mark', () => {
  const resource = { name: 'map', fence: async () => {}, createHandle: () => {} };
  expect(() => guardResource(resource, { kind: 'semaphore' })).toThrow('Use a lock');
});

test('waitTimeout and close abort a fence that hangs', async () => {
  const guard = guardResource({
    name: 'silent',
    fence: () => new Promise(() => {}),
    createHandle: () => {},
  });
  const closed = expect(guard.fence(grant)).rejects.toMatchObject({ code: 'closed' });
  await expect(guard.withFence(grant, () => {}, { waitTimeout: 0 })).rejects.toMatchObject({
    code: 'deadline-exceeded',
  });
  await guard.close();
  await closed;
});

test.each([
  ['first', 'rejected'],
  ['repeated', 'unknown'],
])("a write that's rejected on its %s attempt has the outcome %s", async (attempt, outcome) => {
  let stored: string | undefined;
  const fence = async ([check]: readonly MarkCheck[]) => {
    stored = check!.raise(stored);
  };
  const guard = guardResource({ name: 'one', fence, createHandle: (scope) => scope });
  const step = async (marks: readonly MarkCheck[]) => {
    if (attempt === 'repeated') await fence(marks);
    await guard.fence({ ...grant, token: 6 });
    await fence(marks);
  };
  await expect(useHandle(guard, grant, (scope) => scope.write(step))).rejects.toMatchObject({
    code: 'stale-token',
    outcome,
  });
});

test.each([
  { namespace: 'shop', lock: undefined, taken: ['a', 'b'], resource: 'b' },
  { namespace: undefined, lock: 'orders/{name}', taken: ['orders/a', 'orders/b'], resource: 'b' },
  { namespace: undefined, lock: 'orders', taken: ['a', 'orders'], resource: undefined },
])(
  'each resource is checked against its own lock (namespace: $namespace, lock: $lock)',
  async ({ namespace, lock, taken, resource }) => {
    await using backend = openMemoryBackend();
    await using locks = await connect(backend, { namespace });
    const guard = guardResource(
      { name: 'none', fence: async () => {}, createHandle: (scope) => scope },
      { locks, lock },
    );
    await guard.withLock(taken, (scope) =>
      scope.read(async (marks) => {
        expect(marks.of('b')).toMatchObject({ key: marks[1]!.key, resource });
        if (resource) expect(() => marks.of('c')).toThrow('is protected by');
      }),
    );
  },
);
