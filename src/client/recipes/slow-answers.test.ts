/** Calls whose answers from the authority are slow, lost or out of date. */
import { setTimeout as pause } from 'node:timers/promises';
import { beforeEach, expect, it } from 'vitest';
import { KvWrapper } from '../../../test/suites/kv/kv-wrapper.ts';
import { eventually } from '../../../test/support/waiting.ts';
import { text } from '../../base/bytes.ts';
import { deferred } from '../../base/deferred.ts';
import { reservedKey } from '../../engine/etcd/keys.ts';
import type { Kv } from '../../kv/contract.ts';
import { openMemoryKv } from '../../kv/memory/kv.ts';
import { HoldfastError } from '../../model/errors.ts';
import { Client } from '../client.ts';

let inner: Kv;
let engine: KvWrapper;
let hf: Client;
beforeEach(async () => {
  inner = await openMemoryKv();
  engine = new KvWrapper(inner);
  hf = new Client(engine, { log: () => {} }, { ownsEngine: true });
  return () => hf.close();
});

it('a cooldown may be shorter than the time of an answer', async () => {
  await hf.session();
  engine.grantLease = (request) => inner.grantLease(request).finally(() => pause(200));
  expect(await hf.lock('x').cooldown('20ms')).toBe(true);
});

it('a cooldown or a detached grant without time is refused, and changes nothing', async () => {
  const refused = { code: 'invalid-argument' };
  await expect(hf.lock('x').cooldown('0s')).rejects.toMatchObject(refused);
  const grant = await hf.lock('x').acquire();
  await expect(grant.detach({ ttl: 0, wait: '5s' })).rejects.toMatchObject(refused);
  expect(grant.held).toBe(true);
});

it('a report of a stale token leaves its record although an answer was lost', async () => {
  let calls = 0;
  engine.raiseEra = async (era, call) => {
    const header = await inner.raiseEra(era, call);
    if (++calls > 1) return header;
    throw new HoldfastError('unavailable', 'the answer was lost', { outcome: 'unknown' });
  };
  const report = await hf.reportStale(1_000, { trusted: true });
  expect(report).toEqual({ raised: true });
  const { count } = await inner.range({ key: reservedKey('', 'era', '00001') });
  expect(count).toBe(1);
});

it('a report of a stale token that is aborted while the era rises has an unknown outcome', async () => {
  const controller = new AbortController();
  engine.raiseEra = () => {
    controller.abort();
    return deferred<never>().promise;
  };
  const options = { trusted: true, signal: controller.signal };
  await expect(hf.reportStale(1_000, options)).rejects.toMatchObject({
    outcome: 'unknown',
  });
});

it('a grant goes on if its key is missing only from the keys of its lease', async () => {
  // As in etcd 3.7.
  engine.range = async (request) => {
    const result = await inner.range(request);
    return {
      ...result,
      kvs: result.kvs.map((kv) => (request.keysOnly ? { ...kv, lease: 0n } : kv)),
    };
  };
  let answers = 0;
  engine.leaseInfo = async (id, options) => {
    const info = await inner.leaseInfo(id, options);
    answers++;
    return { ...info, keys: [] };
  };
  const grant = await hf.lock('x').acquire();
  await eventually(() => answers > 1 || !grant.held, 'two checks of the keys');
  expect(grant.held).toBe(true);
});

it('a deleted permit is lost although another session has taken its slot', async () => {
  await using other = new Client(inner, { log: () => {} });
  const permit = await hf.semaphore('s', 1).acquire();
  await inner.txn({ success: [{ type: 'delete', key: permit.key }] });
  const next = await other.semaphore('s', 1).acquire();
  expect(next.key).toEqual(permit.key);
  await eventually(() => !permit.held, 'the loss of the permit');
});

it('detach fails if the grant is released before its answer has arrived', async () => {
  const grant = await hf.lock('x').acquire();
  engine.txn = async (request, options) => {
    const result = await inner.txn(request, options);
    const isMove = request.compare?.some(({ target }) => target === 'mod');
    if (isMove) await grant.release();
    return result;
  };
  await expect(grant.detach({ ttl: '1h' })).rejects.toMatchObject({ code: 'grant-lost' });
});

it('a semaphore notices another number of permits although the answer to its write was lost', async () => {
  await using other = new Client(inner, { log: () => {} });
  await hf.session();
  let isFirst = true;
  engine.txn = async (request, options) => {
    const isTake = request.success?.some(
      (one) => one.type === 'put' && text(one.key).includes('permit/'),
    );
    if (!isTake || !isFirst) return await inner.txn(request, options);
    isFirst = false;
    // One of the two permits has a slot other than the one that the request takes.
    const permits = [
      await other.semaphore('s', 2).acquire(),
      await other.semaphore('s', 2).acquire(),
    ];
    await permits.find(({ slot }) => slot === 0)!.release();
    await inner.txn(request, options);
    throw new HoldfastError('unavailable', 'the answer was lost', { outcome: 'unknown' });
  };
  await expect(hf.semaphore('s', 1).acquire()).rejects.toThrow('used with 2 permits elsewhere');
  expect(await other.semaphore('s', 2).tryAcquire()).toBeDefined();
});
