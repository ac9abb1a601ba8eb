/**
 * Tests who can attach keys to a lease, and how expensive that check is for a lease with many keys.
 */
import { afterEach, beforeEach, describe, expect, test } from 'vitest';
import { utf8 } from '../../../holdfast/src/base/bytes.ts';
import { ManualClock } from '../../../holdfast/src/base/clock.ts';
import type { EmbeddedKv } from '../kv/embedded.ts';
import { openMemoryKv } from '../kv/memory/kv.ts';
import type { LeaseInfo, LeaseKeysRequest } from '../kv/model/lease.ts';
import { LeaseService } from '../wire/messages/methods.ts';
import { StoredAuthTokens } from './access/stored-tokens.ts';
import * as users from './access/users.ts';
import { Backend } from './backend.ts';
import type { Call } from './call.ts';
import { services } from './services/index.ts';

const LEASE = 7n;
const USERS = ['ann', 'tom', 'acme/ann', 'acme/eve'];

let kv: EmbeddedKv;
let backend: Backend;
/** Number of keys that the store returned for each check. */
let listed: number[];
let duringCheck: () => Promise<void>;
/** Whether the store ignores `firstIn` and returns every key of the lease. */
let listsAll: boolean;

beforeEach(async () => {
  const clock = new ManualClock();
  kv = await openMemoryKv({ clock });
  listed = [];
  duringCheck = async () => {};
  listsAll = false;
  const leaseInfo = async (id: bigint, request?: LeaseKeysRequest): Promise<LeaseInfo> => {
    const info = await kv.leaseInfo(id, listsAll ? { keys: true } : request);
    listed.push(info.keys?.length ?? 0);
    await duringCheck();
    return info;
  };
  const tokens = new StoredAuthTokens(kv, clock);
  const options = { name: 'test', clientUrls: () => [], tokens };
  backend = await Backend.open({ kv: { ...kv, leaseInfo }, clock, ...options });
  await backend.access.change((before) => {
    let state = users.grantRole(users.addUser(before, { name: 'root' }), 'root', 'root');
    for (const name of USERS) {
      const role = `keys of ${name}`;
      state = users.addRole(users.addUser(state, { name }), role);
      for (const part of ['a', 'c']) {
        const range = { key: utf8(`${name}/${part}`), end: utf8(`${name}/${part}~`) };
        state = users.grantPermission(state, role, { type: 'write', ...range });
      }
      state = users.grantRole(state, name, role);
    }
    return users.enable(state);
  });
});

afterEach(async () => {
  await backend.close();
  await kv.close();
});

function callOf(user: string): Call {
  const queueKey = { group: user, member: {} };
  const call = {
    identity: { user },
    signal: new AbortController().signal,
    connection: {},
    queueKey,
    countBytesUntilEnd: () => true,
    header: () => undefined,
  };
  return call as unknown as Call;
}

function attach(user: string, ...keys: string[]): Promise<unknown> {
  return attachTo(LEASE, user, ...keys);
}

function attachTo(lease: bigint, user: string, ...keys: string[]): Promise<unknown> {
  const success = keys.map((key) => ({ type: 'put' as const, key: utf8(key), lease }));
  return backend.txn({ success }, callOf(user));
}

/** With the id 0n, the server chooses an id, and the lease belongs to the user. */
async function grant(user: string, id = LEASE): Promise<bigint> {
  const view = backend.authorizedView(callOf(user), []);
  return (await view.grantLease({ id, ttlMs: 60_000 })).id;
}

async function revoke(user: string, ID = LEASE): Promise<unknown> {
  const handler = services(backend).get(LeaseService.LeaseRevoke.path)!;
  return handler.run({ ID } as never, callOf(user));
}

async function listKeys(user: string, ID: bigint): Promise<unknown> {
  const handler = services(backend).get(LeaseService.LeaseTimeToLive.path)!;
  return handler.run({ ID, keys: true } as never, callOf(user));
}

/** Attaches a key between the next permission check and the request that is checked. */
function attachDuringCheck(user: string, key: string): void {
  duringCheck = async () => {
    duringCheck = async () => {};
    await attach(user, key);
  };
}

test.each(USERS)('%s may attach many keys to its own lease', async (user) => {
  await grant(user);
  for (let i = 0; i < 10; i++) {
    const keys = Array.from({ length: 50 }, (_, k) => `${user}/${k % 2 ? 'a' : 'c'}${i}/${k}`);
    await attach(user, ...keys);
  }
  expect(Math.max(...listed)).toBeLessThan(4);
});

