/**
 * Tests how long the server keeps its own lease for a lock or an election without a client's lease.
 */
import { setImmediate as nextTurn } from 'node:timers/promises';
import { afterEach, beforeEach, describe, expect, test } from 'vitest';
import { utf8 } from '../../base/bytes.ts';
import { ManualClock } from '../../base/clock.ts';
import type { EmbeddedEngine } from '../../engine/embedded.ts';
import { openMemoryEngine } from '../../engine/memory/engine.ts';
import { eventually, turn } from '../../testing/waiting.ts';
import { ElectionService, LockService } from '../../wire/messages/methods.ts';
import { StoredAuthTokens } from '../access/stored-tokens.ts';
import * as users from '../access/users.ts';
import { Backend } from '../backend.ts';
import type { Call } from '../call.ts';
import { UserLeases } from '../limits/user-leases.ts';
import { lockAndElectionServices } from '../services/lock-election.ts';

let clock: ManualClock;
let engine: EmbeddedEngine;
let backend: Backend;
/** Called when the client's connection ends. */
let endListeners: Set<() => void>;
let call: Call;

beforeEach(async () => {
  clock = new ManualClock();
  engine = await openMemoryEngine({ clock });
  const tokens = new StoredAuthTokens(engine, clock);
  const options = { name: 'test', clientUrls: () => [], tokens, audit: false };
  backend = await Backend.open({ engine, clock, ...options });
  endListeners = new Set();
  call = {
    identity: { user: undefined },
    address: '127.0.0.1',
    signal: new AbortController().signal,
    connection: {
      onEnd: (listener) => {
        endListeners.add(listener);
        return () => endListeners.delete(listener);
      },
    },
    queueKey: { group: '', member: {} },
    countAnswerBytes: () => {},
    countBytesUntilEnd: () => true,
    header: () => undefined,
  };
});

afterEach(() => engine.close());

/** Calls the Lock and Election services of a new server on the same engine. */
function locks(): {
  lock(by?: Call, name?: string): Promise<Uint8Array>;
  unlock(key: Uint8Array): Promise<unknown>;
  campaign(): Promise<unknown>;
} {
  const handlers = lockAndElectionServices(backend);
  const run = async (method: object, request: object, by: Call): Promise<{ key: Uint8Array }> =>
    handlers.find((handler) => handler.method === method)!.run(request as never, by) as never;
  return {
    lock: async (by = call, name = 'job') =>
      (await run(LockService.Lock, { name: utf8(name), lease: 0n }, by)).key,
    unlock: (key) => run(LockService.Unlock, { key }, call),
    campaign: () =>
      run(ElectionService.Campaign, { name: utf8('leader'), lease: 0n, value: utf8('a') }, call),
  };
}

const leases = async (): Promise<number> => (await engine.operator!.leases()).length;

/** Advances the clock in steps, so that renewals happen in time. */
async function pass(seconds: number): Promise<void> {
  for (let second = 0; second < seconds; second++) {
    clock.advance(1_000);
    for (let i = 0; i < 3; i++) await turn();
  }
}

