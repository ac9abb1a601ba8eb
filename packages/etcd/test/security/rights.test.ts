/** Tests permissions: each operation is checked separately, whichever request contains it. */
import fc from 'fast-check';
import { afterEach, beforeEach, describe, expect, test } from 'vitest';
import { eventually } from '../../../../test/support/waiting.ts';
import { type Bytes, text, utf8 } from '../../../holdfast/src/base/bytes.ts';
import { openMemoryKv } from '../../src/kv/memory/kv.ts';
import { interval, isEmptyInterval } from '../../src/kv/model/range.ts';
import { covers, grantedIntervals } from '../../src/server/access/permission.ts';
import {
  AuthService,
  ElectionService,
  KVService,
  LeaseService,
  LockService,
  WatchService,
} from '../../src/wire/messages/methods.ts';
import { INVALID_ARGUMENT } from '../../src/wire/messages/status.ts';
import type { GrpcClient } from '../../src/wire/net/client/grpc-client.ts';
import { type Denial, refusedCall, ServerFixture } from './server-fixture.ts';

const DENIED = 'etcdserver: permission denied';

let fixture: ServerFixture;
let ann: GrpcClient;

beforeEach(async () => {
  fixture = await ServerFixture.openWithAccessControl();
  ann = await fixture.as('ann');
});

afterEach(() => fixture[Symbol.asyncDispose]());

const put = (key: string, more: object = {}): object => ({
  requestPut: { key: utf8(key), value: utf8('x'), ...more },
});
const nest = (inner: object, depth: number): object =>
  depth === 0 ? inner : { requestTxn: { failure: [nest(inner, depth - 1)] } };
const refusedTxn = (operation: object): Promise<Denial | undefined> =>
  refusedCall(ann, KVService.Txn, { success: [operation] });
const perm = (type: number, key: string, end?: string): object => ({
  name: 'ab',
  perm: { permType: type, key: utf8(key), ...(end === undefined ? {} : { rangeEnd: utf8(end) }) },
});
/** Changes the permissions of ann, which invalidates her token, and logs her in again. */
async function allow(type: number, key: string, end?: string): Promise<void> {
  const root = await fixture.as('root');
  await root.unary(AuthService.RoleGrantPermission, perm(type, key, end));
  ann = await fixture.as('ann');
}

