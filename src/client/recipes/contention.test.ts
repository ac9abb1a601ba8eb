/** Recipes that many callers use at the same moment. */
import { expect, it, onTestFinished } from 'vitest';
import { faultyKv } from '../../../test/suites/kv/faults.ts';
import { KvWrapper } from '../../../test/suites/kv/kv-wrapper.ts';
import { dropAnswer, dropRequest } from '../../../test/suites/kv/verdicts.ts';
import { eventually } from '../../../test/support/waiting.ts';
import { text, utf8 } from '../../base/bytes.ts';
import { seededRandom } from '../../base/random.ts';
import { reservedKey, sharedLockPrefix } from '../../engine/etcd/keys.ts';
import type { Kv } from '../../kv/contract.ts';
import { openMemoryKv } from '../../kv/memory/kv.ts';
import { prefixRange } from '../../kv/model/range.ts';
import { Client } from '../client.ts';

/** Runs `rival` before the first transaction, and after each one before its answer. */
class ObservedEngine extends KvWrapper {
  transactions = 0;
  rival: () => Promise<unknown> = async () => {};
  override txn: Kv['txn'] = async (...given) => {
    if (this.transactions++ === 0) await this.rival();
    const answer = await this.inner.txn(...given);
    await this.rival();
    return answer;
  };
}

async function setUp() {
  const store = await openMemoryKv();
  const engine = new ObservedEngine(store);
  const hf = new Client(engine, { random: seededRandom(1) }, { ownsEngine: true });
  onTestFinished(() => hf.close());
  return { store, engine, hf };
}

it('concurrent calls find the free permits of a semaphore with few requests', async () => {
  const { engine, hf } = await setUp();
  const semaphore = hf.semaphore('s', 50);
  const permits = await Promise.all(Array.from({ length: 50 }, () => semaphore.tryAcquire()));
  expect(new Set(permits.map((permit) => permit?.slot)).size).toBe(50);
  expect(engine.transactions).toBeLessThan(250);
});

it('calls that wait for one lock share the reads for their reports', async () => {
  const { engine, hf } = await setUp();
  const holder = await hf.lock('one').acquire();
  const places: number[] = [];
  const onWait = ({ ahead }: { readonly ahead: number }): unknown => places.push(ahead);
  const calls = Array.from({ length: 300 }, () => hf.lock('one').run(() => {}, { onWait }));
  await eventually(() => places.length === calls.length, 'the reports');
  expect(places.toSorted((a, b) => a - b)).toEqual(calls.map((_, i) => i + 1));
  // One transaction for each claim. A read of the line takes up to five.
  expect(engine.transactions).toBeLessThan(2 * calls.length);
  await holder.release();
  await Promise.all(calls);
});

it('clients with different numbers of permits never hold them at the same time', async () => {
  const { store, engine, hf } = await setUp();
  const other = new Client(store, {});
  onTestFinished(() => other.close());
  engine.rival = async () => {
    engine.rival = async () => {};
    await other.semaphore('s', 2).acquire();
  };
  const semaphore = hf.semaphore('s', 1);
  await expect(semaphore.tryAcquire()).rejects.toMatchObject({ code: 'invalid-argument' });
  const { count } = await store.range(
    prefixRange(sharedLockPrefix('', 's', 'semaphore', 'permit/')),
  );
  expect(count).toBe(1);
});

it('a permit whose answer was lost before an outage is given back, and the session goes on', async () => {
  const { store } = await setUp();
  const link = faultyKv(store);
  const [hf, other] = [new Client(link, { ttl: 1_500 }), new Client(store, {})];
  onTestFinished(async () => void (await Promise.all([hf.close(), other.close()])));
  await hf.session();
  let isDown = false;
  const outage = link.inject(({ method, request }) => {
    if (isDown) return dropRequest();
    const puts = method === 'txn' ? (request.success ?? []) : [];
    isDown = puts.some((one) => one.type === 'put' && text(one.key).includes('/permit/'));
    return isDown ? dropAnswer() : undefined;
  });
  const call = hf.semaphore('s', 1).acquire({ wait: 200 });
  await expect(call).rejects.toMatchObject({ outcome: 'unknown' });
  outage.uninstall();
  const [grant] = await Promise.all([hf.lock('x').acquire(), hf.counter('c').add(1)]);
  await expect.poll(() => other.semaphore('s', 1).tryAcquire(), { timeout: 5_000 }).toBeDefined();
  await hf.counter('c').add(1);
  expect(grant.held).toBe(true);
});

it('a call that waits for a permit ends when its place in the line is removed', async () => {
  const { store } = await setUp();
  const hf = new Client(store, { ttl: 1_000 });
  onTestFinished(() => hf.close());
  await hf.semaphore('s', 1).acquire();
  const waiting = hf.semaphore('s', 1).acquire();
  waiting.catch(() => {});
  const line = prefixRange(sharedLockPrefix('', 's', 'semaphore', 'line/'));
  await expect.poll(async () => (await store.range(line)).count).toBe(1);
  await store.txn({ success: [{ type: 'delete', ...line }] });
  await expect(waiting).rejects.toMatchObject({ code: 'grant-lost' });
});

it('a waiter for several locks watches only those that are still taken', async () => {
  const { store, engine, hf } = await setUp();
  const other = new Client(store, {});
  onTestFinished(() => other.close());
  const names = Array.from({ length: 8 }, (_, i) => `seats/${i}`);
  const grant = await other.locks(names).acquire();
  let watches = 0;
  engine.watch = (request) => {
    watches++;
    return store.watch(request);
  };
  const waiting = hf.locks(names).acquire();
  // One for the present holder, and one for the claims of the session.
  await expect.poll(() => watches).toBe(2);
  await grant.release();
  await waiting;
  expect(watches).toBe(2);
});

it('a counter that others change all the time is read again after a conflict', async () => {
  const { store, engine, hf } = await setUp();
  const key = reservedKey('', 'counter', 'c');
  engine.rival = () => store.txn({ success: [{ type: 'put', key, value: utf8('7') }] });
  expect(await hf.counter('c').add(1, { wait: 5_000 })).toBe(8n);
});

it('changes of one client to a counter do not conflict, also if each starts while others wait', async () => {
  const { engine, hf } = await setUp();
  const counter = hf.counter('c');
  await counter.add(1);
  const before = engine.transactions;
  await counter.add(1);
  const perChange = engine.transactions - before;
  const addTenTimes = async (): Promise<void> => {
    for (let i = 0; i < 10; i++) await counter.add(1);
  };
  await Promise.all([addTenTimes(), addTenTimes(), addTenTimes()]);
  expect(engine.transactions - before).toBe(31 * perChange);
  expect(await counter.get()).toBe(32n);
});