describe('the lease of a call that names none', () => {
  test('ends when the client gave up before it received the lock', async () => {
    let notReceived = (): void => {};
    const onUnreceived = (listener: () => void): (() => void) => {
      notReceived = listener;
      return () => {};
    };
    await locks().lock({ ...call, onUnreceived });
    notReceived();
    await pass(1);
    expect(await leases()).toBe(0);
  });

  test('leaves no listener on the connection after the unlock', async () => {
    const { lock, unlock } = locks();
    // Both kinds of listeners are kept in the same set.
    const key = await lock({ ...call, onUnreceived: call.connection.onEnd });
    expect(endListeners.size).toBe(2);
    await unlock(key);
    await eventually(async () => (await leases()) === 0, 'the end of the lease');
    expect(endListeners.size).toBe(0);
  });

  test('is refused to a client that has too many, until one has ended', async () => {
    const { lock, unlock, campaign } = locks();
    const keys: Uint8Array[] = [];
    for (let i = 0; i < 4_096; i++) keys.push(await lock(call, `job-${i}`));
    await expect(lock()).rejects.toThrow('grant a lease');
    await expect(campaign()).rejects.toThrow('grant a lease');
    await lock({ ...call, queueKey: { group: 'another client', member: {} } }, 'other');
    await unlock(keys[0]!);
    await eventually(async () => (await leases()) === 4_096, 'the end of the lease');
    await lock();
  });

  test('is renewed while the connection lasts, and ends with it', async () => {
    await locks().lock();
    await pass(60);
    expect(await leases()).toBe(1);
    for (const listener of endListeners) listener();
    await eventually(async () => (await leases()) === 0, 'the end of the lease');
  });

  test('lasts 60 seconds over the JSON gateway, whatever happens to the connection', async () => {
    const { lock, unlock } = locks();
    const viaGateway = { ...call, isGateway: true };
    await lock(viaGateway);
    const key = await lock(viaGateway, 'released');
    expect(endListeners.size).toBe(0);
    await unlock(key);
    await eventually(async () => (await leases()) === 1, 'the end of the released lease');
    await pass(59);
    expect(await leases()).toBe(1);
    await pass(2);
    expect(await leases()).toBe(0);
  });

  test('is renewed while a client of the JSON gateway waits for its lock', async () => {
    const { lock, unlock } = locks();
    const key = await lock();
    const waiting = lock({ ...call, isGateway: true });
    await pass(100);
    await unlock(key);
    await waiting;
    await pass(59);
    expect(await leases()).toBe(1);
  });

  test('ends after those of the same connection before it, so that others go on', async () => {
    const { lock } = locks();
    for (let i = 0; i < 50; i++) await lock(call, `job/${i}`);
    expect(await leases()).toBe(50);
    for (const listener of endListeners) listener();
    // At most one lease ends in each of these turns of the event loop.
    for (let i = 0; i < 10; i++) await nextTurn();
    expect(await leases()).toBeGreaterThan(30);
    await eventually(async () => (await leases()) === 0, 'the end of the leases');
  });

  test('counts as a lease of its user', async () => {
    Object.assign(backend, { userLeases: new UserLeases(engine, 1) });
    const { lock } = locks();
    const ann = { ...call, identity: { user: 'ann' } };
    const lockAll = async (): Promise<void> => {
      for (let i = 0; i < 3; i++) await lock(ann, `job/${i}`);
    };
    await expect(lockAll()).rejects.toThrow('this user has more than 1 leases');
    await lock(call, 'another');
  });

  test('ends when the lock is released', async () => {
    const { lock, unlock } = locks();
    for (let i = 0; i < 100; i++) await unlock(await lock());
    await eventually(async () => (await leases()) === 0, 'the end of the leases');
    expect(endListeners.size).toBe(0);
  });

  test('ends at its next renewal when another server unlocked the lock', async () => {
    const key = await locks().lock();
    await locks().unlock(key);
    expect(await leases()).toBe(1);
    await pass(6);
    expect(await leases()).toBe(0);
  });

  test('ends when the client cancels its wait', async () => {
    const { lock } = locks();
    await lock();
    const caller = new AbortController();
    const waiting = lock({ ...call, signal: caller.signal });
    await eventually(async () => (await leases()) === 2, 'the second lease');
    caller.abort(new Error('gone'));
    await expect(waiting).rejects.toThrow();
    await eventually(async () => (await leases()) === 1, 'the end of the second lease');
    await pass(20);
    expect(await leases()).toBe(1);
  });

  test.each([
    ['was deleted', (state: users.AccessState) => users.deleteUser(state, 'ann')],
    ['lost the role', (state: users.AccessState) => users.revokeRole(state, 'ann', 'root')],
  ])('is not renewed after its user %s', async (_what, change) => {
    await backend.access.change((state) => {
      const rooted = users.grantRole(users.addUser(state, { name: 'root' }), 'root', 'root');
      const known = users.addUser(rooted, { name: 'ann' });
      return users.enable(users.grantRole(known, 'ann', 'root'));
    });
    const { revision } = backend.access.state;
    await locks().lock({ ...call, identity: { user: 'ann', revision } });
    await pass(20);
    expect(await leases()).toBe(1);
    await backend.access.change(change);
    await pass(6);
    expect(await leases()).toBe(0);
  });

  test('ends, like a wait, when access control is enabled, which ends earlier logins', async () => {
    await backend.access.change((state) => {
      const rooted = users.grantRole(users.addUser(state, { name: 'root' }), 'root', 'root');
      return users.addUser(rooted, { name: 'acme/ann' });
    });
    const { revision } = backend.access.state;
    const ann = { ...call, identity: { user: 'acme/ann', revision } };
    const { lock } = locks();
    await lock(ann);
    const refused = expect(lock(ann)).rejects.toThrow('invalid auth token');
    await pass(20);
    expect(await leases()).toBe(2);
    await backend.access.change((state) =>
      users.enable(users.grantRole(state, 'acme/ann', 'root')),
    );
    await refused;
    await pass(6);
    expect(await leases()).toBe(0);
  });
});
