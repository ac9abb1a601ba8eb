/** Releases and cancellations that fail. No lock stays taken, and the error contains the right outcome. */
import { setTimeout as pause } from 'node:timers/promises';
import { beforeEach, describe, expect, it, onTestFinished } from 'vitest';
import { faultyKv } from '../../../test/suites/kv/faults.ts';
import { KvWrapper } from '../../../test/suites/kv/kv-wrapper.ts';
import { delay, delayAnswer, dropAnswer } from '../../../test/suites/kv/verdicts.ts';
import { advanceManualClock } from '../../../test/suites/recipes/manual-time.ts';
import { eventually, turn, within } from '../../../test/support/waiting.ts';
import { text, utf8 } from '../../base/bytes.ts';
import { ManualClock } from '../../base/clock.ts';
import { forcedReleaseKey } from '../../engine/etcd/keys.ts';
import type { Kv } from '../../kv/contract.ts';
import type { EmbeddedKv } from '../../kv/embedded.ts';
import { openMemoryKv } from '../../kv/memory/kv.ts';
import type { LeaseGrant, LeaseGrantRequest } from '../../kv/model/lease.ts';
import { prefixRange } from '../../kv/model/range.ts';
import type { TxnRequest, TxnResult } from '../../kv/model/transaction.ts';
import { type ErrorCode, HoldfastError } from '../../model/errors.ts';
import { Client, type ClientOptions } from '../client.ts';

let engine: EmbeddedKv;
beforeEach(async () => {
  engine = await openMemoryKv();
  onTestFinished(() => engine.close());
});

function connect(holder: string, on: Kv = engine, options: ClientOptions = {}): Client {
  const client = new Client(on, { holder, ...options });
  onTestFinished(() => client.close());
  return client;
}

/** Refuses every write while `code` is set. */
class Refusing extends KvWrapper {
  code: ErrorCode | undefined;
  override async txn(request: TxnRequest): Promise<TxnResult> {
    if (this.code) throw new HoldfastError(this.code, 'refused', { outcome: 'unknown' });
    return await this.inner.txn(request);
  }
}

describe('a release that fails is repeated while the session lives', () => {
  it.each(['internal', 'permission-denied', 'era-regressed'] as const)(
    'after the error %s',
    async (code) => {
      const connection = new Refusing(engine);
      const hf = connect('a', connection, { ttl: 1_000 });
      const work = async (): Promise<void> => {
        connection.code = code;
      };
      const failed = Promise.all([
        expect(hf.lock('x').run(work)).rejects.toMatchObject({ code }),
        expect(hf.semaphore('s', 1).run(work)).rejects.toMatchObject({ code }),
      ]);
      await failed;
      connection.code = undefined;
      const other = connect('b');
      await other.lock('x').acquire({ wait: 2_000 });
      await other.semaphore('s', 1).acquire({ wait: 2_000 });
      expect((await hf.session()).alive).toBe(true);
    },
  );

  it('after `leave` was refused', async () => {
    const connection = new Refusing(engine);
    const hf = connect('a', connection, { ttl: 1_000 });
    const member = await hf.group('g').join();
    connection.code = 'permission-denied';
    await expect(member.leave()).rejects.toMatchObject({ code: 'permission-denied' });
    connection.code = undefined;
    const group = connect('b').group('g');
    await eventually(async () => (await group.members()).length === 0, 'the end of the membership');
    expect((await hf.session()).alive).toBe(true);
  });

  it('also if hundreds of them were refused', async () => {
    const connection = new Refusing(engine);
    // With the real clock on a busy machine, the session could be lost before the first release.
    const clock = new ManualClock();
    const hf = connect('a', connection, { ttl: 60_000, clock });
    const names = Array.from({ length: 300 }, (_, i) => `order-${i}`);
    const grants = await Promise.all(names.map((name) => hf.lock(name).acquire()));
    connection.code = 'permission-denied';
    for (let i = 0; i < 2; i++) {
      const ended = await Promise.allSettled(grants.map((grant) => grant.release()));
      expect(new Set(ended.map(({ status }) => status))).toEqual(new Set(['rejected']));
    }
    connection.code = undefined;
    const claims = prefixRange(utf8('order-'));
    await eventually(async () => {
      clock.advance(1_000);
      return (await engine.range(claims)).count === 0;
    }, 'free locks');
    expect((await hf.session()).alive).toBe(true);
  });

  it('after the caller of a waiting claim gave up', async () => {
    const connection = new Refusing(engine);
    const hf = connect('a', connection, { ttl: 1_000 });
    const [holder, other] = [connect('b'), connect('c')];
    const held = await holder.lock('x').acquire();
    const controller = new AbortController();
    const waiting = hf.lock('x').acquire({ signal: controller.signal });
    const claims = prefixRange(utf8('x/'));
    await eventually(async () => (await engine.range(claims)).count === 2, 'the claim');
    connection.code = 'internal';
    controller.abort();
    await expect(waiting).rejects.toMatchObject({ code: 'cancelled', outcome: 'unknown' });
    connection.code = undefined;
    await held.release();
    await other.lock('x').acquire({ wait: 2_000 });
  });
});

