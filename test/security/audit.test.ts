/**
 * Tests the audit log over gRPC and JSON: which actions it records, which it omits, and who may
 * read it.
 */
import { createHash } from 'node:crypto';
import { afterEach, beforeEach, describe, expect, test } from 'vitest';
import { utf8 } from '../../src/base/bytes.ts';
import { ManualClock } from '../../src/base/clock.ts';
import { connect } from '../../src/client.ts';
import type { Engine } from '../../src/engine/contract.ts';
import { openMemoryEngine } from '../../src/engine/memory/engine.ts';
import { ChainCheck, type Verdict } from '../../src/model/audit/chain.ts';
import type { AuditEntry } from '../../src/model/audit/entry.ts';
import { HoldfastError } from '../../src/model/errors.ts';
import * as users from '../../src/server/access/users.ts';
import { isAuditedMethod } from '../../src/server/audit/audited-methods.ts';
import { AUDIT_KEY, AuditLog } from '../../src/server/audit/log.ts';
import { type RunningServer, serve } from '../../src/server/serve.ts';
import {
  AuditService,
  AuthorityService,
  AuthService,
  KVService,
  LeaseService,
  LockService,
  MaintenanceService,
  METHODS,
} from '../../src/wire/messages/methods.ts';
import { INVALID_ARGUMENT } from '../../src/wire/messages/status.ts';
import { GrpcClient } from '../../src/wire/net/client/grpc-client.ts';
import { PASSWORDS, refusedCall, ServerFixture } from './server-fixture.ts';

let fixture: ServerFixture;

beforeEach(async () => {
  fixture = await ServerFixture.open();
});

afterEach(() => fixture[Symbol.asyncDispose]());

async function logOf(server: RunningServer): Promise<AuditEntry[]> {
  const log = server.backend.audit.log!;
  // Queues behind all entries that are still being written.
  await log.inSameTransaction({ act: 'x' }, async () => {});
  return log.entries(1, 0);
}

const log = (): Promise<AuditEntry[]> => logOf(fixture.server);
const acts = async (): Promise<string[]> => (await log()).map(({ act }) => act);

function judged(entries: readonly AuditEntry[]): Verdict {
  const check = new ChainCheck((bytes) => createHash('sha256').update(bytes).digest());
  for (const entry of entries) check.add(entry);
  return check.end();
}

