/** Tests that a queued request is authorized again when it starts. */

import { afterEach, beforeEach, expect, test } from 'vitest';
import { turn } from '../../../../test/support/waiting.ts';
import { text, utf8 } from '../../../holdfast/src/base/bytes.ts';
import { ManualClock } from '../../../holdfast/src/base/clock.ts';
import { deferred } from '../../../holdfast/src/base/deferred.ts';
import type { EmbeddedKv } from '../kv/embedded.ts';
import { openMemoryKv } from '../kv/memory/kv.ts';
import { decode, encode } from '../wire/messages/codec.ts';
import type { Method } from '../wire/messages/descriptor.ts';
import { ElectionService, KVService, LeaseService, LockService } from '../wire/messages/methods.ts';
import { StoredAuthTokens } from './access/stored-tokens.ts';
import * as users from './access/users.ts';
import { Backend } from './backend.ts';
import type { Call } from './call.ts';
import { SLOTS } from './limits/admission.ts';
import { services } from './services/index.ts';

const KEY = utf8('k');
const LEADER = { name: KEY, key: utf8('k/7'), rev: 1, lease: 7n };
const REQUESTS = [
  ['a put', KVService.Put, { key: KEY, value: KEY }],
  ['a long range', KVService.Range, { key: KEY, rangeEnd: utf8('l'), revision: 1 }],
  ['a lease', LeaseService.LeaseGrant, { ID: 9n, TTL: 60 }],
  ['an unlock', LockService.Unlock, { key: LEADER.key }],
  ['a proclamation', ElectionService.Proclaim, { leader: LEADER, value: KEY }],
] as const;

let clock: ManualClock;
let kv: EmbeddedKv;
let backend: Backend;

beforeEach(async () => {
  clock = new ManualClock();
  kv = await openMemoryKv({ clock });
  const options = {
    name: 'test',
    clientUrls: () => [],
    tokens: new StoredAuthTokens(kv, clock),
  };
  backend = await Backend.open({ kv, clock, ...options });
  await backend.access.change((before) => {
    let state = before;
    for (const name of ['root', 'acme/eve']) {
      state = users.grantRole(users.addUser(state, { name }), name, 'root');
    }
    return users.enable(state);
  });
});

afterEach(async () => {
  await backend.close();
  await kv.close();
});

async function send(user: string, method: Method, request: object): Promise<unknown> {
  const found = services(backend).get(method.path)!;
  const call = {
    identity: { user },
    address: '',
    signal: new AbortController().signal,
    countAnswerBytes: () => {},
    countBytesUntilEnd: () => true,
    header: () => undefined,
    connection: {},
    queueKey: { group: user, member: {} },
  };
  const decoded = decode(method.request, encode(method.request, request)) as never;
  return await found.run(decoded, call as unknown as Call);
}

/** Makes the user's next calls wait until the returned function is called. */
function fillSlots(group: string): () => void {
  const { promise, resolve } = deferred<void>();
  const call = { queueKey: { group, member: {} }, signal: new AbortController().signal } as Call;
  void backend.admission.cheap(call, () => promise, SLOTS.embedded.cheap);
  void backend.admission.costly(call, () => promise);
  return resolve;
}

test.each(REQUESTS)(
  '%s that waits is refused when its user is deleted',
  async (_, method, request) => {
    const free = fillSlots('acme/eve');
    const ended: string[] = [];
    const response = send('acme/eve', method, request).then(
      () => ended.push('answered'),
      (error: Error) => ended.push(error.message),
    );
    await turn();
    expect(ended).toEqual([]);
    await backend.access.change((state) => users.deleteUser(state, 'acme/eve'));
    const { revision } = (await kv.status()).header;
    free();
    await response;
    expect(ended).toEqual([expect.stringContaining('invalid auth token')]);
    expect((await kv.status()).header.revision).toBe(revision);
    expect(await kv.operator!.leases()).toEqual([]);
  },
);

const LOCK_REQUESTS = [
  ['a lock', LockService.Lock, 7n],
  ['a lock without a lease', LockService.Lock, 0n],
  ['a candidate', ElectionService.Campaign, 7n],
] as const;

test.each(LOCK_REQUESTS)(
  "a queued %s doesn't create a lock request after its user loses the role",
  async (_, method, lease) => {
    await send('acme/eve', LeaseService.LeaseGrant, { ID: 7n, TTL: 600 });
    // Otherwise the lookup of the lease would wait, and not the lock request.
    backend.leaseAccess.authorize = async () => {};
    const free = fillSlots('acme/eve');
    const answer = send('acme/eve', method, { name: KEY, lease });
    await turn();
    await backend.access.change((state) => users.revokeRole(state, 'acme/eve', 'root'));
    const { revision } = (await kv.status()).header;
    free();
    await expect(answer).rejects.toThrow('permission denied');
    const { kvs } = await kv.range({ key: Uint8Array.of(0), end: Uint8Array.of(0) });
    expect(kvs.filter((kv) => text(kv.key).includes('/k/k/'))).toEqual([]);
    if (lease !== 0n) expect((await kv.status()).header.revision).toBe(revision);
  },
);
