/**
 * Tests that with access control on, a lease and its session's keys belong to the user who created
 * the lease.
 */

import { afterAll, beforeAll, describe, expect, it, test } from 'vitest';
import { text, utf8 } from '../../holdfast/src/base/bytes.ts';
import { connect } from '../../holdfast/src/client/client.ts';
import { etcdBackend } from '../src/backend/backend.ts';
import type { Kv } from '../src/kv/contract.ts';
import { leaseHex } from '../src/kv/model/lease.ts';
import { prefixRange } from '../src/kv/model/range.ts';
import type { LeaseId } from '../src/kv/model/transaction.ts';
import { openKv } from '../src/kv/open.ts';
import { type RunningServer, serve } from '../src/server/serve.ts';
import { AuthService } from '../src/wire/messages/methods.ts';
import { ServerFixture } from './security/server-fixture.ts';

const READ = 0;
const READWRITE = 2;
/** The permissions of each user. None has one for its own session keys. */
const USERS: Readonly<Record<string, readonly (readonly [type: number, prefix: string])[]>> = {
  owner: [[READWRITE, 'orders/']],
  mallory: [[READWRITE, 'reports/']],
  reader: [[READ, '']],
  releaser: [
    [READWRITE, 'orders/'],
    [READWRITE, '.holdfast/session/'],
  ],
  'acme/owner': [[READWRITE, 'orders/']],
  'acme/mallory': [[READWRITE, 'reports/']],
};

let fixture: ServerFixture;
/**
 * A second server that reaches the same store over the network, so it can't respond immediately.
 */
let other: RunningServer;
const clients: Kv[] = [];

beforeAll(async () => {
  fixture = await ServerFixture.openWithAccessControl();
  const root = await fixture.as('root');
  for (const [name, permissions] of Object.entries(USERS)) {
    await root.unary(AuthService.UserAdd, { name, password: 'pw' });
    await root.unary(AuthService.RoleAdd, { name });
    for (const [permType, prefix] of permissions) {
      const { key, end } = prefixRange(utf8(prefix));
      const perm = { permType, key, rangeEnd: end };
      await root.unary(AuthService.RoleGrantPermission, { name, perm });
    }
    await root.unary(AuthService.UserGrantRole, { user: name, role: name });
  }
  const { synchronous: _synchronous, ...remote } = fixture.kv;
  const leaseInfo: Kv['leaseInfo'] = (id, { keys = false } = {}) =>
    fixture.kv.leaseInfo(id, { keys });
  other = await serve({ kv: { ...remote, leaseInfo }, listen: { port: 0 } });
});

afterAll(async () => {
  for (const client of clients) await client.close();
  await other.close();
  await fixture[Symbol.asyncDispose]();
});

async function as(user: string, { port }: RunningServer = fixture.server): Promise<Kv> {
  const client = await openKv(`etcd://${encodeURIComponent(user)}:pw@127.0.0.1:${port}`);
  clients.push(client);
  return client;
}

function sessionKey(lease: LeaseId, rest: string): Uint8Array {
  return utf8(`.holdfast/session/${leaseHex(lease)}/${rest}`);
}

async function outcomeOf(answer: Promise<unknown>): Promise<string> {
  return answer.then(
    () => 'done',
    (error: unknown) =>
      /permission denied|lease not found|doesn't exist/.exec(`${error}`)?.[0] ?? `${error}`,
  );
}

const put = (kv: Kv, key: Uint8Array, lease?: LeaseId): Promise<unknown> =>
  kv.txn({ success: [{ type: 'put', key, ...(lease && { lease }) }] });

/** What a user can do to a lease whose id it knows. */
const USES: Readonly<Record<string, (kv: Kv, lease: LeaseId) => Promise<unknown>>> = {
  'write a session key': (kv, lease) => put(kv, sessionKey(lease, '0')),
  'write a note of a forced release': (kv, lease) =>
    put(kv, sessionKey(lease, 'broken/7/8'), lease),
  'read the session keys': (kv, lease) => kv.range(prefixRange(sessionKey(lease, ''))),
  'watch the session keys': async (kv, lease) => {
    await using watch = kv.watch(prefixRange(sessionKey(lease, '')));
    await watch.created;
  },
  'attach a key': (kv, lease) =>
    Promise.any(['orders/1', 'reports/1'].map((key) => put(kv, utf8(key), lease))).catch(
      ({ errors }: AggregateError) => Promise.reject(errors[0]),
    ),
  'renew it': (kv, lease) => kv.keepAlive(lease),
  'revoke it': (kv, lease) => kv.revokeLease(lease),
};

