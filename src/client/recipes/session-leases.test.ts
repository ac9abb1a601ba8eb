/** Sessions and their leases: which events end a session. */
import { beforeEach, describe, expect, it, onTestFinished } from 'vitest';
import { faultyKv } from '../../../test/suites/kv/faults.ts';
import { KvWrapper } from '../../../test/suites/kv/kv-wrapper.ts';
import { dropRequest, failWith, onMethod } from '../../../test/suites/kv/verdicts.ts';
import { advanceManualClock } from '../../../test/suites/recipes/manual-time.ts';
import { trackSettlement } from '../../../test/suites/recipes/world.ts';
import { turn } from '../../../test/support/waiting.ts';
import { ManualClock } from '../../base/clock.ts';
import { systemClock, systemRandom } from '../../base/node/system.ts';
import type { Kv } from '../../kv/contract.ts';
import { openMemoryKv } from '../../kv/memory/kv.ts';
import type { LeaseGrant, LeaseGrantRequest } from '../../kv/model/lease.ts';
import type { LeaseId, TxnRequest, TxnResult } from '../../kv/model/transaction.ts';
import { HoldfastError } from '../../model/errors.ts';
import { Client } from '../client.ts';
import { DelayLeases } from '../session/delay-leases.ts';
import { Session } from '../session/session.ts';
import type { DeadlineGuard } from '../session/watchdog.ts';

let engine: Kv;
beforeEach(async () => {
  engine = await openMemoryKv();
  onTestFinished(() => engine.close());
});

function connect(holder: string, on: Kv = engine): Client {
  const client = new Client(on, { holder, ttl: 60_000 });
  onTestFinished(() => client.close());
  return client;
}

describe('the expiry of another holder’s lease', () => {
  /** Refuses writes under the leases of other clients, as if they had just expired. */
  class ExpiredLeasesEngine extends KvWrapper {
    own = 0n;
    override async txn(request: TxnRequest): Promise<TxnResult> {
      const foreign = request.success?.some(
        (one) => one.type === 'put' && one.lease && one.lease !== this.own,
      );
      if (foreign) throw new HoldfastError('lease-not-found', 'the lease does not exist');
      return await this.inner.txn(request);
    }
  }

  let connection: ExpiredLeasesEngine;
  let hf: Client;
  beforeEach(async () => {
    connection = new ExpiredLeasesEngine(engine);
    hf = connect('a', connection);
    connection.own = (await hf.session()).id;
  });

  it('does not end the session of the client that force-releases the lock', async () => {
    const grant = await hf.lock('own').acquire();
    await connect('b').lock('x').acquire();
    expect(await hf.lock('x').forceRelease({ reason: 'a test' })).toBe(false);
    expect(grant.held).toBe(true);
  });
});

it('a session opens even if the request for its lease arrives twice', async () => {
  class DuplicatingEngine extends KvWrapper {
    isDone = false;
    override async grantLease(request: LeaseGrantRequest): Promise<LeaseGrant> {
      if (!this.isDone) await this.inner.grantLease(request);
      this.isDone = true;
      return await this.inner.grantLease(request);
    }
  }
  await (await connect('a', new DuplicatingEngine(engine)).lock('x').acquire()).release();
});

it('`close` revokes the lease although the first request is lost', async () => {
  const lossy = faultyKv(engine);
  const hf = connect('a', lossy);
  await hf.lock('x').acquire();
  lossy.inject(onMethod('revokeLease', dropRequest(), 1));
  await hf.close();
  expect(await connect('b').lock('x').tryAcquire()).toBeDefined();
});

// A lock-delay keeps a lock unavailable after its holder is lost, so the delay has a lease of its own.
it('the leases of all lock-delays are renewed at the same time', async () => {
  const authority = { engine, clock: systemClock, random: systemRandom, namespace: '' };
  const leases = new DelayLeases(authority, 60_000);
  const ids = await Promise.all([1, 2, 3].map((delayMs) => leases.get(delayMs)));
  const renewed: LeaseId[] = [];
  void leases.renew((id) => {
    renewed.push(id);
    return new Promise(() => {});
  });
  expect(renewed).toEqual(ids);
});

it('the lease of a lock-delay is granted again after a failure', async () => {
  const lossy = faultyKv(engine);
  const authority = { engine: lossy, clock: systemClock, random: systemRandom, namespace: '' };
  const leases = new DelayLeases(authority, 60_000);
  lossy.inject(onMethod('grantLease', failWith('unavailable'), 1));
  await expect(leases.get(1)).rejects.toMatchObject({ code: 'unavailable' });
  expect(await leases.get(1)).toBeGreaterThan(0n);
});