describe('the audit log records', () => {
  test('nothing before the first action', async () => {
    expect((await fixture.engine.status()).header.revision).toBe(1);
    expect(await fixture.server.backend.audit.log!.entries(1, 0)).toEqual([]);
    await fixture.client().unary(AuthService.UserAdd, { name: 'tim', password: 'pw' });
    expect(await acts()).toEqual(['user.add']);
    const [added] = await log();
    const from = { server: 'default', address: '127.0.0.1' };
    expect(added).toMatchObject({ subject: 'tim', outcome: 'done', ...from });
  });

  test('changes of users, roles and access control, each in the revision of the change', async () => {
    await fixture.withAccessControl();
    expect(await acts()).toEqual([
      ...['user.add', 'user.add', 'user.add', 'user.grant-role'],
      ...['role.add', 'role.grant-permission', 'user.grant-role', 'auth.enable'],
    ]);
    const { kvs } = await fixture.engine.range({ key: utf8('\0auth') });
    const head = await fixture.engine.range({ key: AUDIT_KEY });
    expect(head.kvs[0]!.modRevision).toBe(kvs[0]!.modRevision);
    const root = await fixture.as('root');
    await root.unary(AuthService.UserDelete, { name: 'ann' });
    expect((await log()).at(-1)).toMatchObject({
      user: 'root',
      act: 'user.delete',
      subject: 'ann',
    });
    expect(judged(await log()).fault).toBeUndefined();
  });

  test('actions outside of transactions with one entry before and one after', async () => {
    await fixture.withAccessControl();
    const root = await fixture.as('root');
    const before = (await log()).length;
    await root.unary(KVService.Compact, { revision: 3 });
    await refusedCall(root, KVService.Compact, { revision: 2 });
    await root.unary(AuthorityService.RaiseEra, { era: 4 });
    await root.unary(MaintenanceService.Alarm, { action: 1, alarm: 1 });
    await root.unary(MaintenanceService.Alarm, { action: 2, alarm: 1 });
    const entries = (await log()).slice(before);
    expect(entries.map(({ act, outcome, of }) => [act, outcome, of && of - before])).toEqual([
      ['store.compact', 'unknown', 0],
      ['store.compact', 'done', 1],
      ['store.compact', 'unknown', 0],
      ['store.compact', 'refused', 3],
      ['era.raise', 'unknown', 0],
      ['era.begin', 'done', 0],
      ['era.raise', 'done', 5],
      ['alarm.raise', 'unknown', 0],
      // The second entry could not be written while the store was full.
      ['alarm.raise', 'done', 8],
      ['alarm.end', 'unknown', 0],
      ['alarm.end', 'done', 0],
    ]);
    const { fault, forks } = judged(await log());
    expect([fault, forks.map(({ toEra }) => toEra)]).toEqual([undefined, [4]]);
  });

  test('the creation, rotation and discarding of seal keys', async () => {
    const client = fixture.client();
    await client.unary(AuditService.Head, {});
    const { keyId } = await client.unary(AuthorityService.RotateSealKeys, {});
    await client.unary(AuthorityService.RotateSealKeys, { discard: true });
    const rotations = (await log()).filter(({ act }) => act.startsWith('seal-keys'));
    expect(rotations.map(({ act, reason }) => [act, reason])).toEqual([
      ['seal-keys.rotate', 'by itself'],
      ['seal-keys.rotate', ''],
      ['seal-keys.discard', ''],
    ]);
    expect(rotations[1]!.subject).toBe(keyId);
  });

  test('snapshots, also aborted ones', async () => {
    await fixture.withAccessControl();
    const root = await fixture.as('root');
    for (const whole of [true, false]) {
      const call = root.stream(MaintenanceService.Snapshot);
      call.send({});
      call.halfClose();
      for await (const _ of call.responses()) if (!whole) break;
    }
    await expect
      .poll(acts)
      .toSatisfy((all: string[]) => all.filter((a) => a === 'store.snapshot').length === 4);
  });

  test('the forced release of a lock, with the reason and its author', async () => {
    const url = `etcd://127.0.0.1:${fixture.server.port}`;
    await using holder = await connect(url);
    await using operator = await connect(url, { holder: 'the operator' });
    await holder.lock('orders/42').acquire();
    expect(await operator.lock('orders/42').forceRelease({ reason: 'stuck since noon' })).toBe(
      true,
    );
    await expect.poll(acts).toContain('lock.break');
    expect((await log()).at(-1)).toMatchObject({
      subject: expect.stringMatching(/^orders\/42\//),
      reason: 'client: stuck since noon (by the operator)',
    });
  });

  test('the forced release of a lock, whatever another user has released before', async () => {
    await fixture.withAccessControl();
    const release = async (client: GrpcClient, key: string): Promise<void> => {
      const { ID: lease } = await client.unary(LeaseService.LeaseGrant, { TTL: 600 });
      await client.unary(KVService.Put, { key: utf8(key) });
      const note = utf8(JSON.stringify({ key, reason: 'test' }));
      const noteKey = utf8(`.holdfast/attempt/${lease.toString(16)}/broken/1`);
      const success = [
        { requestDeleteRange: { key: utf8(key) } },
        { requestPut: { key: noteKey, value: note, lease } },
      ];
      await client.unary(KVService.Txn, { success });
    };
    const ann = await fixture.as('ann');
    for (let at = 0; at < 70; at++) await release(ann, `a/${at}`);
    await release(await fixture.as('root'), 'payments/lock');
    const entries = await log();
    expect(entries.find(({ user }) => user === 'root')?.subject).toBe('payments/lock');
    await fixture.server.close();
    const own = (await log()).filter(({ user }) => user === 'ann');
    expect(own.reduce((sum, { times }) => sum + times, 0)).toBe(70);
  });

  test('a forced release with a huge note, which is not parsed', async () => {
    await using hf = await connect(`etcd://127.0.0.1:${fixture.server.port}`);
    await hf.lock('a').acquire();
    await hf.lock('a').forceRelease({ reason: 'x'.repeat(100_000) });
    await expect.poll(acts).toContain('lock.break');
    expect((await log()).at(-1)?.reason).toBe('client: (the reason is too long)');
  });

  test('no release of a lock that a client only pretends', async () => {
    const note = { key: 'payments/7', reason: 'maintenance', by: 'root' };
    const success = [
      { requestDeleteRange: { key: utf8('nothing') } },
      { requestPut: { key: utf8('.holdfast/broken/1'), value: utf8(JSON.stringify(note)) } },
    ];
    await fixture.client().unary(KVService.Txn, { success });
    await fixture.client().unary(AuthService.UserAdd, { name: 'tim', password: 'pw' });
    expect(await acts()).not.toContain('lock.break');
  });

  test('that a server runs without it', async () => {
    await fixture.client().unary(AuthService.UserAdd, { name: 'tim', password: 'pw' });
    const silent = await serve({ engine: fixture.engine, listen: { port: 0 }, audit: false });
    await silent.close();
    expect((await acts()).at(-1)).toBe('audit.off');
  });
});

describe('refusals', () => {
  test('of logins and permissions are recorded once, and then counted', async () => {
    await fixture.withAccessControl();
    const eve = await fixture.as('eve');
    for (let i = 0; i < 4; i++) {
      await refusedCall(eve, AuthService.UserAdd, { name: 'mallory', password: 'p' });
      await refusedCall(fixture.client(), AuthService.Authenticate, {
        name: 'root',
        password: 'no',
      });
    }
    await refusedCall(fixture.client(), KVService.Compact, { revision: 1 });
    const refused = (await log()).filter(({ outcome }) => outcome === 'refused');
    expect(refused.map(({ user, act, subject }) => [user, act, subject])).toEqual([
      ['eve', 'user.add', 'mallory'],
      ['', 'login', 'root'],
      ['', 'store.compact', 'before revision 1'],
    ]);
    await fixture.server.close();
    const counted = (await log()).filter(({ times }) => times > 1);
    expect(counted.map(({ act, times }) => [act, times])).toEqual([
      ['user.add', 3],
      ['login', 3],
    ]);
  });

  test('a flood of guesses from ever new addresses adds few entries', async () => {
    await fixture.withAccessControl();
    const before = (await log()).length;
    for (let i = 0; i < 200; i++) {
      fixture.server.backend.audit.loginRefused(
        { address: `10.0.${i % 256}.1` },
        undefined,
        'wrong',
      );
    }
    expect((await log()).length - before).toBe(64);
  });
});

describe('the audit log omits', () => {
  test('passwords and tokens, even a password that was entered as a user name', async () => {
    await fixture.withAccessControl();
    const root = await fixture.as('root');
    const token = await fixture.token('root');
    await root.unary(AuthService.UserAdd, { name: 'tim', password: 'tim-secret-1' });
    await fixture.token('root');
    const again = await fixture.as('root');
    await again.unary(AuthService.UserChangePassword, { name: 'tim', password: 'tim-secret-2' });
    await refusedCall(fixture.client(), AuthService.Authenticate, {
      name: 'secret-as-a-name',
      password: 'wrong-secret-3',
    });
    const eve = await fixture.as('eve');
    await refusedCall(eve, AuthService.UserAdd, { name: 'x', password: 'secret-of-x' });
    const { kvs } = await fixture.engine.range({ key: AUDIT_KEY, end: utf8('\0b') });
    const stored = kvs.map(({ value }) => Buffer.from(value).toString()).join('\n');
    expect(stored).toContain('user.password');
    for (const secret of [...Object.values(PASSWORDS), token, 'secret']) {
      expect(stored.includes(secret)).toBe(false);
    }
  });

  test('ordinary requests, and reads of an operator', async () => {
    await fixture.withAccessControl();
    const [ann, root] = [await fixture.as('ann'), await fixture.as('root')];
    const before = await acts();
    await ann.unary(KVService.Put, { key: utf8('a') });
    await ann.unary(KVService.DeleteRange, { key: utf8('a') });
    await ann.unary(LockService.Unlock, {
      key: (await ann.unary(LockService.Lock, { name: utf8('a/x') })).key,
    });
    await root.unary(AuthService.UserList, {});
    await root.unary(MaintenanceService.Alarm, { action: 0 });
    await root.unary(AuthorityService.RaiseEra, { era: 0 });
    expect(await acts()).toEqual(before);
  });

  test('exactly these methods', () => {
    const none = METHODS.filter((method) => !isAuditedMethod(method)).map(({ path }) =>
      path.slice(1),
    );
    expect(none).toEqual([
      ...['Range', 'RangeStream', 'Put', 'DeleteRange', 'Txn'].map((m) => `etcdserverpb.KV/${m}`),
      'etcdserverpb.Watch/Watch',
      ...['LeaseGrant', 'LeaseRevoke', 'LeaseKeepAlive', 'LeaseTimeToLive'].map(
        (method) => `etcdserverpb.Lease/${method}`,
      ),
      'etcdserverpb.Cluster/MemberList',
      'etcdserverpb.Maintenance/Status',
      ...['Authenticate', 'UserGet', 'RoleGet'].map((method) => `etcdserverpb.Auth/${method}`),
      ...['Lock', 'Unlock'].map((method) => `v3lockpb.Lock/${method}`),
      ...['Campaign', 'Proclaim', 'Leader', 'Observe', 'Resign'].map(
        (method) => `v3electionpb.Election/${method}`,
      ),
      ...['Check', 'Watch'].map((method) => `grpc.health.v1.Health/${method}`),
      ...['Identify', 'SealToken'].map((method) => `holdfastpb.Authority/${method}`),
    ]);
  });
});

describe('the chain of entries', () => {
  test('has no gap when two servers write to one engine concurrently', async () => {
    await using second = await serve({ engine: fixture.engine, listen: { port: 0 }, name: 'two' });
    const ports = [fixture.server.port, second.port];
    const clients = ports.map((port) => new GrpcClient({ port, deadlineMs: 10_000 }));
    const work = Array.from({ length: 24 }, (_, i) => {
      const client = clients[i % 2]!;
      if (i % 3 === 0) return client.unary(AuthService.RoleAdd, { name: `role-${i}` });
      if (i % 3 === 1) return client.unary(AuthorityService.RaiseEra, { era: i });
      return client.unary(MaintenanceService.Defragment, {});
    });
    await Promise.all(work);
    for (const client of clients) client.destroy();
    const entries = await log();
    expect(judged(entries)).toMatchObject({ fault: undefined, entries: entries.length });
    expect(new Set(entries.map(({ server }) => server))).toEqual(new Set(['default', 'two']));
    expect(entries.filter(({ act }) => act === 'role.add')).toHaveLength(8);
    for (const act of ['era.raise', 'store.defragment']) {
      const ends = entries.filter((entry) => entry.act === act && entry.outcome === 'done');
      expect(ends).toHaveLength(8);
    }
  });

  test('contains no duplicate after a lost answer', async () => {
    const losing = losingAnswers(fixture.engine, 2);
    const options = { clock: new ManualClock(), server: 'a', onFailure: () => {} };
    const chain = new AuditLog({ engine: losing, ...options });
    for (let i = 0; i < 6; i++) await chain.note({ act: 'x.y', subject: `${i}` });
    const entries = await chain.entries(1, 0);
    expect(entries.map(({ subject }) => subject)).toEqual(['0', '1', '2', '3', '4', '5']);
    expect(judged(entries).fault).toBeUndefined();
  });

  test('is reported as corrupt and not overwritten if entries exist beyond its head', async () => {
    const options = { clock: new ManualClock(), server: 'a', onFailure: () => {} };
    const chain = new AuditLog({ engine: fixture.engine, ...options });
    for (let i = 0; i < 3; i++) await chain.note({ act: 'x.y' });
    await fixture.engine.txn({ success: [{ type: 'delete', key: AUDIT_KEY }] });
    const act = chain.begin({ act: 'x.z' });
    await expect(act).rejects.toMatchObject({ code: 'corrupt' });
    expect(await chain.entries(1, 0)).toHaveLength(3);
  });
});

describe('if the audit log cannot be written', () => {
  test('an administrative action is refused with the reason', async () => {
    await fixture.withAccessControl();
    await fixture.engine.operator.arm('no-space');
    const root = await fixture.as('root');
    const said = await refusedCall(root, AuthorityService.RaiseEra, { era: 9 });
    expect(said?.message).toContain('database space exceeded');
    expect((await fixture.engine.status()).header.era).toBe(0);
  });

  test('actions that free space in a full store work, and are recorded later', async () => {
    await fixture.withAccessControl();
    await fixture.engine.operator.arm('no-space');
    const root = await fixture.as('root');
    await root.unary(KVService.Compact, { revision: 2 });
    expect(await acts()).not.toContain('store.compact');
    await root.unary(MaintenanceService.Alarm, { action: 2, alarm: 1 });
    expect((await acts()).slice(-4)).toEqual([
      ...['store.compact', 'store.compact', 'alarm.end', 'alarm.end'],
    ]);
    expect(judged(await log()).fault).toBeUndefined();
  });

  test('a server can still stop', async () => {
    const engine = await openMemoryEngine();
    await engine.txn({ success: [{ type: 'put', key: utf8('a') }] });
    let stuck = false;
    const range: Engine['range'] = (request, call) =>
      stuck ? new Promise(() => {}) : engine.range(request, call);
    const server = await serve({ engine: changedIn(engine, { range }), listen: { port: 0 } });
    stuck = true;
    await server.close();
    await engine.close();
  });
});

describe('the audit log can be read', () => {
  test('by root over gRPC and JSON, and not by tenants', async () => {
    const client = fixture.client();
    await client.unary(AuthService.UserAdd, { name: 'acme/root', password: 'pw' });
    await client.unary(AuthService.UserGrantRole, { user: 'acme/root', role: 'root' });
    await fixture.withAccessControl();
    const login = { name: 'acme/root', password: 'pw' };
    const { token } = await fixture.client().unary(AuthService.Authenticate, login);
    const tenant = fixture.client({ metadata: [['token', token]] });
    for (const method of [AuditService.List, AuditService.Head, AuditService.Prune]) {
      expect((await refusedCall(tenant, method, {}))?.message).toContain('permission denied');
    }
    const authorization = await fixture.token('root');
    const answer = await fixture.json('/v3/audit/list', '{"limit":"2"}', { authorization });
    const { entries } = (await answer.json()) as { entries: { seq: string; act: string }[] };
    expect(entries.map(({ seq, act }) => [seq, act])).toEqual([
      ['1', 'user.add'],
      ['2', 'user.grant-role'],
    ]);
  });

  test('after pruning, when an entry holds the hash of the removed ones', async () => {
    await fixture.withAccessControl();
    const root = await fixture.as('root');
    const all = await log();
    expect(await root.unary(AuditService.Prune, { before: 5 })).toMatchObject({ removed: 4 });
    const { entries } = await root.unary(AuditService.List, {});
    expect(judged(entries as AuditEntry[])).toMatchObject({ fault: undefined, first: 5 });
    expect(entries.at(-1)).toMatchObject({
      act: 'audit.prune',
      subject: 'before 5',
      reason: `sha-256 ${all[3]!.hash}`,
      user: 'root',
    });
    for (const before of [0, 5, 99]) {
      expect((await refusedCall(root, AuditService.Prune, { before }))?.code).toBe(
        INVALID_ARGUMENT,
      );
    }
  });
});

function changedIn(engine: Engine, changed: Partial<Engine>): Engine {
  return new Proxy(engine, {
    get(target, name) {
      const value: unknown = Reflect.get(changed, name) ?? Reflect.get(target, name);
      return typeof value === 'function' ? value.bind(target) : value;
    },
  });
}

/** Wraps an engine so that the answer to every `each`-th transaction is lost. */
function losingAnswers(engine: Engine, each: number): Engine {
  let count = 0;
  const txn: Engine['txn'] = async (request, options) => {
    const result = await engine.txn(request, options);
    if (++count % each > 0) return result;
    throw new HoldfastError('unavailable', 'the answer was lost', { outcome: 'unknown' });
  };
  return changedIn(engine, { txn });
}

test('an operator who loses the role while the log is busy does not rotate the seal keys', async () => {
  await fixture.withAccessControl();
  const { access, audit } = fixture.server.backend;
  await access.change((state) => users.grantRole(state, 'ann', 'root'));
  const ann = await fixture.as('ann');
  const log = audit.log!;
  const write = log.inSameTransaction.bind(log);
  log.inSameTransaction = async (act, work) => {
    log.inSameTransaction = write;
    await access.change((state) => users.revokeRole(state, 'ann', 'root'));
    return await write(act, work);
  };
  const said = await refusedCall(ann, AuthorityService.RotateSealKeys, {});
  expect(said?.message).toContain('permission denied');
});
