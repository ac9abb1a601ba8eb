/** Locks while the store is full: they can be released, and late requests do not restore their claims. */
import { beforeEach, describe, expect, it, onTestFinished } from 'vitest';
import { fillAtNextWrite } from '../../../test/suites/kv/full-store.ts';
import { KvWrapper } from '../../../test/suites/kv/kv-wrapper.ts';
import { eventually } from '../../../test/support/waiting.ts';
import { binaryString } from '../../base/bytes.ts';
import type { Kv, TxnOptions } from '../../kv/contract.ts';
import { openMemoryKv } from '../../kv/memory/kv.ts';
import type { TxnRequest, TxnResult } from '../../kv/model/transaction.ts';
import { HoldfastError } from '../../model/errors.ts';
import { Client } from '../client.ts';

/** Records the transactions, and can refuse them. */
class RecordingEngine extends KvWrapper {
  readonly requests: TxnRequest[] = [];
  refuses = false;

  override async txn(request: TxnRequest, options?: TxnOptions): Promise<TxnResult> {
    this.requests.push(request);
    if (this.refuses) throw new HoldfastError('permission-denied', 'not now');
    return await this.inner.txn(request, options);
  }
}

let engine: Kv;
let recorded: RecordingEngine;
beforeEach(async () => {
  engine = await openMemoryKv();
  onTestFinished(() => engine.close());
  recorded = new RecordingEngine(engine);
});

function connect(holder: string, on: Kv = engine): Client {
  const client = new Client(on, { holder, ttl: '600ms' });
  onTestFinished(() => client.close());
  return client;
}

async function claims(name: string): Promise<string[]> {
  const { kvs } = await engine.range({ key: Uint8Array.of(0), end: Uint8Array.of(0) });
  return kvs.map(({ key }) => binaryString(key)).filter((key) => key.startsWith(`${name}/`));
}

it('a lock is released, and a late copy of its first request changes nothing', async () => {
  const hf = connect('a', recorded);
  const grant = await hf.lock('x').acquire();
  const [claim] = recorded.requests;
  await engine.operator!.arm('no-space');
  await grant.release();
  expect(await claims('x')).toEqual([]);
  await engine.operator!.disarm('no-space');
  let renewals = 0;
  grant.session.onRenewal(() => renewals++);
  await eventually(() => renewals > 1, 'renewals');
  await engine.txn(claim!);
  expect(await claims('x')).toEqual([]);
  expect(grant.session.alive).toBe(true);
});

it('a call that gives up leaves no claim behind', async () => {
  const held = await connect('b').lock('x').acquire();
  const waiting = connect('a').lock('x').acquire({ wait: 200 });
  await eventually(async () => (await claims('x')).length === 2, 'the claim');
  await engine.operator!.arm('no-space');
  await expect(waiting).rejects.toMatchObject({ code: 'not-acquired' });
  expect(await claims('x')).toEqual([binaryString(held.key)]);
});

it('a member leaves its group', async () => {
  const member = await connect('a').group('g').join();
  await engine.operator!.arm('no-space');
  await member.leave();
  expect(await connect('b').group('g').members()).toEqual([]);
});

it('new calls are refused while too many failed ends are pending', async () => {
  const hf = connect('a', recorded);
  await hf.session();
  await engine.operator!.arm('no-space');
  const fail = async (): Promise<void> => {
    await expect(hf.lock('x').acquire()).rejects.toMatchObject({ code: 'no-space' });
  };
  for (let i = 0; i < 1_000; i++) await fail();
  const sent = recorded.requests.length;
  for (let i = 0; i < 10; i++) await fail();
  expect(recorded.requests.length - sent).toBeLessThanOrEqual(12);
  await engine.operator!.disarm('no-space');
  const isFree = (): Promise<boolean> =>
    hf
      .lock('x')
      .acquire()
      .then(() => true)
      .catch(() => false);
  await eventually(isFree, 'the lock');
});

it('a failed release can be repeated', async () => {
  const grant = await connect('a', recorded).lock('x').acquire();
  recorded.refuses = true;
  await expect(grant.release()).rejects.toMatchObject({ code: 'permission-denied' });
  recorded.refuses = false;
  await grant.release();
  expect(await claims('x')).toEqual([]);
});

describe('the write that fills the store is applied, although its answer is an error', () => {
  const full = { code: 'no-space', outcome: 'unknown' };

  it.each([
    ['while the store is still full', true],
    ['when it has room again', false],
  ])('a permit is free %s', async (_, isStillFull) => {
    const hf = connect('a', recorded);
    const { signal } = await hf.session();
    const makeRoom = fillAtNextWrite(recorded, 'semaphore/permit/');
    await expect(hf.semaphore('s', 1).acquire()).rejects.toMatchObject(full);
    await expect(hf.unique('name').claim('me')).rejects.toMatchObject({ code: 'no-space' });
    if (!isStillFull) makeRoom();
    await connect('b').semaphore('s', 1).acquire({ wait: '2s' });
    expect(signal.aborted).toBe(false);
  });

  it('a lock that was being resumed is free when there is room again', async () => {
    const hf = connect('a', recorded);
    const { signal } = await hf.session();
    const text = await (await connect('b').lock('x').acquire()).detach({ ttl: '1h' });
    const makeRoom = fillAtNextWrite(recorded, 'x/');
    await expect(hf.resume(text)).rejects.toMatchObject(full);
    await expect(hf.unique('name').claim('me')).rejects.toMatchObject({ code: 'no-space' });
    makeRoom();
    await connect('b').lock('x').acquire({ wait: '2s' });
    expect(signal.aborted).toBe(false);
  });
});