describe('transactions', () => {
  test('a nested transaction is authorized operation by operation, at any depth', async () => {
    for (const depth of [0, 1, 2, 5, 20]) {
      expect(await refusedTxn(nest(put('a'), depth))).toBeUndefined();
      expect((await refusedTxn(nest(put('z'), depth)))?.message).toBe(DENIED);
      const compare = { requestTxn: { compare: [{ key: utf8('z') }] } };
      expect((await refusedTxn(nest(compare, depth)))?.message).toBe(DENIED);
    }
    expect(await fixture.values('z')).toEqual([]);
  });

  test('nesting deeper than the limit is refused', async () => {
    const said = await refusedTxn(nest(put('a'), 400));
    expect(said?.code).toBe(INVALID_ARGUMENT);
    // The server still works.
    expect(await refusedTxn(put('a'))).toBeUndefined();
  });

  test('prev_kv in a transaction needs read permission', async () => {
    await allow(1, 'w');
    for (const depth of [0, 1, 3]) {
      expect(await refusedTxn(nest(put('w'), depth))).toBeUndefined();
      const showing = put('w', { prevKv: true });
      expect((await refusedTxn(nest(showing, depth)))?.message).toBe(DENIED);
      const removing = { requestDeleteRange: { key: utf8('w'), prevKv: true } };
      expect((await refusedTxn(nest(removing, depth)))?.message).toBe(DENIED);
    }
    expect((await refusedCall(ann, KVService.Put, { key: utf8('w'), prevKv: true }))?.message).toBe(
      DENIED,
    );
  });

  test('attaching a lease needs permission on the lease and its keys', async () => {
    const root = await fixture.as('root');
    const { ID } = await root.unary(LeaseService.LeaseGrant, { TTL: 60 });
    await root.unary(KVService.Put, { key: utf8('z'), lease: ID });
    for (const depth of [0, 1, 3]) {
      expect((await refusedTxn(nest(put('a', { lease: ID }), depth)))?.message).toBe(DENIED);
    }
    const { ID: own } = await ann.unary(LeaseService.LeaseGrant, { TTL: 60 });
    expect(await refusedTxn(put('a', { lease: own }))).toBeUndefined();
  });

  test('a transaction is allowed only if each of its operations alone would be', async () => {
    const range = (key: string, end = ''): object => ({ key: utf8(key), rangeEnd: utf8(end) });
    const word = fc.constantFrom('a', 'ab', 'b', 'bz', 'c', 'z');
    const single = fc.oneof(
      word.map((key) => [KVService.Put, 'requestPut', { key: utf8(key) }] as const),
      fc
        .tuple(word, fc.constantFrom('', 'b', 'c', 'd', '\0'))
        .map(([key, end]) => [KVService.Range, 'requestRange', range(key, end)] as const),
      fc
        .tuple(word, fc.constantFrom('', 'b', 'c', '\0'))
        .map(([a, b]) => [KVService.DeleteRange, 'requestDeleteRange', range(a, b)] as const),
    );
    await fc.assert(
      fc.asyncProperty(fc.array(single, { minLength: 1, maxLength: 3 }), async (operations) => {
        const alone = await Promise.all(
          operations.map(([method, , request]) => refusedCall(ann, method, request)),
        );
        const success = operations.map(([, name, request]) => ({ [name]: request }));
        const together = await refusedCall(ann, KVService.Txn, { success });
        const denied = alone.some((one) => one?.message === DENIED);
        expect(together?.message === DENIED).toBe(denied);
      }),
      { numRuns: 60 },
    );
  });
});

describe('ranges', () => {
  test('watch, range and delete agree on authorization for every (key, end)', async () => {
    const bytes = fc.constantFrom('', '\0', 'a', 'a\0', 'b', 'b\u007f', 'c', 'z').map(utf8);
    const verdict = async (method: typeof KVService.Range, request: object): Promise<boolean> =>
      (await refusedCall(ann, method as never, request))?.message.includes('permission denied') ===
      true;
    await fc.assert(
      fc.asyncProperty(bytes, bytes, async (key: Bytes, rangeEnd: Bytes) => {
        const range = { key, rangeEnd };
        const [read, removed, watched] = [
          await verdict(KVService.Range, range),
          await verdict(KVService.DeleteRange as never, range),
          await verdict(WatchService.Watch as never, { createRequest: { ...range } }),
        ];
        // For a watch, an empty key means the first one. For the others it is invalid.
        const empty = isEmptyInterval(interval({ key, end: rangeEnd }));
        if (key.length === 0) expect(watched).toBe(true);
        // A watch of an empty range is refused for every user.
        else if (empty) expect(removed).toBe(read);
        else expect([read, removed]).toEqual([watched, watched]);
      }),
      { numRuns: 80 },
    );
  });

  test('a range delete that leaves the permitted range deletes nothing', async () => {
    const root = await fixture.as('root');
    for (const key of ['a', 'b', 'c', 'd']) {
      await root.unary(KVService.Put, { key: utf8(key), value: utf8(key) });
    }
    for (const end of ['d', 'c\0', '\0']) {
      const range = { key: utf8('a'), rangeEnd: utf8(end) };
      expect((await refusedCall(ann, KVService.DeleteRange, range))?.message).toBe(DENIED);
    }
    expect(await fixture.values('a', '\0')).toEqual(['a', 'b', 'c', 'd']);
  });

  test('an empty permission range grants nothing', async () => {
    const root = await fixture.as('root');
    for (const [key, end] of [
      ['z', 'z'],
      ['z', 'y'],
      ['', ''],
      ['', 'z'],
    ] as const) {
      const said = await refusedCall(root, AuthService.RoleGrantPermission, perm(2, key, end));
      expect(said?.message).toBe('etcdserver: invalid auth management');
    }
    expect((await refusedTxn(put('z')))?.message).toBe(DENIED);
    const nothing = [{ type: 'readwrite' as const, key: utf8('z'), end: utf8('a') }];
    expect(covers(grantedIntervals(nothing, 'read'), interval({ key: utf8('b') }))).toBe(false);
  });

  test('lease queries show only keys the caller may read', async () => {
    const root = await fixture.as('root');
    const { ID } = await root.unary(LeaseService.LeaseGrant, { TTL: 60 });
    await root.unary(KVService.Put, { key: utf8('a'), lease: ID });
    const own = await ann.unary(LeaseService.LeaseTimeToLive, { ID, keys: true });
    expect(own.keys.map(text)).toEqual(['a']);
    await root.unary(KVService.Put, { key: utf8('z'), lease: ID });
    const said = await refusedCall(ann, LeaseService.LeaseTimeToLive, { ID, keys: true });
    expect(said?.message).toBe(DENIED);
    const without = await ann.unary(LeaseService.LeaseTimeToLive, { ID });
    expect(without.keys).toEqual([]);
  });

  test('a negative lease id is refused', async () => {
    for (const ID of [-1n, -(2n ** 63n)]) {
      const said = await refusedCall(ann, LeaseService.LeaseGrant, { ID, TTL: 10 });
      expect(said).toBeDefined();
      expect((await refusedTxn(put('a', { lease: ID })))?.message).toContain('lease not found');
    }
  });
});

