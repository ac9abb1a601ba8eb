/** Tests how a client finds the backend ID. */

import { expect, it } from 'vitest';
import { connect } from '../../../holdfast/src/client/client.ts';
import { HoldfastError } from '../../../holdfast/src/model/errors.ts';
import { KvWrapper } from '../../test/kv/kv-wrapper.ts';
import { etcdBackend } from '../backend/backend.ts';
import { openFakeKv } from '../../test/kv/fake-kv.ts';

it('a client that may not read the name gets grants without it, and a warning', async () => {
  await using kv = await openFakeKv();
  const refusing = Object.assign(new KvWrapper(kv), {
    backendId: () => Promise.reject(new HoldfastError('permission-denied', 'refused')),
  });
  const warnings: string[] = [];
  await using locks = await connect(etcdBackend(refusing), {
    log: (_, text) => void warnings.push(text),
  });
  expect((await locks.acquire('x')).backendId).toBeUndefined();
  expect(warnings).toEqual([expect.stringContaining('no backend ID')]);
});
