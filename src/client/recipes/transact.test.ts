/** Transactions with concurrent writers. */
import { expect, it, vi } from 'vitest';
import { KvWrapper } from '../../../test/suites/kv/kv-wrapper.ts';
import { text, utf8 } from '../../base/bytes.ts';
import { ManualClock } from '../../base/clock.ts';
import type { Kv } from '../../kv/contract.ts';
import { openMemoryKv } from '../../kv/memory/kv.ts';
import { Client } from '../client.ts';
import type { Grant } from '../grant.ts';
import type { Transaction } from './transact.ts';

/** Runs `between` just before the second read. */
class InterleavingEngine extends KvWrapper {
  reads = 0;
  between = async (): Promise<void> => {};
  override range: Kv['range'] = async (...given) => {
    if (++this.reads === 2) await this.between();
    return await this.inner.range(...given);
  };
}

it('concurrent reads of a transaction are from one revision', async () => {
  const engine = new InterleavingEngine(await openMemoryKv());
  const hf = new Client(engine, {}, { ownsEngine: true });
  const write = (x: string, y: string): Promise<void> =>
    hf.transact((transaction) => {
      transaction.put('x', x);
      transaction.put('y', y);
    });
  await write('100', '0');
  engine.reads = 0;
  engine.between = () => write('0', '100');
  const seen: number[] = [];
  await hf.transact(async (transaction) => {
    const read = await Promise.all([transaction.get('x'), transaction.get('y')]);
    seen.push(read.reduce((sum, kv) => sum + Number(text(kv!.value)), 0));
  });
  expect(seen).toEqual([100, 100]);
  await hf.close();
});

it('a transaction runs again if its history is removed while it reads', async () => {
  const engine = new InterleavingEngine(await openMemoryKv());
  await using hf = new Client(engine, {}, { ownsEngine: true });
  engine.between = async () => {
    const { header } = await engine.txn({ success: [{ type: 'put', key: utf8('other') }] });
    await engine.compact(header.revision);
  };
  let runs = 0;
  await hf.transact(async (transaction) => {
    runs++;
    for (const key of ['x', 'y']) await transaction.get(key);
    transaction.put('x', '1');
  });
  expect(runs).toBe(2);
});

it('a transaction with a forgotten `await` changes nothing', async () => {
  await using hf = new Client(await openMemoryKv(), {}, { ownsEngine: true });
  const late: Promise<unknown>[] = [];
  const transfer = hf.transact((transaction) => {
    const add = async (id: string, reads: number): Promise<void> => {
      for (let i = 0; i < reads; i++) await transaction.get(id);
      transaction.put(id, '1');
    };
    late.push(...['a', 'b'].map((id, i) => add(id, i + 1)));
  });
  const ended = { code: 'closed', message: expect.stringContaining('await each of its calls') };
  await expect(transfer).rejects.toMatchObject(ended);
  for (const one of late) await expect(one).rejects.toMatchObject(ended);
  expect([await hf.cell('a').get(), await hf.cell('b').get()]).toEqual([undefined, undefined]);
});

it('a transaction refuses an earlier grant of a lock that the same client has resumed', async () => {
  await using hf = new Client(await openMemoryKv(), {}, { ownsEngine: true });
  const earlier = await hf.lock('a').acquire();
  const resumed = await hf.resume(await earlier.detach());
  const write = (grant: Grant): Promise<void> =>
    hf.transact((transaction) => {
      transaction.require(grant);
      transaction.put('row', '1');
    });
  await expect(write(earlier)).rejects.toMatchObject({ code: 'grant-lost', outcome: 'rejected' });
  expect(await hf.cell('row').get()).toBeUndefined();
  await write(resumed);
});

it.each([
  ['wait', { wait: 20 }, { code: 'deadline-exceeded', outcome: 'rejected' }],
  ['signal', { signal: AbortSignal.timeout(20) }, { outcome: 'rejected' }],
] as const)('`%s` also ends a transaction whose work does not settle', async (_, limit, error) => {
  await using hf = new Client(await openMemoryKv(), {}, { ownsEngine: true });
  const work = async (transaction: Transaction): Promise<void> => {
    transaction.put('a', '1');
    await new Promise(() => {});
  };
  await expect(hf.transact(work, limit)).rejects.toMatchObject(error);
  expect(await hf.cell('a').get()).toBeUndefined();
});

it('a key that is written with a lease is deleted with it', async () => {
  const hf = new Client(await openMemoryKv(), {}, { ownsEngine: true });
  const { id } = await hf.engine.grantLease({ ttlMs: 60_000 });
  await hf.transact((transaction) => transaction.put('x', '1', id));
  expect(await hf.cell('x').get()).toBeDefined();
  await hf.engine.revokeLease(id);
  expect(await hf.cell('x').get()).toBeUndefined();
  await hf.close();
});

it('reports a conflict, and no outage, if the time ends in the pause after one', async () => {
  await using engine = await openMemoryKv();
  const clock = new ManualClock();
  await using hf = new Client(engine, { clock });
  let runs = 0;
  const work = async (transaction: Transaction): Promise<void> => {
    runs++;
    await transaction.get('x');
    await engine.txn({ success: [{ type: 'put', key: utf8('x') }] });
    transaction.put('x', 'lost');
  };
  const wakeAt = vi.spyOn(clock, 'wakeAt');
  const ended = hf.transact(work, { wait: 1 }).catch((error) => error);
  const isPausing = (): boolean => wakeAt.mock.calls.some(([atMs]) => atMs > 1 && atMs <= 20);
  await expect.poll(isPausing).toBe(true);
  clock.advance(1);
  expect(await ended).toMatchObject({ code: 'conflict', outcome: 'rejected' });
  expect(runs).toBe(1);
});

it('a change of a counter that has not been sent when its time ends is rejected', async () => {
  const engine = new InterleavingEngine(await openMemoryKv());
  await using hf = new Client(engine, {}, { ownsEngine: true });
  engine.range = () => new Promise(() => {});
  const add = (wait: number) =>
    hf
      .counter('c')
      .add(1, { wait })
      .catch((error) => error.outcome);
  const [reading, queued] = [add(100), add(20)];
  expect([await reading, await queued]).toEqual(['rejected', 'rejected']);
});

it('after its lease was revoked, a transaction that only reads continues on a new session', async () => {
  const engine = await openMemoryKv();
  await using hf = new Client(engine, { log: () => {} }, { ownsEngine: true });
  const revokeAfterWrite = async (): Promise<void> => {
    await hf.transact((transaction) => transaction.put('x', '1'));
    await engine.revokeLease((await hf.session()).id);
  };
  await revokeAfterWrite();
  const read = await hf.transact((transaction) => transaction.get('x'));
  expect(text(read!.value)).toBe('1');
  await revokeAfterWrite();
  await expect(hf.transact((transaction) => transaction.put('y', '1'))).rejects.toMatchObject({
    code: 'session-lost',
    message: expect.stringContaining('its lease has ended'),
  });
});