describe('leases', () => {
  test('a lease of a tenant does not exist for users outside of it, and operators may end it', async () => {
    const root = await fixture.as('root');
    const user = { name: 'acme/tim', password: 'tim-secret-4714' };
    await root.unary(AuthService.UserAdd, user);
    await root.unary(AuthService.RoleAdd, { name: 'all' });
    await root.unary(AuthService.RoleGrantPermission, {
      ...perm(2, '\0', '\0'),
      name: 'all',
    });
    await root.unary(AuthService.UserGrantRole, { user: user.name, role: 'all' });
    await root.unary(AuthService.UserGrantRole, { user: 'ann', role: 'all' });
    const { token } = await fixture.client().unary(AuthService.Authenticate, user);
    const tim = fixture.client({ metadata: [['token', token]] });
    const { ID } = await tim.unary(LeaseService.LeaseGrant, { TTL: 60 });
    await tim.unary(KVService.Put, { key: utf8('job'), lease: ID });
    const missing = 'etcdserver: requested lease not found';
    for (const [method, request] of [
      [LeaseService.LeaseRevoke, { ID }],
      [KVService.Put, { key: utf8('a'), lease: ID }],
    ] as const) {
      expect((await refusedCall(ann, method, request))?.message).toBe(missing);
    }
    for await (const { TTL } of renewals(ann, ID)) expect(TTL).toBe(0);
    expect((await ann.unary(LeaseService.LeaseTimeToLive, { ID })).TTL).toBe(-1);
    expect((await tim.unary(LeaseService.LeaseTimeToLive, { ID })).TTL).toBeGreaterThan(50);
    await root.unary(LeaseService.LeaseRevoke, { ID });
    expect((await tim.unary(KVService.Range, { key: utf8('job') })).kvs).toEqual([]);
  });

  test('a lease is renewed by its user whatever key another one attached to it', async () => {
    const { ID } = await ann.unary(LeaseService.LeaseGrant, { TTL: 60 });
    const root = await fixture.as('root');
    await root.unary(KVService.Put, { key: utf8('z'), lease: ID });
    for await (const { TTL } of renewals(ann, ID)) expect(TTL).toBe(60);
    expect((await refusedCall(ann, LeaseService.LeaseRevoke, { ID }))?.message).toBe(DENIED);
  });

  test('a lock stays taken without the permission of its holder, but not without its user', async () => {
    const root = await fixture.as('root');
    const { ID } = await ann.unary(LeaseService.LeaseGrant, { TTL: 60 });
    await ann.unary(LockService.Lock, { name: utf8('a'), lease: ID });
    await root.unary(AuthService.RoleDelete, { role: 'ab' });
    for await (const { TTL } of renewals(ann, ID)) expect(TTL).toBe(60);
    await root.unary(AuthService.UserDelete, { name: 'ann' });
    await expect(renewals(ann, ID).next()).rejects.toThrow('invalid auth token');
  });

  /** Renews the lease once and yields the response. */
  async function* renewals(client: GrpcClient, ID: bigint): AsyncGenerator<{ TTL: number }> {
    const stream = client.stream(LeaseService.LeaseKeepAlive);
    stream.send({ ID });
    stream.halfClose();
    for await (const { TTL } of stream.responses()) yield { TTL: Number(TTL) };
  }
});

