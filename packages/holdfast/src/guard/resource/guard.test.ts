/** What `guardResource` does beyond the common cases of `../suite.test.ts`. */
import { expect, test } from 'vitest';
import { guardResource, type MarkCheck } from '../index.ts';

const grant = { lock: 'a', token: 5, ensureHeld: () => {} };

test('a single-use token writes once, and a reader never', async () => {
  const store = new Map<string, string>();
  const fence = async (marks: readonly MarkCheck[]) => {
    for (const { key, raise } of marks) store.set(key, raise(store.get(key)));
  };
  const guard = guardResource({ name: 'map', fence, createHandle: (scope) => scope });
  await guard.fence(grant);
  const useOnce = () => guard.enter(grant, (scope) => scope.write(fence, 'single-use'));
  await useOnce();
  await expect(useOnce()).rejects.toMatchObject({ code: 'stale' });
  await guard.enter({ ...grant, kind: 'read-write-lock', mode: 'read' }, async (scope) => {
    await scope.read(fence);
    await expect(scope.write(fence)).rejects.toMatchObject({ code: 'wrong-lock' });
  });
});

test('wait and close end a fence that gets no answer', async () => {
  const guard = guardResource({
    name: 'silent',
    fence: () => new Promise(() => {}),
    createHandle: () => {},
  });
  const closed = expect(guard.fence(grant)).rejects.toMatchObject({ code: 'closed' });
  await expect(guard.enter(grant, () => {}, { wait: 0 })).rejects.toMatchObject({
    code: 'deadline-exceeded',
  });
  await guard.close();
  await closed;
});
