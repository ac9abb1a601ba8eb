/** Tests transactions with concurrent writers. */

import { expect, it, vi } from 'vitest';
import { beginEpoch, NEVER_ARRIVES, setUp } from '#support/clients.ts';
import { openMemoryBackend } from '../../backend/memory.ts';
import { LockClient } from '../client.ts';
import type { Transaction } from './transact.ts';

it('a transaction never sees an inconsistent state, even if its callback catches errors', async () => {
  const { locks, other, finish } = await setUp();
  const write = (x: string, y: string) =>
    other.transact((transaction) => [transaction.put('x', x), transaction.put('y', y)]);
  await write('100', '0');
  const seen: unknown[] = [];
  const work = async (transaction: Transaction): Promise<void> => {
    const x = await transaction.get('x');
    if (seen.length === 0) await write('0', '100');
    seen.push(
      await transaction.get('y').then(
        (y) => [x?.value, y?.value],
        ({ code }) => code,
      ),
    );
  };
  await finish(locks.transact(work));
  expect(seen).toEqual(['conflict', ['0', '100']]);
});

it('a transaction is retried if the backend is restored while it runs, even if the versions still match', async () => {
  const { locks, backend, tables, finish } = await setUp();
  await locks.cell('x').compareAndSet(0, 'lost');
  const work = async (transaction: Transaction): Promise<void> => {
    const read = (await transaction.get('x'))!;
    if (read.value === 'lost') {
      tables.saveRecord({ ...read, value: 'restored' });
      await beginEpoch(backend);
    }
    transaction.put('x', `${read.value}+`);
  };
  await finish(locks.transact(work));
  expect((await locks.cell('x').get())?.value).toBe('restored+');
});

it('a transaction fails if any required lock was lost, even before the client notices', async () => {
  const { locks, other, link } = await setUp();
  link.inject(({ method }) => (method === 'notices' ? NEVER_ARRIVES : undefined));
  const grant = await locks.acquire(['a', 'b']);
  const transfer = () =>
    locks.transact((transaction) => [transaction.require(grant), transaction.put('balance', '1')]);
  await transfer();
  await other.forceRelease('b', { reason: 'a test' });
  await expect(transfer()).rejects.toMatchObject({ code: 'lock-lost' });
  expect(grant.held).toBe(true);
});

it('a transaction has at most 100 reads and writes', async () => {
  const { locks } = await setUp();
  const put = (length: number) =>
    locks.transact((transaction) => Array.from({ length }, (_, i) => transaction.put(`k${i}`, '')));
  await put(100);
  await expect(put(101)).rejects.toMatchObject({ code: 'request-too-large', outcome: 'rejected' });
});

it('a transaction with a forgotten `await` changes nothing', async () => {
  await using locks = new LockClient(openMemoryBackend(), {}, { ownsBackend: true });
  const late: Promise<unknown>[] = [];
  const transfer = locks.transact((transaction) => {
    const add = async (id: string, reads: number): Promise<void> => {
      for (let i = 0; i < reads; i++) await transaction.get(id);
      transaction.put(id, '1');
    };
    late.push(...['a', 'b'].map((id, i) => add(id, i + 1)));
  });
  const ended = { code: 'closed', message: expect.stringContaining('Await each of its calls') };
  await expect(transfer).rejects.toMatchObject(ended);
  for (const one of late) await expect(one).rejects.toMatchObject(ended);
  expect([await locks.cell('a').get(), await locks.cell('b').get()]).toEqual([
    undefined,
    undefined,
  ]);
});

it.each([
  ['wait', { waitTimeout: 20 }, { code: 'deadline-exceeded', outcome: 'rejected' }],
  ['signal', { signal: AbortSignal.timeout(20) }, { outcome: 'rejected' }],
] as const)(
  '`%s` interrupts a transaction even if its callback never settles',
  async (_, limit, error) => {
    await using locks = new LockClient(openMemoryBackend(), {}, { ownsBackend: true });
    const work = async (transaction: Transaction): Promise<void> => {
      transaction.put('a', '1');
      await new Promise(() => {});
    };
    await expect(locks.transact(work, limit)).rejects.toMatchObject(error);
    expect(await locks.cell('a').get()).toBeUndefined();
  },
);

it('a transaction that times out while backing off from a conflict reports `conflict`, not an outage', async () => {
  const { locks, other, finish } = await setUp();
  const work = vi.fn(async (transaction: Transaction) => {
    await transaction.get('x');
    await other.cell('x').update(() => 'won');
    transaction.put('x', 'lost');
  });
  await expect(finish(locks.transact(work, { waitTimeout: 1 }))).rejects.toMatchObject({
    code: 'conflict',
    outcome: 'rejected',
  });
  expect(work).toHaveBeenCalledOnce();
});

it("a counter update that times out before it's sent has the outcome `rejected`", async () => {
  const { locks, link, finish } = await setUp();
  link.inject(() => NEVER_ARRIVES);
  const add = (waitTimeout: number) =>
    locks
      .counter('c')
      .add(1, { waitTimeout })
      .catch((error) => error.outcome);
  expect(await finish(Promise.all([add(100), add(20)]))).toEqual(['rejected', 'rejected']);
});

it("concurrent counter updates from one client don't conflict with each other", async () => {
  const { locks, link, finish } = await setUp();
  const reads = vi.spyOn(link, 'records');
  const addTenTimes = async (): Promise<void> => {
    for (let i = 0; i < 10; i++) await locks.counter('c').add(1);
  };
  await finish(Promise.all([addTenTimes(), addTenTimes(), addTenTimes()]));
  expect([reads.mock.calls.length, await locks.counter('c').get()]).toEqual([30, 30n]);
});
