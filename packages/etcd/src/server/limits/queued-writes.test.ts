/**
 * Tests that a write waiting to commit is rejected if its permission is revoked or its call is
 * aborted.
 */
import { expect, test } from 'vitest';
import { turn } from '../../../../../test/support/waiting.ts';
import { utf8 } from '../../../../holdfast/src/base/bytes.ts';
import { ManualClock } from '../../../../holdfast/src/base/clock.ts';
import { deferred } from '../../../../holdfast/src/base/deferred.ts';
import type { Kv } from '../../kv/contract.ts';
import { openMemoryKv } from '../../kv/memory/kv.ts';
import { StoredAuthTokens } from '../access/stored-tokens.ts';
import * as users from '../access/users.ts';
import { Backend } from '../backend.ts';
import type { Call } from '../call.ts';

const KEY = utf8('k');

function addRoot(state: users.AccessState, name: string): users.AccessState {
  return users.grantRole(users.addUser(state, { name }), name, 'root');
}

test.each([
  ['the user is deleted', 'ann', (state: users.AccessState) => users.deleteUser(state, 'ann')],
  ['access control is turned on', undefined, users.enable],
])('a queued write is rejected, and the change waits for it, when %s', async (_, user, change) => {
  const clock = new ManualClock();
  await using kv = await openMemoryKv({ clock });
  const queue = deferred<void>();
  const txn: Kv['txn'] = async (request, options) => {
    if (options?.authorize) await queue.promise;
    return kv.txn(request, options);
  };
  const tokens = new StoredAuthTokens(kv, clock);
  const options = { name: 'test', clientUrls: () => [], tokens };
  const backend = await Backend.open({ kv: { ...kv, txn }, clock, ...options });
  await backend.access.change((state) => addRoot(addRoot(state, 'root'), 'ann'));
  if (user) await backend.access.change(users.enable);

  const queueKey = { group: '', member: {} };
  const call = {
    identity: { user },
    signal: new AbortController().signal,
    connection: {},
    queueKey,
    countBytesUntilEnd: () => true,
    header: () => undefined,
  };
  const put = { type: 'put', key: KEY } as const;
  const refused = expect(
    backend.txn({ success: [put] }, call as unknown as Call),
  ).rejects.toMatchObject({ outcome: 'rejected' });
  const { state } = backend.access;
  let hasResponse = false;
  const changed = backend.access.change(change).then(() => {
    hasResponse = true;
  });
  while (backend.access.state === state) await turn();
  await turn();
  expect(hasResponse).toBe(false);
  queue.resolve();
  await refused;
  await changed;
  expect((await kv.range({ key: KEY })).kvs).toEqual([]);
  await backend.close();
});

test.each([undefined, 'root'])(
  'a queued write of %s is dropped when its client leaves',
  async (user) => {
    const clock = new ManualClock();
    await using kv = await openMemoryKv({ clock });
    await kv.txn({ success: [{ type: 'put', key: KEY }] });
    const tokens = new StoredAuthTokens(kv, clock);
    const options = { name: 'test', clientUrls: () => [], tokens };
    const backend = await Backend.open({ kv, clock, ...options });
    if (user) await backend.access.change((state) => users.enable(addRoot(state, user)));
    const leaving = new AbortController();
    const call = {
      identity: { user },
      signal: leaving.signal,
      queueKey: { group: '', member: {} },
      countBytesUntilEnd: () => true,
      header: () => undefined,
    };
    const writes = [
      { type: 'put', key: KEY, ignoreValue: true },
      { type: 'delete', key: KEY },
    ] as const;
    const queued = writes.map((one) => backend.txn({ success: [one] }, call as unknown as Call));
    leaving.abort();
    const dropped = { reason: { outcome: 'rejected' } };
    expect(await Promise.allSettled(queued)).toMatchObject([dropped, dropped]);
    expect((await kv.range({ key: KEY })).kvs).toMatchObject([{ version: 1 }]);
    await backend.close();
  },
);

test.each([
  ['a put that keeps its value', undefined, true],
  ['the put of a tenant', 'acme/ann', false],
])(
  '%s reports its outcome if its client leaves during the commit',
  async (_, user, ignoreValue) => {
    const clock = new ManualClock();
    await using kv = await openMemoryKv({ clock });
    await kv.txn({ success: [{ type: 'put', key: KEY }] });
    const leaving = new AbortController();
    const txn: Kv['txn'] = (request, options) => {
      if (!options?.authorize) return kv.txn(request, options);
      const authorize = (): void => {
        options.authorize!();
        leaving.abort();
      };
      return kv.txn(request, { ...options, authorize });
    };
    const tokens = new StoredAuthTokens(kv, clock);
    const options = { name: 'test', clientUrls: () => [], tokens };
    const backend = await Backend.open({ kv: { ...kv, txn }, clock, ...options });
    if (user)
      await backend.access.change((state) => users.enable(addRoot(addRoot(state, 'root'), user)));
    const call = {
      identity: { user },
      signal: leaving.signal,
      queueKey: { group: '', member: {} },
      countBytesUntilEnd: () => true,
      header: () => undefined,
    };
    const put = { type: 'put', key: KEY, ignoreValue } as const;
    const { succeeded } = await backend.txn({ success: [put] }, call as unknown as Call);
    expect([leaving.signal.aborted, succeeded]).toEqual([true, true]);
    await backend.close();
  },
);
