/** Tests which modules the directory backend loads. */

import { expect, test } from 'vitest';
import { temporaryDirectory } from '#support/directory.ts';
import { listLoadedModules } from '#support/loaded-modules.ts';

test('an owner and a guest load nothing from the etcd package', async () => {
  const loaded = await listLoadedModules(temporaryDirectory());
  expect(loaded).toContain('backend/directory/guest.ts');
  expect(loaded.filter((name) => name.includes('/packages/etcd/'))).toEqual([]);
}, 60_000);