it('a process whose health check does not end is not healthy', async () => {
  const clock = new ManualClock();
  const health = { healthy: () => new Promise<boolean>(() => {}) };
  const hf = new Client(engine, { clock, health, ttl: 60_000 });
  onTestFinished(() => hf.close());
  const grant = await hf.lock('x').acquire();
  for (let i = 0; i < 60; i++) {
    clock.advance(1_000);
    await turn();
  }
  expect(grant.lossReason).toBe('unhealthy');
});

it('writes under a lease that has ended do not keep an unhealthy process in office', async () => {
  const clock = new ManualClock();
  const hf = new Client(engine, { clock, health: { healthy: () => false }, log: () => {} });
  onTestFinished(() => hf.close());
  const grant = await hf.lock('x').acquire();
  for (let i = 0; i < 11; i++) {
    const writing = hf.transact((txn) => txn.put('k', 'v', 12_345n));
    await expect(writing).rejects.toMatchObject({ code: 'lease-not-found' });
    clock.advance(1_000);
    await turn();
  }
  expect(grant.lossReason).toBe('unhealthy');
});

it('a run that loses its grant during the work does not say that nothing happened', async () => {
  const hf = new Client(engine, { log: () => {} });
  onTestFinished(() => hf.close());
  const running = hf.lock('x').run((grant) => grant.session.close());
  await expect(running).rejects.toMatchObject({ code: 'grant-lost', outcome: 'unknown' });
});

it('a process that has lost its lock as unhealthy can write, but takes no lock until it is healthy', async () => {
  const clock = new ManualClock();
  const advance = (ms: number) => advanceManualClock(clock)(ms, turn, () => true);
  let isHealthy = false;
  const hf = new Client(engine, { clock, health: { healthy: () => isHealthy }, log: () => {} });
  onTestFinished(() => hf.close());
  const grant = await hf.lock('x').acquire();
  await advance(11_000);
  expect(grant.lossReason).toBe('unhealthy');
  const again = trackSettlement(hf.lock('x').acquire());
  await advance(30_000);
  expect(again.settled).toBe(false);
  expect(await hf.counter('c').add(1)).toBe(1n);
  await hf.stock('s').add(1);
  await hf.stock('s').share(1);
  isHealthy = true;
  await advance(10_000);
  expect(again).toMatchObject({ settled: true, error: undefined });
});

it('`close` ends the pause before a retry', async () => {
  const clock = new ManualClock();
  const failing = faultyKv(engine);
  const hf = new Client(failing, { clock, ttl: '5m', log: () => {} });
  await (await hf.lock('x').acquire()).release();
  const refusal = failing.inject(onMethod('txn', failWith('unavailable')));
  const acquiring = trackSettlement(hf.lock('x').acquire());
  while (refusal.hits < 11) await advanceManualClock(clock)(100, turn, () => true);
  refusal.uninstall();
  await hf.close();
  // Calls fail in an immediate, which a timer may overtake.
  await new Promise(setImmediate);
  expect(acquiring).toMatchObject({ settled: true, error: { code: 'closed' } });
});

it('in a new era, a holder has time to stop before its lock is free', async () => {
  const clock = new ManualClock();
  const advance = (ms: number) => advanceManualClock(clock)(ms, turn, () => true);
  const hf = new Client(engine, { clock, ttl: 60_000, log: () => {} });
  onTestFinished(() => hf.close());
  const grant = await hf.lock('x').acquire();
  await engine.raiseEra(grant.session.era + 1);
  while (grant.held) await advance(1_000);
  await advance(12_000);
  expect(await hf.lock('x').tryAcquire()).toBeUndefined();
  await advance(3_000);
  expect(await hf.lock('x').tryAcquire()).toBeDefined();
});

it('a grant that is acquired while the client closes is lost', async () => {
  class AnsweredEngine extends KvWrapper {
    onAnswer = async (): Promise<void> => {};
    override txn(request: TxnRequest): Promise<TxnResult> {
      const answer = this.inner.txn(request);
      void answer.then(this.onAnswer);
      return answer;
    }
  }
  // Each run closes the client one microtask later, to cover every step of `acquire`.
  for (let microtasks = 0; microtasks < 40; microtasks++) {
    const connection = new AnsweredEngine(engine);
    const hf = connect('a', connection);
    await hf.session();
    connection.onAnswer = async () => {
      for (let i = 0; i < microtasks; i++) await Promise.resolve();
      void hf.close();
    };
    const grant = await hf
      .lock('x')
      .acquire()
      .catch(() => undefined);
    await hf.close();
    if (!grant) continue;
    expect([grant.held, grant.signal.aborted]).toEqual([false, true]);
    expect(grant.ensureHeld).toThrow(expect.objectContaining({ code: 'grant-lost' }));
  }
});