describe.each(['the same server', 'another server'])('on %s', (where) => {
  const server = (): RunningServer => (where === 'the same server' ? fixture.server : other);

  test.each([
    ['owner', 'mallory'],
    ['acme/owner', 'acme/mallory'],
  ])('%s can use its lease in all ways, and %s in none', async (owner, mallory) => {
    const { id } = await (await as(owner)).grantLease({ ttlMs: 60_000 });
    const [own, foreign] = [await as(owner, server()), await as(mallory, server())];
    for (const [what, use] of Object.entries(USES)) {
      const refused = what === 'renew it' ? "doesn't exist" : 'permission denied';
      expect([what, await outcomeOf(use(foreign, id))]).toEqual([what, refused]);
    }
    for (const [what, use] of Object.entries(USES)) {
      expect([what, await outcomeOf(use(own, id))]).toEqual([what, 'done']);
    }
  });

  test('a lease with an id that a client chose is not that of an earlier owner', async () => {
    const first = await as('owner');
    const [former, current] = [await as('owner', server()), await as('mallory', server())];
    const { id } = await first.grantLease({ ttlMs: 60_000 });
    // Now this server knows the owner.
    await former.keepAlive(id);
    await first.revokeLease(id);
    await (await as('mallory')).grantLease({ id, ttlMs: 60_000 });
    for (const what of ['renew it', 'attach a key']) {
      expect([what, await outcomeOf(USES[what]!(current, id))]).toEqual([what, 'done']);
    }
    expect(await outcomeOf(put(former, sessionKey(id, '0')))).toBe('permission denied');
    expect(await outcomeOf(current.revokeLease(id))).toBe('done');
  });

  it('a user with permission for all session keys can release locks by force', async () => {
    await using holder = await connect(etcdBackend(await as('owner')));
    await using releaser = await connect(etcdBackend(await as('releaser', server())));
    const { signal } = await holder.acquire('orders/42');
    const ended = new Promise((resolve) => signal.addEventListener('abort', resolve));
    expect(await releaser.forceRelease('orders/42', { reason: 'stuck' })).toBe(true);
    await ended;
    expect(String(signal.reason)).toContain('stuck');
  });
});

test.each(['leaver', 'acme/leaver'])(
  'the leases of a deleted user end, and a new user %s has none of them',
  async (name) => {
    const root = await fixture.as('root');
    const add = async (): Promise<void> => {
      await root.unary(AuthService.UserAdd, { name, password: 'pw' });
      await root.unary(AuthService.UserGrantRole, { user: name, role: 'owner' });
    };
    const leaseOf = async (user: string): Promise<LeaseId> => {
      const kv = await as(user);
      return (await kv.grantLease({ ttlMs: 1e12 })).id;
    };
    const exists = (id: LeaseId): Promise<string> => outcomeOf(fixture.kv.leaseInfo(id));
    await add();
    const [own, foreign] = [await leaseOf(name), await leaseOf('owner')];
    await expect(add()).rejects.toThrow('already exists');
    expect([await exists(own), await exists(foreign)]).toEqual(['done', 'done']);
    await root.unary(AuthService.UserDelete, { name });
    expect([await exists(own), await exists(foreign)]).toEqual(["doesn't exist", 'done']);

    // As if the server had stopped before it revoked the lease.
    const leftoverLease = async (): Promise<LeaseId> => {
      const { id } = await fixture.kv.grantLease({ ttlMs: 1e12 });
      const record = { key: utf8(`\0lease/${leaseHex(id)}`), value: utf8(name), lease: id };
      await fixture.kv.txn({ success: [{ type: 'put', ...record }] });
      return id;
    };
    const beforeRetry = await leftoverLease();
    await expect(root.unary(AuthService.UserDelete, { name })).rejects.toThrow('not found');
    expect(await exists(beforeRetry)).toBe("doesn't exist");
    const beforeAdd = await leftoverLease();
    await add();
    expect(await exists(beforeAdd)).toBe("doesn't exist");
  },
);

test("a user without write permission can't create leases, which could fill the store", async () => {
  const kv = await as('reader');
  expect(await outcomeOf(kv.grantLease({ ttlMs: 60_000 }))).toBe('permission denied');
});

test('a user without write permission cannot revoke an empty lease that has no owner', async () => {
  const kv = await as('owner');
  const { id } = await kv.grantLease({ id: 78n, ttlMs: 60_000 });
  expect(await outcomeOf((await as('reader')).revokeLease(id))).toBe('permission denied');
  expect(await outcomeOf(kv.revokeLease(id))).toBe('done');
});

test('a user cannot write session keys of its own lease where it has no write permission', async () => {
  const kv = await as('owner');
  const { id } = await kv.grantLease({ ttlMs: 60_000 });
  const elsewhere = utf8(`reports/${text(sessionKey(id, '0'))}`);
  expect(await outcomeOf(put(kv, elsewhere, id))).toBe('permission denied');
});

test('a client learns from its session keys that its lease has ended, also from a server that did not know it', async () => {
  const { id } = await (await as('owner')).grantLease({ ttlMs: 60_000 });
  await fixture.kv.revokeLease(id);
  const kv = await as('owner', other);
  expect(await outcomeOf(put(kv, sessionKey(id, '0'), id))).toBe('lease not found');
});
