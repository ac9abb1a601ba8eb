import { createSecretKey, randomBytes } from 'node:crypto';
import { beforeEach, describe, expect, test } from 'vitest';
import { utf8 } from '../../../../holdfast/src/base/bytes.ts';
import { ManualClock } from '../../../../holdfast/src/base/clock.ts';
import { deferred } from '../../../../holdfast/src/base/deferred.ts';
import { systemClock } from '../../../../holdfast/src/base/node/system.ts';
import type { EmbeddedKv } from '../../kv/embedded.ts';
import { openMemoryKv } from '../../kv/memory/kv.ts';
import type { Operation, TxnRequest } from '../../kv/model/transaction.ts';
import { Authorizer, requiredAccess } from './authorizer.ts';
import { LoginThrottle } from './login-throttle.ts';
import { PasswordHasher } from './passwords.ts';
import { AccessStore } from './store.ts';
import { signedAuthTokens } from './tokens.ts';
import * as users from './users.ts';

const KEY = Uint8Array.of(0, 0x61);

function withReader(): users.AccessState {
  let state = users.addUser(users.NO_ACCESS_CONTROL, { name: 'root', passwordHash: 'x' });
  state = users.grantRole(state, 'root', 'root');
  state = users.addUser(state, { name: 'ann', passwordHash: 'x' });
  state = users.addRole(state, 'reader');
  state = users.grantPermission(state, 'reader', { type: 'read', key: utf8('a'), end: utf8('b') });
  state = users.grantRole(state, 'ann', 'reader');
  return users.enable(state);
}

describe('users and roles', () => {
  test('access control needs a root user with the root role', () => {
    expect(() => users.enable(users.NO_ACCESS_CONTROL)).toThrow('root user does not exist');
    const rootless = users.addUser(users.NO_ACCESS_CONTROL, { name: 'root' });
    expect(() => users.enable(rootless)).toThrow('root user does not have root role');
  });

  test('root cannot be deleted or lose its role while access control is on', () => {
    const state = withReader();
    expect(() => users.deleteUser(state, 'root')).toThrow('invalid auth management');
    expect(() => users.revokeRole(state, 'root', 'root')).toThrow('invalid auth management');
    expect(() => users.deleteRole(state, 'root')).toThrow('invalid auth management');
  });

  test('every change increases the revision, and a repeated change has no effect', () => {
    const state = withReader();
    expect(users.grantRole(state, 'ann', 'reader')).toBe(state);
    expect(users.addRole(state, 'other').revision).toBe(state.revision + 1);
  });

  test('a deleted role is removed from its users', () => {
    const state = users.deleteRole(withReader(), 'reader');
    expect(users.findUser(state, 'ann').roles).toEqual([]);
  });

  test('granting the same range again replaces its type', () => {
    const range = { key: utf8('a'), end: utf8('b') };
    const state = users.grantPermission(withReader(), 'reader', { type: 'write', ...range });
    expect(users.findRole(state, 'reader').permissions).toEqual([{ type: 'write', ...range }]);
  });
});

describe('the tokens of a user', () => {
  const identify = (state: users.AccessState, user: string, revision: number): unknown =>
    new Authorizer(() => state).identify({ user, revision });

  test('end when the password changes or the user is deleted, and with no other change', () => {
    const state = withReader();
    const { revision } = state;
    const changed = users.addRole(users.addUser(state, { name: 'tim' }), 'other');
    expect(identify(changed, 'ann', revision)).toEqual({ user: 'ann', revision });
    const renewed = users.changePassword(changed, 'ann', 'y');
    expect(() => identify(renewed, 'ann', revision)).toThrow('invalid auth token');
    expect(identify(renewed, 'ann', renewed.revision)).toMatchObject({ user: 'ann' });
    const again = users.addUser(users.deleteUser(state, 'ann'), { name: 'ann' });
    expect(() => identify(again, 'ann', revision)).toThrow('invalid auth token');
  });
});

