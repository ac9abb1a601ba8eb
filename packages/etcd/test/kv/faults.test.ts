import { afterEach, beforeEach, describe, expect, it } from 'vitest';
import { turn } from '../../../../test/support/waiting.ts';
import { text, utf8 } from '../../../holdfast/src/base/bytes.ts';
import { ManualClock } from '../../../holdfast/src/base/clock.ts';
import { seededRandom } from '../../../holdfast/src/base/random.ts';
import { PausableClock } from '../../../holdfast/src/testing/pausable-clock.ts';
import type { Kv } from '../../src/kv/contract.ts';
import { openFakeKv } from './fake-kv.ts';
import type { TxnRequest } from '../../src/kv/model/transaction.ts';
import { type FaultyKv, faultyKv } from './faults.ts';
import {
  delay,
  delayResponse,
  dropRequest,
  dropResponse,
  duplicate,
  failWith,
  onCall,
  onMethod,
  sometimes,
} from './verdicts.ts';
import { WatchRecorder } from './watch-recorder.ts';

const key = utf8('k');
const put = (value: string): TxnRequest => ({
  success: [{ type: 'put', key, value: utf8(value), prevKv: true }],
});
const lost = { code: 'unavailable', outcome: 'unknown' };

let clock: ManualClock;
let inner: Kv;
let kv: FaultyKv;

beforeEach(async () => {
  clock = new ManualClock();
  inner = await openFakeKv({ clock, random: seededRandom(1) });
  kv = faultyKv(inner, { clock, random: seededRandom(2) });
});
afterEach(() => kv.close());

/** The actual content of the store, read without faults. */
async function stored(): Promise<[value: string | undefined, version: number]> {
  const [kv] = (await inner.range({ key })).kvs;
  return [kv && text(kv.value), kv?.version ?? 0];
}

describe('verdicts', () => {
  it('passes on every call without rules', async () => {
    await kv.txn(put('1'));
    const lease = await kv.grantLease({ ttlMs: 60_000 });
    await kv.keepAlive(lease.id);
    expect((await kv.leaseInfo(lease.id)).id).toBe(lease.id);
    await kv.revokeLease(lease.id);
    await kv.raiseEpoch(1);
    await kv.compact((await kv.status()).header.revision);
    expect((await kv.range({ key })).count).toBe(1);
    expect([kv.calls(), kv.calls('txn')]).toEqual([9, 1]);
  });

  it('a dropped request is not executed, and its outcome is unknown', async () => {
    kv.inject(onMethod('txn', dropRequest()));
    await expect(kv.txn(put('1'))).rejects.toMatchObject(lost);
    expect(await stored()).toEqual([undefined, 0]);
  });

  it('a request whose answer is dropped is executed, and its outcome is unknown', async () => {
    kv.inject(onMethod('txn', dropResponse()));
    await expect(kv.txn(put('1'))).rejects.toMatchObject(lost);
    expect(await stored()).toEqual(['1', 1]);
  });

  it('a duplicate is executed twice, and the caller gets one of the answers', async () => {
    const first = kv.inject(onMethod('txn', duplicate('first')));
    expect((await kv.txn(put('1'))).results).toEqual([{ type: 'put', prevKv: undefined }]);
    expect(await stored()).toEqual(['1', 2]);
    first.uninstall();
    kv.inject(onMethod('txn', duplicate()));
    const [second] = (await kv.txn(put('2'))).results;
    expect(second).toMatchObject({ prevKv: { version: 3 } });
    expect(await stored()).toEqual(['2', 4]);
  });

  it('delays requests and answers', async () => {
    using guard = kv.inject(onMethod('txn', delay(100)));
    const late = kv.txn(put('1'));
    await turn();
    expect(await stored()).toEqual([undefined, 0]);
    clock.advance(100);
    await late;
    expect([await stored(), guard.hits]).toEqual([['1', 1], 1]);
    guard.uninstall();
    kv.inject(onMethod('txn', delayResponse(100)));
    let answered = false;
    const slow = kv.txn(put('2')).then(() => {
      answered = true;
    });
    await turn();
    expect([await stored(), answered]).toEqual([['2', 2], false]);
    clock.advance(100);
    await slow;
  });

  it('reports a loss after a delay, and an abort ends this delay', async () => {
    kv.inject(onMethod('txn', dropResponse(1_000)));
    const controller = new AbortController();
    const work = kv.txn(put('1'), { signal: controller.signal });
    await turn();
    controller.abort();
    await expect(work).rejects.toMatchObject({ code: 'cancelled', outcome: 'unknown' });
    expect(await stored()).toEqual(['1', 1]);
  });

  it('failWith fails with the given code, and the request is not executed', async () => {
    kv.inject(onMethod('txn', failWith('no-space')));
    const refused = { code: 'no-space', outcome: 'rejected' };
    await expect(kv.txn(put('1'))).rejects.toMatchObject(refused);
    expect(await stored()).toEqual([undefined, 0]);
  });

  it('a delayed refusal is still a refusal', async () => {
    kv.inject(onMethod('keepAlive', delayResponse(5)));
    const renewal = kv.keepAlive(7n);
    await turn();
    clock.advance(5);
    await expect(renewal).rejects.toMatchObject({ code: 'lease-not-found' });
  });
});