describe('a lost session whose lease continues, as after a restart of the authority', () => {
  const TTL_MS = 10_000;
  let clock: ManualClock;
  let hf: Client;
  beforeEach(() => {
    // Time passes only for the client.
    clock = new ManualClock();
    hf = new Client(engine, { clock, ttl: TTL_MS });
    onTestFinished(() => hf.close());
  });

  it('does not keep its client from the lock', async () => {
    const { signal } = await hf.lock('x').acquire();
    clock.skip(TTL_MS);
    expect(await hf.lock('x').tryAcquire()).toBeDefined();
    expect(signal.aborted).toBe(true);
  });

  it('keeps its locks until the TTL has passed, so that its work can stop', async () => {
    const grant = await hf.lock('x').acquire();
    clock.skip(TTL_MS - 100);
    expect(grant.held).toBe(false);
    expect(await hf.lock('x').tryAcquire()).toBeUndefined();
    const waiting = connect('b').lock('x').acquire({ wait: 5_000 });
    clock.advance(100);
    expect((await waiting).held).toBe(true);
  });

  it.each([
    ['opens a new session', () => hf.session()],
    ['closes', () => hf.close()],
  ])('keeps a lock with a lock-delay when the client %s', async (_, end) => {
    await hf.lock('x', { lockDelay: '1m' }).acquire();
    clock.skip(TTL_MS);
    await end();
    expect(await connect('b').lock('x').tryAcquire()).toBeUndefined();
  });
});

it('a watchdog starts and ends with its session', async () => {
  const calls: string[] = [];
  const watchdog: DeadlineGuard = {
    extend: () => calls.push('extend'),
    disarm: () => calls.push('disarm'),
    close: async () => void calls.push('close'),
  };
  const options = {
    identity: { holder: 'a', host: 'h', pid: 1 },
    log: () => {},
    startWatchdog: async () => {
      calls.push('start');
      return watchdog;
    },
  };
  const authority = { engine, clock: systemClock, random: systemRandom, namespace: '' };
  class UnreachableEngine extends KvWrapper {
    override grantLease(): Promise<LeaseGrant> {
      return Promise.reject(new HoldfastError('unavailable', 'away'));
    }
  }
  const failing = Session.open({ ...authority, engine: new UnreachableEngine(engine) }, options);
  await expect(failing).rejects.toMatchObject({ code: 'unavailable' });
  expect(calls).toEqual([]);
  const session = await Session.open(authority, options);
  await session.close();
  const lost: string[] = [];
  session.addHolding({
    key: new Uint8Array(1),
    createRevision: 1,
    index: undefined,
    lose: (reason) => lost.push(reason),
  });
  expect([calls, lost]).toEqual([['start', 'close'], ['closed']]);
});

it('a client has one session for each TTL, and closes unused ones if there are many', async () => {
  const hf = connect('a');
  const held = await hf.lock('held').acquire({ ttl: 5_000 });
  const waiting = hf.lock('held').acquire({ ttl: 5_001 });
  const own = await hf.session();
  for (let i = 2; i < 50; i++) await hf.lock('x').run(() => {}, { ttl: 5_000 + i });
  expect(hf.stats().sessions).toBeLessThanOrEqual(10);
  expect([held.held, own.alive]).toEqual([true, true]);
  await held.release();
  expect((await waiting).session.ttlMs).toBe(5_001);
});

it('a lock with a lock-delay can be acquired after the lease of the delay was revoked', async () => {
  const leases: LeaseId[] = [];
  class Recording extends KvWrapper {
    override async grantLease(request: LeaseGrantRequest): Promise<LeaseGrant> {
      const grant = await this.inner.grantLease(request);
      leases.push(grant.id);
      return grant;
    }
  }
  const lock = connect('a', new Recording(engine)).lock('x', { lockDelay: '5s' });
  await (await lock.acquire()).release();
  await engine.revokeLease(leases[1]!);
  expect((await lock.acquire()).held).toBe(true);
});

it('the lease of a lock-delay is renewed again if the process was paused before the renewal of its session', async () => {
  const clock = new ManualClock();
  const store = await openMemoryKv({ clock });
  onTestFinished(() => store.close());
  const authority = { engine: store, clock, random: systemRandom, namespace: '' };
  const leases = new DelayLeases(authority, 30_000);
  await leases.get(5_000);
  const pausesMs = [18_000, 0];
  await leases.renew(async () => clock.skip(pausesMs.shift()!));
  expect(pausesMs).toEqual([]);
});