test.each(['ann/b', 'other', 'tom/a1'])(
  'a user cannot attach keys to a lease that has the key %s of another user',
  async (key) => {
    await grant('ann');
    await attach('ann', 'ann/a1', 'ann/c1');
    await attach('root', key);
    await expect(attach('ann', 'ann/a2')).rejects.toThrow('permission denied');
    await expect(attach('tom', 'tom/a2')).rejects.toThrow('permission denied');
  },
);

test('for a user without a tenant, the lease of a tenant does not exist', async () => {
  await grant('acme/eve');
  await attach('acme/eve', 'acme/eve/a1');
  await expect(attach('ann', 'ann/a1')).rejects.toMatchObject({ code: 'lease-not-found' });
});

test('concurrent requests share the list of keys from a remote store', async () => {
  Reflect.deleteProperty(backend.kv, 'synchronous');
  await grant('ann');
  await attach('ann', 'ann/a1', 'ann/c1');
  listed.length = 0;
  await Promise.all(Array.from({ length: 20 }, (_, i) => attach('ann', `ann/a${i}`)));
  expect(listed.length).toBeLessThan(3);
  await attach('root', 'other');
  await expect(attach('ann', 'ann/a2')).rejects.toThrow('permission denied');
});

test('a permission that is revoked during the check has no effect any more', async () => {
  await grant('ann');
  await attach('ann', 'ann/a1', 'ann/c1');
  duringCheck = async () => {
    duringCheck = async () => {};
    const range = { key: utf8('ann/a'), end: utf8('ann/a~') };
    await backend.access.change((state) => users.revokePermission(state, 'keys of ann', range));
  };
  await expect(attach('ann', 'ann/c2')).rejects.toThrow('permission denied');
});

test.each([
  ['ann', 'tom'],
  ['acme/ann', 'acme/eve'],
])('a key that %s attaches while %s revokes the lease is not deleted', async (owner, other) => {
  await grant(owner);
  attachDuringCheck(owner, `${owner}/a1`);
  await expect(revoke(other)).rejects.toThrow('permission denied');
  expect((await kv.leaseInfo(LEASE, { keys: true })).keys).not.toEqual([]);
  await revoke(owner);
  await expect(kv.leaseInfo(LEASE)).rejects.toMatchObject({ code: 'lease-not-found' });
});

test('two users cannot attach keys to a lease at the same time', async () => {
  await grant('ann');
  attachDuringCheck('tom', 'tom/a1');
  await expect(attach('ann', 'ann/a1')).rejects.toThrow('permission denied');
});

/** Forbidden to `ann`. Her session keys come first in the same forbidden range, so the check must look past them. */
const SECRET = 'ann/SECRET';

describe.each(['this process', 'another process', 'another machine'])(
  'with data in %s',
  (place) => {
    beforeEach(() => {
      listsAll = place !== 'this process';
      if (place === 'another machine') Reflect.deleteProperty(backend.kv, 'synchronous');
    });

    test.each([
      ['its own lease', 'ann'],
      ['a lease without an owner', 'root'],
    ])(
      'the check finds a forbidden key that follows session keys, on %s',
      async (_lease, owner) => {
        const own = await grant('ann', 0n);
        const lease = owner === 'ann' ? own : await grant('root');
        // Each namespace is a prefix of the keys of `ann`, so she may write session keys in it.
        const namespaces = lease === own ? ['', 'a', 'ann', 'ann/'] : ['a'];
        const attempts = namespaces.map((name) => `${name}.holdfast/session/${own.toString(16)}/0`);
        await attachTo(lease, 'ann', ...attempts);
        if (lease === own) await attachTo(lease, 'ann', 'ann/a1');
        await attachTo(lease, 'root', SECRET);
        await expect(attachTo(lease, 'ann', 'ann/a2')).rejects.toThrow('permission denied');
        await expect(listKeys('ann', lease)).rejects.toThrow('permission denied');
        await expect(revoke('ann', lease)).rejects.toThrow('permission denied');
        expect((await kv.range({ key: utf8(SECRET) })).kvs).toHaveLength(1);
      },
    );
  },
);

test('the check of a lease ends after a few namespaces of session keys', async () => {
  const own = await grant('ann', 0n);
  const keys = Array.from(
    { length: 100 },
    (_, i) => `ann/a${i}.holdfast/session/${own.toString(16)}/0`,
  );
  await attachTo(own, 'ann', ...keys);
  await expect(listKeys('ann', own)).rejects.toThrow('more than 16 namespaces');
});

test('a key that is attached behind session keys during the check is not deleted', async () => {
  const own = await grant('ann', 0n);
  await attachTo(own, 'ann', `ann.holdfast/session/${own.toString(16)}/0`);
  duringCheck = async () => {
    duringCheck = async () => {};
    await attachTo(own, 'root', SECRET);
  };
  await expect(revoke('ann', own)).rejects.toThrow('permission denied');
});