describe('rules', () => {
  it('the first verdict other than pass applies, and a guard removes its rule', async () => {
    const drop = kv.inject(onMethod('txn', dropRequest()));
    kv.inject(onMethod('txn', failWith('no-space')));
    await expect(kv.txn(put('1'))).rejects.toMatchObject({ code: 'unavailable' });
    drop.uninstall();
    drop.uninstall();
    await expect(kv.txn(put('1'))).rejects.toMatchObject({ code: 'no-space' });
    expect(drop.hits).toBe(1);
  });

  it('can select the nth call of a method, or the nth call in total', async () => {
    kv.inject(onMethod('txn', dropResponse(), 2));
    kv.inject(onCall(4, dropRequest()));
    await kv.txn(put('1'));
    await kv.range({ key });
    await expect(kv.txn(put('2'))).rejects.toMatchObject(lost);
    await expect(kv.range({ key })).rejects.toMatchObject(lost);
    await kv.txn(put('3'));
    expect(await stored()).toEqual(['3', 3]);
  });

  it('the same seed gives the same faults', async () => {
    const run = async (): Promise<string> => {
      const rules = [sometimes(0.5, dropRequest())];
      const unlucky = faultyKv(inner, { clock, random: seededRandom(9), rules });
      let out = '';
      for (let i = 0; i < 20; i++) {
        out += await unlucky.range({ key }).then(
          () => '.',
          () => 'x',
        );
      }
      return out;
    };
    const first = await run();
    expect(await run()).toBe(first);
    expect(first).toMatch(/\..*x|x.*\./);
  });
});

describe('partitions, watches and leases', () => {
  it('a partition loses requests and breaks watches until it is healed', async () => {
    const request = { key };
    const follower = new WatchRecorder(kv.watch(request), request);
    await follower.created();
    {
      using _partition = kv.partition();
      await expect(kv.txn(put('1'))).rejects.toMatchObject(lost);
      expect(await follower.failure()).toMatchObject({ code: 'unavailable' });
      const another = new WatchRecorder(kv.watch(request), request);
      expect(await another.failure()).toMatchObject({ code: 'unavailable' });
      expect(await stored()).toEqual([undefined, 0]);
    }
    await kv.txn(put('2'));
    expect(await stored()).toEqual(['2', 1]);
  });

  it('a partition can lose only the answers', async () => {
    using partition = kv.partition({ lose: 'responses' });
    await expect(kv.txn(put('1'))).rejects.toMatchObject(lost);
    expect(await stored()).toEqual(['1', 1]);
    expect(partition.hits).toBe(1);
  });

  it("drops a response that's in flight when the partition starts", async () => {
    kv.inject(onMethod('txn', delayResponse(100)));
    const work = kv.txn(put('1'));
    await turn();
    using _partition = kv.partition();
    clock.advance(100);
    await expect(work).rejects.toMatchObject(lost);
  });

  it('a new watch can resume from the revision of a broken one', async () => {
    const request = { key };
    const follower = new WatchRecorder(kv.watch(request), request);
    await follower.created();
    const { header } = await kv.txn(put('1'));
    await follower.take(1);
    kv.cutWatches();
    expect(await follower.failure()).toMatchObject({ code: 'unavailable' });
    await kv.txn(put('2'));
    const resumed = { key, startRevision: header.revision + 1 };
    const next = new WatchRecorder(kv.watch(resumed), resumed);
    const [event] = await next.take(1);
    expect(text(event!.kv.value)).toBe('2');
    await next.close();
  });

  it('expires leases on demand, together with their keys', async () => {
    const { id } = await kv.grantLease({ ttlMs: 60_000 });
    await kv.txn({ success: [{ type: 'put', key, lease: id }] });
    await kv.expireLeases();
    expect(await stored()).toEqual([undefined, 0]);
    await expect(kv.keepAlive(id)).rejects.toMatchObject({ code: 'lease-not-found' });
    await kv.expireLease(id);
  });
});

describe('a paused holder', () => {
  it('sends and receives nothing until it resumes, while others continue', async () => {
    const holder = new PausableClock(clock);
    const held = faultyKv(inner, { clock, holder });
    const request = { key };
    const follower = new WatchRecorder(held.watch(request), request);
    await follower.created();
    holder.pause();
    const late = held.txn({ success: [{ type: 'delete', key }] });
    await kv.txn(put('other'));
    await turn();
    expect([await stored(), follower.events.length]).toEqual([['other', 1], 0]);
    holder.resume();
    await late;
    expect(await stored()).toEqual([undefined, 0]);
    expect((await follower.take(2)).map(({ type }) => type)).toEqual(['put', 'delete']);
    await follower.close();
  });

  it('does not block calls after its store was closed', async () => {
    const holder = new PausableClock(clock);
    const held = faultyKv(inner, { clock, holder });
    holder.pause();
    const work = held.range({ key });
    await held.close();
    await expect(work).rejects.toMatchObject({ code: 'closed' });
  });

  it('loses its lease, and its late renewal is refused', async () => {
    const holder = new PausableClock(clock);
    const held = faultyKv(inner, { clock, holder });
    const { id, ttlMs } = await held.grantLease({ ttlMs: 5_000 });
    const fired: number[] = [];
    holder.wakeAt(holder.now() + ttlMs / 2, () => fired.push(holder.now()));
    holder.pause();
    clock.advance(ttlMs + 1);
    await turn();
    expect(fired).toEqual([]);
    holder.resume();
    expect(fired).toEqual([ttlMs + 1]);
    await expect(held.keepAlive(id)).rejects.toMatchObject({ code: 'lease-not-found' });
  });
});