describe('the authorizer', () => {
  const authorizer = new Authorizer(() => state);
  let state = withReader();
  const ann = { user: 'ann' };
  const authorize = (request: TxnRequest): void =>
    authorizer.authorize(ann, requiredAccess(request, 128).requirements);

  beforeEach(() => {
    state = withReader();
  });

  test('lets a user read the range of its role and nothing else', () => {
    authorize({ success: [{ type: 'range', key: utf8('a') }] });
    expect(() => authorize({ success: [{ type: 'range', key: utf8('b') }] })).toThrow(
      'permission denied',
    );
    expect(() => authorize({ success: [{ type: 'put', key: utf8('a') }] })).toThrow(
      'permission denied',
    );
  });

  test('authorizes each operation of a nested transaction, in both branches', () => {
    const write = { type: 'put' as const, key: utf8('a') };
    const nest = (inner: TxnRequest): TxnRequest => ({ failure: [{ type: 'txn', ...inner }] });
    expect(() => authorize(nest(nest({ success: [write] })))).toThrow('permission denied');
    expect(() =>
      authorize(nest({ compare: [{ key: utf8('x'), target: 'mod', result: '=', value: 0 }] })),
    ).toThrow('permission denied');
  });

  test('requires read permission for a previous value', () => {
    state = users.grantPermission(state, 'reader', { type: 'write', key: utf8('w') });
    authorize({ success: [{ type: 'put', key: utf8('w') }] });
    expect(() => authorize({ success: [{ type: 'put', key: utf8('w'), prevKv: true }] })).toThrow(
      'permission denied',
    );
  });

  test('refuses too many operations before it authorizes any', () => {
    const put = { type: 'put' as const, key: utf8('forbidden') };
    const nest = (outer: number, inner: number): TxnRequest => ({
      success: [{ type: 'txn', failure: Array(inner).fill(put) }, ...Array(outer - 1).fill(put)],
    });
    expect(() => authorize({ success: Array(129).fill(put) })).toThrow('too many operations');
    expect(() => authorize(nest(64, 65))).toThrow('too many operations');
    expect(() => authorize(nest(64, 64))).toThrow('permission denied');
  });

  test('reads the permissions of a user once for each change, not for each key', () => {
    let reads = 0;
    const counted = {
      type: 'write' as const,
      get key() {
        reads++;
        return utf8('w');
      },
    };
    const roles = new Map(state.roles).set('reader', { name: 'reader', permissions: [counted] });
    state = { ...state, roles };
    const write: TxnRequest = { success: Array(100).fill({ type: 'put', key: utf8('w') }) };
    for (let i = 0; i < 10; i++) authorize(write);
    expect(reads).toBeLessThan(10);
    state = users.revokePermission(state, 'reader', { key: utf8('w') });
    expect(() => authorize(write)).toThrow('permission denied');
  });

  test('finds the leases that a nested transaction attaches keys to', () => {
    const put = { type: 'put' as const, key: utf8('a'), lease: 7n };
    expect(requiredAccess({ success: [{ type: 'txn', failure: [put] }] }, 128).leases).toEqual([
      7n,
    ]);
  });

  test('limits the leases of a whole request by the limit of operations in one list', () => {
    const part = (from: number): Operation => ({
      type: 'txn',
      success: Array.from({ length: 3 }, (_, i) => ({
        type: 'put',
        key: utf8(`a${from + i}`),
        lease: BigInt(from + i),
      })),
    });
    // Operations are counted per path of nesting, so these eight fit the limit of five. Leases are counted in total.
    expect(requiredAccess({ success: [part(1), part(1)] }, 5).leases).toHaveLength(3);
    expect(() => requiredAccess({ success: [part(1), part(4)] }, 5)).toThrow('too many operations');
  });

  test('lets only an operator pass as admin', () => {
    expect(() => authorizer.requireOperator({ user: undefined })).toThrow('user name is empty');
    expect(() => authorizer.requireOperator({ user: 'missing' })).toThrow('invalid auth token');
    expect(() => authorizer.requireOperator(ann)).toThrow('permission denied');
    authorizer.requireOperator({ user: 'root' });
  });

  test('refuses a login that has ended during a call', () => {
    const earlier = { user: 'ann', revision: state.revision };
    authorizer.requireUser(earlier);
    const renewed = users.changePassword(state, 'ann', 'y');
    const another = users.addUser(users.deleteUser(state, 'ann'), { name: 'ann' });
    for (state of [renewed, another]) {
      expect(() => authorizer.requireUser(earlier)).toThrow('invalid auth token');
      expect(authorizer.isLoggedIn(earlier)).toBe(false);
      // Without a revision, the user has logged in by certificate, and no password could change.
      authorizer.requireUser(ann);
    }
  });

  test('permits everything while access control is off', () => {
    state = users.NO_ACCESS_CONTROL;
    authorize({ success: [{ type: 'put', key: utf8('zzz') }] });
    authorizer.requireOperator({ user: undefined });
  });
});