describe('calls that last', () => {
  const leave = {
    permission: () =>
      fixture.as('root').then((root) => root.unary(AuthService.RoleDelete, { role: 'ab' })),
    user: () =>
      fixture.as('root').then((root) => root.unary(AuthService.UserDelete, { name: 'ann' })),
  };

  test.each(Object.entries(leave))(
    'an observer receives nothing after its %s was removed',
    async (what, remove) => {
      const values: string[] = [];
      const observer = ann.stream(ElectionService.Observe);
      observer.send({ name: utf8('a') });
      const root = await fixture.as('root');
      const { leader } = await root.unary(ElectionService.Campaign, {
        name: utf8('a'),
        value: utf8('1'),
      });
      const ended = (async () => {
        for await (const { kv } of observer.responses()) values.push(text(kv!.value));
      })().catch((error: Error) => error.message);
      await eventually(() => values.length === 1, 'the first value');
      await remove();
      await root.unary(ElectionService.Proclaim, { leader, value: utf8('2') });
      expect(await ended).toContain(what === 'user' ? 'invalid auth token' : 'permission denied');
      expect(values).toEqual(['1']);
    },
  );

  test('a call that waits for a lock ends with its permission, and its lock request with it', async () => {
    const root = await fixture.as('root');
    const name = utf8('a');
    await root.unary(LockService.Lock, { name });
    const { ID: lease } = await ann.unary(LeaseService.LeaseGrant, { TTL: 60 });
    const waiting = refusedCall(ann, LockService.Lock, { name, lease });
    const lockRequests = (): Promise<string[]> => fixture.values('a/', 'a0');
    await eventually(async () => (await lockRequests()).length === 2, 'the lock request');
    await leave.permission();
    expect((await waiting)?.message).toContain('permission denied');
    expect(await lockRequests()).toHaveLength(1);
  });
});

