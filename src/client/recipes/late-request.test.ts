/** Requests that time out, are sent again, and then arrive late. */
import { expect, it, onTestFinished } from 'vitest';
import { KvWrapper } from '../../../test/suites/kv/kv-wrapper.ts';
import { eventually } from '../../../test/support/waiting.ts';
import { forcedReleaseKey } from '../../engine/etcd/keys.ts';
import type { CallOptions, Kv, TxnOptions } from '../../kv/contract.ts';
import { openMemoryKv } from '../../kv/memory/kv.ts';
import type { LeaseGrant, LeaseGrantRequest } from '../../kv/model/lease.ts';
import { prefixRange } from '../../kv/model/range.ts';
import type { KeyValue, TxnRequest, TxnResult } from '../../kv/model/transaction.ts';
import type { Duration } from '../../model/duration.ts';
import { HoldfastError } from '../../model/errors.ts';
import { type Client, connect } from '../client.ts';
import type { Grant } from '../grant.ts';

/** Fails the first transaction as if it had timed out. `arrive` applies it later. */
class LateTxnEngine extends KvWrapper {
  arrive: (() => Promise<unknown>) | undefined;

  override txn(request: TxnRequest, options?: TxnOptions): Promise<TxnResult> {
    if (this.arrive) return super.txn(request, options);
    this.arrive = () => super.txn(request, options);
    return Promise.reject(new HoldfastError('unavailable', 'no answer', { outcome: 'unknown' }));
  }
}

/** Like `LateTxnEngine`, but for the first lease request. */
class LateLeaseEngine extends KvWrapper {
  arrive: (() => Promise<unknown>) | undefined;

  override grantLease(request: LeaseGrantRequest, options?: CallOptions): Promise<LeaseGrant> {
    if (this.arrive) return super.grantLease(request, options);
    this.arrive = () => super.grantLease(request, options);
    return Promise.reject(new HoldfastError('unavailable', 'no answer', { outcome: 'unknown' }));
  }
}

async function client(engine: Kv, ttl: Duration = '300ms'): Promise<Client> {
  const made = await connect(engine, { ttl });
  onTestFinished(() => made.close());
  return made;
}

it('a late request for a lease does not recreate the lease after its revocation', async () => {
  const engine = await openMemoryKv();
  onTestFinished(() => engine.close());
  const lateEngine = new LateLeaseEngine(engine);
  const late = await client(lateEngine);
  const grant = await late.lock('a').acquire();
  await engine.revokeLease(grant.session.id);
  await lateEngine.arrive!();
  await expect(engine.keepAlive(grant.session.id)).rejects.toMatchObject({
    code: 'lease-not-found',
  });
  await eventually(() => !grant.held, 'the grant to be lost');
});

const TRIES = {
  'a lock': (one: Client) => one.lock('a').tryAcquire(),
  'several locks': (one: Client) => one.locks(['a', 'b']).tryAcquire(),
};

it.each(Object.entries(TRIES))(
  'a late request does not acquire %s after tryAcquire has returned',
  async (_, tries) => {
    const engine = await openMemoryKv();
    onTestFinished(() => engine.close());
    const lateEngine = new LateTxnEngine(engine);
    const late = await client(lateEngine);
    const other = await client(engine);
    const claims = async () => (await other.lock('a').inspect()).claims.length;
    const grant = await other.lock('a').acquire();
    expect(await tries(late)).toBeUndefined();
    await grant.release();
    // The line is free now, but the attempt is closed.
    await lateEngine.arrive!();
    expect(await claims()).toBe(0);
    const next = await other.lock('a').acquire({ wait: 5_000 });
    await next.release();
  },
);

/** Applies the next transaction after `meanwhile` is set, and runs `meanwhile` before the answer. */
class SlowAnswerEngine extends KvWrapper {
  meanwhile: (() => Promise<unknown>) | undefined;

  override async txn(request: TxnRequest, options?: TxnOptions): Promise<TxnResult> {
    const answer = await super.txn(request, options);
    const { meanwhile } = this;
    this.meanwhile = undefined;
    await meanwhile?.();
    return answer;
  }
}

it.each(['a', 'b'])(
  'a claim on several locks joins again if "%s" was released by force before its answer came',
  async (released) => {
    const engine = await openMemoryKv();
    onTestFinished(() => engine.close());
    const lossy = new SlowAnswerEngine(engine);
    const hf = await client(lossy, 60_000);
    const other = await client(engine, 60_000);
    await hf.session();
    let held: Grant | undefined;
    lossy.meanwhile = async () => {
      expect(await other.lock(released).forceRelease({ reason: 'a test' })).toBe(true);
      held = await other.lock(released).acquire({ wait: 5_000 });
      throw new HoldfastError('unavailable', 'the answer was lost', { outcome: 'unknown' });
    };
    const acquiring = hf.locks(['a', 'b']).acquire({ wait: 10_000 });
    await eventually(async () => {
      const { claims } = await other.lock(released).inspect();
      return claims.length === 2;
    }, 'the claim to wait for the new holder');
    await held!.release();
    const grant = await acquiring;
    expect(grant.token).toBeGreaterThan(held!.token);
    expect(grant.held).toBe(true);
  },
);