describe('tokens', () => {
  const clock = new ManualClock();

  const tokens = signedAuthTokens({
    secret: createSecretKey(randomBytes(32)),
    ttlMs: 60_000,
    clock,
  });

  test('a token is valid until it is altered or expires', async () => {
    const token = await tokens.issue({ user: 'ann', revision: 3 });
    expect(await tokens.check(token)).toEqual({ user: 'ann', revision: 3 });
    const [head, , signed] = token.split('.');
    const forged = Buffer.from(JSON.stringify({ username: 'root', revision: 3, exp: 9e9 }));
    expect(await tokens.check(`${head}.${forged.toString('base64url')}.${signed}`)).toBeUndefined();
    clock.advance(61_000);
    expect(await tokens.check(token)).toBeUndefined();
  });

  test('a malformed token is invalid', async () => {
    for (const malformed of [
      '',
      '.',
      '..',
      'a.b.c',
      'null.null.null',
      `${'x'.repeat(10_000)}.y.z`,
    ]) {
      expect(await tokens.check(malformed)).toBeUndefined();
    }
  });

  test('a password matches only its own hash', async () => {
    const passwords = new PasswordHasher();
    const hash = await passwords.hash('correct horse');
    expect(hash).not.toContain('correct');
    expect(await passwords.matches('correct horse', hash)).toBe(true);
    expect(await passwords.matches('wrong', hash)).toBe(false);
    expect(await passwords.matches('correct horse\0', hash)).toBe(false);
    expect(await passwords.matches('', undefined)).toBe(false);
    await passwords.close();
  });

  test('hundreds of logins of unknown users do not delay a real login', async () => {
    const passwords = new PasswordHasher();
    const throttle = new LoginThrottle(systemClock);
    const hash = await passwords.hash('correct horse');
    const leaving = new AbortController();
    const logIn = (name: string, connection: object, knownHash?: string): Promise<boolean> => {
      const from = { address: '192.0.2.1', connection, signal: leaving.signal };
      const attempt = { name, isUser: knownHash !== undefined, ...from };
      return throttle.attempt(attempt, () => passwords.matches('correct horse', knownHash));
    };
    let finished = 0;
    const stranger = {};
    const attempts = Array.from({ length: 400 }, async (_, i) => {
      await logIn(`invented-${i}`, stranger).then(
        () => finished++,
        () => {},
      );
    });
    expect(await logIn('ann', {}, hash)).toBe(true);
    expect(finished).toBeLessThan(20);
    leaving.abort(new Error('the client left'));
    await Promise.all(attempts);
    await passwords.close();
  });

  test('logins of unknown users take as long as others, one after another, but no processor time', async () => {
    const passwords = new PasswordHasher();
    const hash = await passwords.hash('correct horse');
    const attempt = async (times: number, known?: string) => {
      const [sinceMs, since] = [performance.now(), process.cpuUsage()];
      const all = Array.from({ length: times }, () => passwords.matches('a guess', known));
      await Promise.all(all);
      return { ms: performance.now() - sinceMs, cpuUs: process.cpuUsage(since).user };
    };
    const single = [await attempt(1), await attempt(1), await attempt(1)];
    const shortestMs = Math.min(...single.map(({ ms }) => ms));
    const unknown = await attempt(20);
    expect(unknown.ms).toBeGreaterThan(5 * shortestMs);
    expect(unknown.cpuUs).toBeLessThan((await attempt(20, hash)).cpuUs / 2);
    await passwords.close();
  });

  test('one slow hash, as during a pause of the process, does not slow down later logins', async () => {
    const [costly, passwords] = [new PasswordHasher(), new PasswordHasher(2)];
    const slow = await costly.hash('correct horse');
    for (let i = 0; i < 3; i++) await passwords.hash('correct horse');
    const startMs = performance.now();
    await passwords.matches('a guess', slow);
    const slowMs = performance.now() - startMs;
    await Promise.all(Array.from({ length: 100 }, () => passwords.matches('a guess', undefined)));
    expect(performance.now() - startMs).toBeLessThan(50 * slowMs);
    await Promise.all([costly.close(), passwords.close()]);
  });
});