it('waiting calls join the line again after their lease was revoked, even if the lock is released immediately', async () => {
  const [hf, holder] = [connect('a'), connect('b')];
  const grant = await holder.lock('x').acquire();
  const calls = Array.from({ length: 20 }, () => hf.lock('x').run(() => 'ran'));
  await pause(50);
  await engine.revokeLease((await hf.session()).id);
  await grant.release();
  expect(new Set(await Promise.all(calls))).toEqual(new Set(['ran']));
});

it('a lost request for the lease of a lock-delay does not affect other locks', async () => {
  class Lossy extends KvWrapper {
    grants = 0;
    override grantLease(request: LeaseGrantRequest): Promise<LeaseGrant> {
      return ++this.grants === 2 ? new Promise(() => {}) : this.inner.grantLease(request);
    }
  }
  const hf = connect('a', new Lossy(engine), { ttl: 1_000 });
  const grant = await hf.lock('x').acquire();
  void hf
    .lock('y', { lockDelay: '10s' })
    .acquire()
    .catch(() => {});
  await pause(1_500);
  expect(grant.held).toBe(true);
});

describe('a call that is aborted after it was applied, while the authority does not answer', () => {
  class Silent extends KvWrapper {
    isLosing = false;
    #sent = 0;
    override async txn(request: TxnRequest): Promise<TxnResult> {
      if (!this.isLosing) return await this.inner.txn(request);
      if (this.#sent++ === 0) await this.inner.txn(request);
      return await new Promise(() => {});
    }
  }

  const CALLS: Record<string, (hf: Client, signal: AbortSignal) => Promise<unknown>> = {
    lock: (hf, signal) => hf.lock('x').acquire({ signal }),
    'several locks': (hf, signal) => hf.locks(['x', 'y']).acquire({ signal }),
    'read-write lock': (hf, signal) => hf.readWriteLock('x').acquire('write', { signal }),
    election: (hf, signal) => hf.election('x').campaign({ signal }),
    group: (hf, signal) => hf.group('x').join({ signal }),
  };

  it.each(Object.entries(CALLS))('%s: has an unknown outcome', async (_, call) => {
    const connection = new Silent(engine);
    const hf = connect('a', connection);
    await hf.session();
    connection.isLosing = true;
    const controller = new AbortController();
    const calling = call(hf, controller.signal);
    setTimeout(() => controller.abort(), 50);
    await expect(calling).rejects.toMatchObject({ code: 'cancelled', outcome: 'unknown' });
  });
});

it('a permit or member is gone if its request was applied, but answered with an error', async () => {
  class Failing extends KvWrapper {
    failsNext = false;
    override async txn(request: TxnRequest): Promise<TxnResult> {
      const answer = await this.inner.txn(request);
      if (!this.failsNext) return answer;
      this.failsNext = false;
      throw new HoldfastError('internal', 'the stream was reset', { outcome: 'unknown' });
    }
  }
  const connection = new Failing(engine);
  const [hf, other] = [connect('a', connection), connect('b')];
  await hf.session();
  const failure = { code: 'internal', outcome: 'rejected' };
  connection.failsNext = true;
  await expect(hf.semaphore('s', 1).acquire()).rejects.toMatchObject(failure);
  expect(await other.semaphore('s', 1).tryAcquire()).toBeDefined();
  connection.failsNext = true;
  await expect(hf.group('g').join()).rejects.toMatchObject(failure);
  expect(await other.group('g').members()).toEqual([]);
});

it('on a slow connection, a taken lock is reported as taken and not as an outage', async () => {
  const clock = new ManualClock();
  const faulty = faultyKv(engine, { clock });
  const [hf, holder] = [connect('far', faulty, { clock }), connect('near')];
  await hf.session();
  const slowness = faulty.inject(({ method }) =>
    method === 'watch' ? undefined : delayAnswer(100),
  );
  await holder.locks(['a', 'b']).acquire();
  await holder.semaphore('s', 1).acquire();
  await holder.election('e').campaign();
  await holder.barrier('b').hold();
  const limit = { wait: 600 };
  const calls = [
    hf.lock('a').acquire(limit),
    hf.locks(['a', 'c']).acquire(limit),
    hf.semaphore('s', 1).acquire(limit),
    hf.election('e').campaign(limit),
    hf.barrier('b').wait(limit),
  ];
  const results = Promise.allSettled(calls);
  // The engine needs a few turns of the event loop for each answer.
  const settle = async (): Promise<void> => {
    for (let turns = 0; turns < 5; turns++) await turn();
  };
  await advanceManualClock(clock)(3_000, settle, () => true);
  slowness.uninstall();
  const codes = (await results).map((one) =>
    one.status === 'rejected' ? one.reason.code : 'fulfilled',
  );
  const [busy, late] = ['not-acquired', 'deadline-exceeded'];
  expect(codes).toEqual([busy, busy, busy, busy, late]);
});

it('user data below the name of a lock is no claim, and forceRelease does not delete it', async () => {
  const hf = connect('a');
  const cell = hf.cell('stock/42');
  await cell.compareAndSet(0, 'precious');
  expect(await hf.election('stock').leader()).toBeUndefined();
  expect(await hf.lock('stock').forceRelease({ reason: 'stuck' })).toBe(false);
  await (await hf.lock('stock').acquire({ wait: 1_000 })).release();
  expect(await hf.lock('stock').tryAcquire()).toBeDefined();
  expect(new TextDecoder().decode((await cell.get())?.value)).toBe('precious');
});

it('a permit whose response was lost is released when a full store has room again', async () => {
  const faulty = faultyKv(engine);
  const hf = connect('a', faulty, { ttl: 1_000 });
  await hf.session();
  const fault = faulty.inject(({ method }) => (method === 'txn' ? dropAnswer(20) : undefined));
  const controller = new AbortController();
  const call = hf.semaphore('s', 1).acquire({ signal: controller.signal });
  await pause(10);
  await engine.operator.arm('no-space');
  fault.uninstall();
  controller.abort();
  await expect(call).rejects.toMatchObject({ code: 'cancelled' });
  await engine.operator.disarm('no-space');
  await connect('b').semaphore('s', 1).acquire({ wait: 2_000 });
  expect((await hf.session()).alive).toBe(true);
});

it('the lock-delay applies after the loss of a holder, but not of a waiter', async () => {
  const [holder, waiter, next] = [connect('a'), connect('b'), connect('c')];
  const held = await holder.lock('x').acquire();
  const options = { lockDelay: '5s' };
  void waiter
    .lock('x', options)
    .acquire()
    .catch(() => {});
  await pause(50);
  await engine.revokeLease((await waiter.session()).id);
  await waiter.close();
  await held.release();
  const grant = await next.lock('x', options).acquire({ wait: 1_000 });
  expect(grant.held).toBe(true);
  await engine.revokeLease((await next.session()).id);
  expect(await holder.lock('x').tryAcquire()).toBeUndefined();
});

it('the lock-delay also applies if the client of a lost holder is closed', async () => {
  const options = { lockDelay: '60s' };
  const holder = connect('a');
  await holder.lock('x', options).acquire();
  const session = await holder.session();
  await engine.revokeLease(session.id);
  const renewing = session.call(() => engine.keepAlive(session.id));
  await expect(renewing).rejects.toMatchObject({ code: 'session-lost' });
  await holder.close();
  expect(await connect('b').lock('x', options).tryAcquire()).toBeUndefined();
});

it('a forced release of a lock with a lock-delay leaves no note behind', async () => {
  const grant = await connect('a').lock('x', { lockDelay: '5s' }).acquire();
  const lost = new Promise((resolve) => grant.signal.addEventListener('abort', resolve));
  await connect('b').lock('x').forceRelease({ reason: 'a test' });
  await lost;
  const notes = prefixRange(forcedReleaseKey('', grant.session.leaseHex));
  await eventually(async () => (await engine.range(notes)).count === 0, 'no notes');
});

it('a claim on several locks fails at once when one is released by force while it waits', async () => {
  const [operator, hf] = [connect('a'), connect('b')];
  await operator.lock('y').acquire();
  const waiting = hf.locks(['x', 'y']).acquire();
  waiting.catch(() => {});
  await eventually(async () => (await operator.lock('x').inspect()).claims.length > 0, 'the claim');
  await operator.lock('x').forceRelease({ reason: 'a test' });
  await expect(within(waiting, 'the error')).rejects.toMatchObject({
    code: 'grant-lost',
    message: '"x", "y": forced release by a: a test',
  });
  await eventually(async () => (await operator.lock('y').inspect()).claims.length === 1, 'its end');
});

it('`run` ends with its signal even if the authority does not answer', async () => {
  const faulty = faultyKv(engine);
  const hf = connect('a', faulty);
  const controller = new AbortController();
  const running = hf
    .lock('x')
    .run(
      ({ signal }) =>
        new Promise((_, reject) => signal.addEventListener('abort', () => reject(signal.reason))),
      { signal: controller.signal },
    );
  await pause(50);
  faulty.partition();
  const beganMs = performance.now();
  controller.abort();
  await expect(running).rejects.toBeDefined();
  expect(performance.now() - beganMs).toBeLessThan(500);
});

it('a semaphore that times out with a write in flight has an unknown outcome', async () => {
  const faulty = faultyKv(engine);
  const hf = connect('a', faulty);
  await hf.session();
  faulty.inject(({ method }) => (method === 'txn' ? delay(300) : undefined));
  const call = hf.semaphore('s', 1).acquire({ wait: 100 });
  await expect(call).rejects.toMatchObject({ outcome: 'unknown' });
});

it('`wait: 0` acquires a free lock despite a slow response, and does not wait for other holders', async () => {
  const faulty = faultyKv(engine);
  const hf = connect('far', faulty);
  await hf.session();
  faulty.inject(({ method }) => (method === 'watch' ? undefined : delayAnswer(30)));
  const now = { wait: 0 };
  const calls = [
    () => hf.lock('a').acquire(now),
    () => hf.locks(['b', 'c']).acquire(now),
    () => hf.semaphore('s', 1).acquire(now),
    () => hf.election('e').campaign(now),
    () => hf.readWriteLock('rw').acquire('write', now),
  ];
  for (const call of calls) expect((await call()).held).toBe(true);
  for (const call of calls) await expect(call()).rejects.toMatchObject({ code: 'not-acquired' });
  await hf.barrier('b').wait(now);
  await hf.barrier('b').hold();
  await expect(hf.barrier('b').wait(now)).rejects.toMatchObject({ code: 'deadline-exceeded' });
});

it('a free lock is not reported as taken when the response was too slow', async () => {
  const faulty = faultyKv(engine);
  const hf = connect('far', faulty);
  await hf.session();
  faulty.inject(() => delayAnswer(30));
  await expect(hf.lock('a').acquire({ wait: 1 })).rejects.toMatchObject({ code: 'unavailable' });
});

/** Refuses requests that write below `secret/`. */
class Forbidding extends KvWrapper {
  isForbidden = true;
  override async txn(request: TxnRequest): Promise<TxnResult> {
    const written = JSON.stringify(request, (_, value: unknown) =>
      value instanceof Uint8Array ? text(value) : typeof value === 'bigint' ? `${value}` : value,
    );
    if (this.isForbidden && written.includes('secret/')) {
      throw new HoldfastError('permission-denied', 'not yours');
    }
    return await this.inner.txn(request);
  }
}

it('many refused calls do not prevent other calls', async () => {
  const hf = connect('a', new Forbidding(engine));
  for (let i = 0; i < 1_050; i++) {
    const call = hf.lock(`secret/${i}`).acquire();
    await expect(call).rejects.toMatchObject({ code: 'permission-denied', outcome: 'rejected' });
  }
  expect((await hf.lock('open').acquire()).held).toBe(true);
});

it('a refused release does not affect the other releases of its batch', async () => {
  const connection = new Forbidding(engine);
  connection.isForbidden = false;
  const hf = connect('a', connection);
  const grants = await Promise.all(['secret/x', 'a', 'b'].map((name) => hf.lock(name).acquire()));
  connection.isForbidden = true;
  const ended = await Promise.allSettled(grants.map((grant) => grant.release()));
  expect(ended.map(({ status }) => status)).toEqual(['rejected', 'fulfilled', 'fulfilled']);
});

it('batches of releases respect the operation limit of the engine', async () => {
  const small = await openMemoryKv({ operationsMax: 10 });
  onTestFinished(() => small.close());
  const hf = connect('a', small);
  const names = Array.from({ length: 30 }, (_, i) => `lock-${i}`);
  const grants = await Promise.all(names.map((name) => hf.lock(name).acquire()));
  await Promise.all(grants.map((grant) => grant.release()));
  expect(hf.stats().holdings).toBe(0);
});

it('a cancellation that is answered twice does not affect other locks', async () => {
  const faulty = faultyKv(engine);
  const hf = connect('a', faulty, { ttl: 1_500 });
  const held = await hf.lock('x').acquire();
  // Longer than the request timeout, so the request is sent again and both copies are answered.
  const fault = faulty.inject(({ method }) => (method === 'txn' ? delayAnswer(800) : undefined));
  await expect(hf.barrier('b').hold({ wait: 100 })).rejects.toBeDefined();
  await pause(1_200);
  fault.uninstall();
  await pause(800);
  await hf.barrier('b').hold();
  expect(held.held).toBe(true);
});

it('a wait that is aborted after its session was lost has an unknown outcome', async () => {
  const faulty = faultyKv(engine);
  const hf = connect('a', faulty, { ttl: '400ms' });
  await connect('b').lock('x').acquire();
  const controller = new AbortController();
  const waiting = hf.lock('x').acquire({ signal: controller.signal });
  await pause(100);
  faulty.partition({ lose: 'answers' });
  await pause(600);
  controller.abort();
  await expect(waiting).rejects.toMatchObject({ code: 'cancelled', outcome: 'unknown' });
});

it('`run` returns soon after its work even if the lock cannot be released', async () => {
  const faulty = faultyKv(engine);
  const hf = connect('a', faulty, { ttl: 20_000 });
  let endedMs = 0;
  const result = await hf.lock('x').run(() => {
    faulty.partition();
    endedMs = performance.now();
    return 'done';
  });
  expect(result).toBe('done');
  expect(performance.now() - endedMs).toBeLessThan(5_000);
});

it('a health check that hangs is repeated at the next renewal', async () => {
  let isHanging = false;
  const healthy = () => (isHanging ? new Promise<boolean>(() => {}) : true);
  const hf = connect('a', engine, { ttl: 3_000, health: { healthy } });
  const grant = await hf.lock('x').acquire();
  isHanging = true;
  await pause(2_000);
  isHanging = false;
  await pause(1_500);
  expect(grant.held).toBe(true);
});

it('`wait: 0` takes a free lock although other locks below its name are held', async () => {
  const hf = connect('a');
  await hf.lock('orders/42').acquire();
  await hf.cell('shelf/1').compareAndSet(0, 'data');
  expect((await hf.lock('orders').acquire({ wait: 0 })).held).toBe(true);
  expect((await hf.locks(['orders/1', 'shelf']).acquire({ wait: 0 })).held).toBe(true);
  expect((await hf.election('room').campaign({ wait: 0 })).held).toBe(true);
});

it('a transaction that requires a grant of several locks needs all of them', async () => {
  const hf = connect('a');
  const grant = await hf.locks(['acct/1', 'acct/2']).acquire();
  const transfer = (): Promise<void> =>
    hf.transact((transaction) => {
      transaction.require(grant);
      transaction.put('balance', '1');
    });
  await transfer();
  expect(() => grant.ownership()).toThrow(/ownerships/);
  await connect('b').lock('acct/2').forceRelease({ reason: 'a test' });
  await expect(transfer()).rejects.toMatchObject({ code: 'grant-lost' });
});