describe('watches', () => {
  interface Seen {
    readonly messages: { watchId: number; canceled: boolean; created: boolean; keys: string[] }[];
    readonly call: ReturnType<GrpcClient['stream']>;
    until(done: () => boolean): Promise<void>;
  }

  function watching(client: GrpcClient): Seen {
    const call = client.stream(WatchService.Watch);
    const messages: Seen['messages'] = [];
    let wake = (): void => {};
    void (async () => {
      for await (const { watchId, canceled, created, events } of call.responses()) {
        messages.push({ watchId, canceled, created, keys: events.map(({ kv }) => text(kv!.key)) });
        wake();
      }
    })().catch(() => {});
    const until = async (done: () => boolean): Promise<void> => {
      while (!done()) {
        await new Promise<void>((resolve) => {
          wake = resolve;
        });
      }
    };
    return { messages, call: call as never, until };
  }

  test('a watch is closed before the revocation of its role is answered', async () => {
    const seen = watching(ann);
    seen.call.send({ createRequest: { key: utf8('a'), rangeEnd: utf8('b') } });
    await seen.until(() => seen.messages.length === 1);
    const root = await fixture.as('root');
    await root.unary(AuthService.UserRevokeRole, { name: 'ann', role: 'ab' });
    const writer = await fixture.as('root');
    await writer.unary(KVService.Put, { key: utf8('a'), value: utf8('after') });
    await seen.until(() => seen.messages.length === 2);
    expect(seen.messages[1]).toMatchObject({ watchId: 0, canceled: true, keys: [] });
    seen.call.cancel();
  });

  test('a watch event is authorized when it is sent, not only when the watch is created', async () => {
    const seen = watching(ann);
    seen.call.send({ createRequest: { key: utf8('a'), rangeEnd: utf8('c') } });
    await seen.until(() => seen.messages.length === 1);
    const root = await fixture.as('root');
    await root.unary(KVService.Put, { key: utf8('a') });
    await seen.until(() => seen.messages.length === 2);
    await root.unary(AuthService.RoleRevokePermission, {
      role: 'ab',
      key: utf8('a'),
      rangeEnd: utf8('c'),
    });
    const again = await fixture.as('root');
    await again.unary(KVService.Put, { key: utf8('b') });
    await seen.until(() => seen.messages.some(({ canceled }) => canceled));
    expect(seen.messages.flatMap(({ keys }) => keys)).toEqual(['a']);
    seen.call.cancel();
  });

  test('a watch ends with the login that created it, and its stream creates no more', async () => {
    const seen = watching(ann);
    const create = (): void => void seen.call.send({ createRequest: { key: utf8('a') } });
    create();
    await seen.until(() => seen.messages.length === 1);
    const root = await fixture.as('root');
    await root.unary(AuthService.UserChangePassword, { name: 'ann', password: 'another secret' });
    await root.unary(KVService.Put, { key: utf8('a') });
    create();
    await seen.until(() => seen.messages.length === 3);
    // A new user with the same name and permissions.
    await root.unary(AuthService.UserDelete, { name: 'ann' });
    await root.unary(AuthService.UserAdd, { name: 'ann', password: 'another secret' });
    await root.unary(AuthService.UserGrantRole, { user: 'ann', role: 'ab' });
    create();
    await seen.until(() => seen.messages.length === 4);
    expect(seen.messages.map(({ watchId, canceled }) => [watchId, canceled])).toEqual([
      [0, false],
      [0, true],
      [-1, true],
      [-1, true],
    ]);
    seen.call.cancel();
  });

  test('watch id 0 is an id like any other', async () => {
    const seen = watching(ann);
    for (const key of ['a', 'b']) seen.call.send({ createRequest: { key: utf8(key) } });
    await seen.until(() => seen.messages.length === 2);
    expect(seen.messages.map(({ watchId }) => watchId)).toEqual([0, 1]);
    seen.call.send({ cancelRequest: { watchId: 0 } });
    await seen.until(() => seen.messages.length === 3);
    expect(seen.messages[2]).toMatchObject({ watchId: 0, canceled: true });
    await ann.unary(KVService.Put, { key: utf8('a') });
    await ann.unary(KVService.Put, { key: utf8('b') });
    await seen.until(() => seen.messages.length === 4);
    expect(seen.messages[3]).toMatchObject({ watchId: 1, keys: ['b'] });
    seen.call.cancel();
  });
});

test('a user that has filled the store can be stopped', async () => {
  await using kv = await openMemoryKv({ quotaBytes: 2 ** 21 });
  await using full = await (await ServerFixture.open({ kv })).withAccessControl();
  const [root, user] = [await full.as('root'), await full.as('ann')];
  const value = new Uint8Array(2 ** 20);
  const fill = async (): Promise<string | undefined> => {
    for (let i = 0; i < 9; i++) {
      const denial = await refusedCall(user, KVService.Put, { key: utf8(`a${i}`), value });
      if (denial) return denial.message;
    }
    return undefined;
  };
  expect(await fill()).toContain('database space exceeded');
  await root.unary(AuthService.UserRevokeRole, { name: 'ann', role: 'ab' });
  expect(await fill()).toBe(DENIED);
  await root.unary(AuthService.UserDelete, { name: 'ann' });
});