describe('the access store', () => {
  let kv: EmbeddedKv;

  beforeEach(async () => {
    kv = await openMemoryKv({ clock: new ManualClock() });
  });

  test('two servers on one store do not overwrite the changes of each other', async () => {
    const [a, b] = [await AccessStore.open(kv, KEY), await AccessStore.open(kv, KEY)];
    await a.change((state) => users.addRole(state, 'one'));
    await b.change((state) => users.addRole(state, 'two'));
    await a.reload();
    expect([...a.state.roles.keys()]).toEqual(['one', 'two']);
    await kv.close();
  });

  test('a server that has not read a change of another one still decides by it', async () => {
    const a = await AccessStore.open(kv, KEY);
    await a.change(() => withReader());
    const b = await AccessStore.open(kv, KEY);
    await b.change(users.disable);
    await a.change(users.enable);
    await b.reload();
    expect(b.state.enabled).toBe(true);
    await b.change((state) => users.addUser(state, { name: 'new' }));
    await a.change((state) => users.deleteUser(state, 'new'));
    await kv.close();
  });

  test('a change reaches the listeners and is read by the next store', async () => {
    const first = await AccessStore.open(kv, KEY);
    const revisions: number[] = [];
    first.onChange(async (state) => {
      revisions.push(state.revision);
    });
    await first.change(() => withReader());
    expect(revisions).toEqual([withReader().revision]);
    const second = await AccessStore.open(kv, KEY);
    expect(second.state).toEqual(first.state);
    await kv.close();
  });

  test('a user for whom the record has no room is refused with the reason, and others can be deleted', async () => {
    const small = await openMemoryKv({ clock: new ManualClock(), requestBytesMax: 1_000 });
    const store = await AccessStore.open(small, KEY);
    await store.change((state) => users.addUser(state, { name: 'a'.repeat(400) }));
    const add = store.change((state) => users.addUser(state, { name: 'b'.repeat(300) }));
    await expect(add).rejects.toMatchObject({
      code: 'resource-exhausted',
      message: expect.stringContaining('--request-bytes'),
    });
    await store.change((state) => users.deleteUser(state, 'a'.repeat(400)));
    expect(store.state.users.size).toBe(0);
    await small.close();
  });

  test("a delayed read response doesn't undo a change", async () => {
    const late = deferred<void>();
    let isLate = false;
    const range: EmbeddedKv['range'] = async (request) => {
      const answer = await kv.range(request);
      if (isLate) {
        isLate = false;
        await late.promise;
      }
      return answer;
    };
    const store = await AccessStore.open({ ...kv, range }, KEY);
    await store.change((state) => users.addRole(state, 'one'));
    isLate = true;
    const reloaded = store.reload();
    await store.change((state) => users.addRole(state, 'two'));
    late.resolve();
    await reloaded;
    expect([...store.state.roles.keys()]).toEqual(['one', 'two']);
    await kv.close();
  });

  test('notices changes after a restore, although revisions are lower', async () => {
    let current = kv;
    const range: EmbeddedKv['range'] = (request) => current.range(request);
    const txn: EmbeddedKv['txn'] = (request) => current.txn(request);
    const store = await AccessStore.open({ ...kv, range, txn }, KEY);
    for (const name of ['a', 'b', 'c']) await store.change((state) => users.addRole(state, name));
    await store.change(() => withReader());
    const { kvs } = await kv.range({ key: KEY, end: Uint8Array.of(0) });

    await using restored = await openMemoryKv({ clock: new ManualClock() });
    await restored.txn({ success: kvs.map(({ key, value }) => ({ type: 'put', key, value })) });
    current = restored;
    const other = await AccessStore.open(restored, KEY);
    await other.change((state) => users.deleteUser(state, 'ann'));
    await store.reload();
    expect([...store.state.users.keys()]).toEqual(['root']);
    await store.change((state) => users.addRole(state, 'd'));

    // An empty store does not turn access control off.
    await using empty = await openMemoryKv({ clock: new ManualClock() });
    current = empty;
    await store.reload();
    expect(store.state.enabled).toBe(true);
    await store.change((state) => users.addRole(state, 'e'));
    expect((await AccessStore.open(empty, KEY)).state).toEqual(store.state);
    await kv.close();
  });
});
