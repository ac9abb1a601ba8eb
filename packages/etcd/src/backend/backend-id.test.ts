/** Tests how a client finds the backend ID. */

import { expect, it } from 'vitest';
import { connect } from '../../../holdfast/src/client/client.ts';
import { HoldfastError } from '../../../holdfast/src/model/errors.ts';
import { createFakeKv } from '../../test/kv/fake-kv.ts';
import type { Kv } from '../kv/contract.ts';
import { BACKEND_ID_KEY } from '../kv/own-keys.ts';
import { flattenTxn } from '../kv/txn-contents.ts';
import { etcdBackend } from './backend.ts';

it("a client that isn't allowed to read the backend ID gets grants without it, and a warning", async () => {
  await using kv = createFakeKv();
  const restricted: Kv = {
    ...kv,
    txn: (request, options) =>
      flattenTxn(request).operations.some(({ key }) => key === BACKEND_ID_KEY)
        ? Promise.reject(new HoldfastError('permission-denied', 'Permission denied.'))
        : kv.txn(request, options),
  };
  const warnings: string[] = [];
  await using locks = await connect(etcdBackend(restricted), {
    log: (_, text) => void warnings.push(text),
  });
  expect((await locks.acquire('x')).backendId).toBeUndefined();
  expect(warnings).toEqual([expect.stringContaining('no backend ID')]);
});