it('a grant that was released by force before its answer came is not held', async () => {
  const engine = await openMemoryKv();
  onTestFinished(() => engine.close());
  const slow = new SlowAnswerEngine(engine);
  const hf = await client(slow, 60_000);
  const operator = await client(engine, 60_000);
  const first = await hf.lock('x').acquire();
  const notes = prefixRange(forcedReleaseKey('', first.session.leaseHex));
  slow.meanwhile = async () => {
    expect(await operator.lock('a').forceRelease({ reason: 'a test' })).toBe(true);
    await eventually(async () => (await engine.range(notes)).count === 0, 'the session to notice');
  };
  const grant = await hf.lock('a').acquire();
  expect(grant.lossReason).toBe('broken');
  expect(first.held).toBe(true);
});

/** Records every transaction and every request for a lease. */
class RecordingEngine extends KvWrapper {
  readonly copies: (() => Promise<unknown>)[] = [];

  override txn(request: TxnRequest, options?: TxnOptions): Promise<TxnResult> {
    this.copies.push(() => super.txn(request));
    return super.txn(request, options);
  }

  override grantLease(request: LeaseGrantRequest, options?: CallOptions): Promise<LeaseGrant> {
    this.copies.push(() => super.grantLease(request));
    return super.grantLease(request, options);
  }
}

async function readAll(engine: Kv): Promise<readonly KeyValue[]> {
  return (await engine.range({ key: Uint8Array.of(0), end: Uint8Array.of(0) })).kvs;
}

it('no request has an effect when it arrives a second time after its session has ended', async () => {
  const engine = await openMemoryKv();
  onTestFinished(() => engine.close());
  const recorder = new RecordingEngine(engine);
  const hf = await client(recorder);
  await hf.transact((transaction) => transaction.put('x', 'old'));
  await hf.lock('a').acquire();
  await hf.close();
  const other = await client(engine);
  await other.transact((transaction) => transaction.put('x', 'new'));
  const before = await readAll(engine);
  expect(recorder.copies.length).toBeGreaterThan(2);
  for (const send of recorder.copies) await send().catch(() => {});
  expect(await readAll(engine)).toEqual(before);
});

it('no request of any recipe has an effect when it arrives a second time', async () => {
  const engine = await openMemoryKv();
  onTestFinished(() => engine.close());
  const recorder = new RecordingEngine(engine);
  const hf = await client(recorder);
  const other = await client(engine);
  const held = await other.lock('held').acquire();
  await other.cell('x').compareAndSet(0, 'theirs');
  expect(await hf.lock('held').tryAcquire()).toBeUndefined();
  expect(await hf.locks(['held', 'free']).tryAcquire()).toBeUndefined();
  expect(await hf.cell('x').compareAndSet(0, 'ours')).toBeUndefined();
  for (const recipe of [hf.lock('a'), hf.locks(['a', 'b']), hf.semaphore('s', 2)]) {
    await recipe.run(() => {});
    await (await recipe.tryAcquire())?.release();
  }
  await (await hf.election('e').campaign()).resign();
  await (await hf.group('g').join()).leave();
  await hf.readWriteLock('rw').write(() => {});
  await hf.unique('name').claim('me');
  await hf.unique('name').release('me');
  await hf.barrier('gate').hold();
  await hf.barrier('gate').release();
  await hf.counter('c').add(1);
  await hf.counter('c').set(2);
  await hf.counter('c').add(-1);
  await held.release();
  await other.transact((transaction) => transaction.delete('x'));
  const before = await readAll(engine);
  expect(recorder.copies.length).toBeGreaterThan(25);
  for (const send of recorder.copies) await send().catch(() => {});
  expect(await readAll(engine)).toEqual(before);
});

it('a claim is repeated if its session ends just after its request was refused', async () => {
  /** Refuses the next transaction as after a restore. */
  class ReplacedEngine extends KvWrapper {
    onRefusal: (() => void) | undefined;

    override async txn(request: TxnRequest, options?: TxnOptions): Promise<TxnResult> {
      const { onRefusal } = this;
      if (!onRefusal) return await super.txn(request, options);
      this.onRefusal = undefined;
      onRefusal();
      throw new HoldfastError('compacted', 'the history was replaced');
    }
  }
  const engine = await openMemoryKv();
  onTestFinished(() => engine.close());
  const replaced = new ReplacedEngine(engine);
  const hf = await client(replaced, 60_000);
  const other = await client(engine, 60_000);
  // The claim notices the refusal a few microtasks later, and the session may end at any of them.
  for (let microtasks = 0; microtasks < 12; microtasks++) {
    const holder = await other.lock('a').acquire();
    const session = await hf.session();
    const waiting = hf.lock('a').acquire();
    const isWaiting = async () => (await other.lock('a').inspect()).waiters.length === 1;
    await eventually(isWaiting, 'the claim');
    replaced.onRefusal = async () => {
      for (let i = 0; i < microtasks; i++) await undefined;
      await session.close();
    };
    await holder.release();
    const grant = await waiting.catch((error: unknown) => error);
    // If the session is still alive, the call fails with the refusal.
    if (HoldfastError.is(grant, 'compacted')) expect(grant.outcome).toBe('rejected');
    else await (grant as Grant).release();
  }
});

it('a late copy of an acquire does not bring back a claim that an operator has deleted', async () => {
  const engine = await openMemoryKv();
  onTestFinished(() => engine.close());
  const lateEngine = new LateTxnEngine(engine);
  const [late, other] = [await client(lateEngine, '60s'), await client(engine, '60s')];
  await late.session();
  lateEngine.arrive = undefined;
  const stale = await late.lock('a').acquire();
  await engine.txn({ success: [{ type: 'delete', key: stale.key }] });
  await other.lock('a').acquire();
  await lateEngine.arrive!();
  expect((await engine.txn({ compare: [stale.ownership()] })).succeeded).toBe(false);
});
