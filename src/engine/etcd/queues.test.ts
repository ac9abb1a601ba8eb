/** The keys of these tests are written by the real recipes, except those of other clients. */
import { afterEach, beforeEach, describe, expect, test } from 'vitest';
import { utf8 } from '../../base/bytes.ts';
import { type Client, connect } from '../../client/client.ts';
import { leaseHex } from '../../kv/model/lease.ts';
import { prefixRange } from '../../kv/model/range.ts';
import type { KeyValue } from '../../kv/model/transaction.ts';
import { type Claim, Claims, claimantName, type Line, parseClaimKey } from './find-lines.ts';

let one: Client;
let two: Client;
beforeEach(async () => {
  one = await connect('memory:', { holder: 'one' });
  two = await connect(one.engine, { holder: 'two' });
});
afterEach(async () => {
  await two.close();
  await one.close();
});

async function lines(): Promise<Line[]> {
  const { kvs } = await one.engine.range(prefixRange(utf8('')));
  const claims = new Claims();
  for (const kv of kvs) claims.put(kv);
  return claims.lines().sort((a, b) => (a.name < b.name ? -1 : 1));
}

function holderOf({ record }: Claim): string | undefined {
  return record.holder;
}

async function summaries(): Promise<string[]> {
  return (await lines()).map(({ kind, name, holders, waiters }) => {
    const [held, waits] = [holders, waiters].map((claims) => claims.map(holderOf).join('+'));
    return `${kind} ${name}: ${held} | ${waits}`;
  });
}

function waiting(work: Promise<unknown>): void {
  work.catch(() => {});
}

async function until(condition: () => Promise<boolean>): Promise<void> {
  while (!(await condition())) await new Promise(setImmediate);
}

async function waiters(count: number): Promise<void> {
  await until(async () => (await lines()).reduce((n, l) => n + l.waiters.length, 0) === count);
}

describe('claims of our own clients', () => {
  test('a lock with its holder and a waiter', async () => {
    await one.lock('orders/42').acquire();
    waiting(two.lock('orders/42').acquire());
    await waiters(1);
    expect(await summaries()).toEqual(['lock orders/42: one | two']);
  });

  test('a lock below another is a line of its own', async () => {
    await one.lock('a').acquire();
    await two.lock('a/b').acquire();
    expect(await summaries()).toEqual(['lock a: one | ', 'lock a/b: two | ']);
  });

  test('an election shows the client that leads and the value that it proclaims', async () => {
    await one.election('jobs').campaign({ value: 'http://one:80' });
    const [line] = await lines();
    expect(line).toMatchObject({ kind: 'election', name: 'jobs' });
    expect(line!.holders.map(({ value, record }) => [value, record.holder])).toEqual([
      ['http://one:80', 'one'],
    ]);
  });

  test('readers hold together, a writer waits for them', async () => {
    const catalog = (hf: Client) => hf.readWriteLock('catalog/1');
    await catalog(one).acquire('read');
    await catalog(two).acquire('read');
    waiting(catalog(one).acquire('write'));
    await waiters(1);
    expect(await summaries()).toEqual(['read-write lock catalog/1: one+two | one']);
  });

  test('a writer holds alone', async () => {
    await one.readWriteLock('catalog').acquire('write');
    waiting(two.readWriteLock('catalog').acquire('read'));
    await waiters(1);
    expect(await summaries()).toEqual(['read-write lock catalog: one | two']);
  });

  test('permits of a semaphore, and a waiter', async () => {
    await one.semaphore('pool', 2).acquire();
    await one.semaphore('pool', 2).acquire();
    waiting(two.semaphore('pool', 2).acquire());
    await waiters(1);
    expect(await summaries()).toEqual(['semaphore pool: one+one | two']);
  });

  test('a permit of a later era, which its token contains', async () => {
    await one.engine.raiseEra(3);
    await one.semaphore('pool', 2).acquire();
    expect((await lines())[0]!.holders[0]!.record.era).toBe(3);
  });

  test('members of a group, and a namespace before the name', async () => {
    const apart = await connect(one.engine, { holder: 'three', namespace: 'team/' });
    await one.group('workers').join({ value: 'x' });
    await apart.group('workers').join({ value: 'y' });
    await apart.semaphore('seats', 1).acquire();
    expect(await summaries()).toEqual([
      'semaphore team/seats: three | ',
      'group team/workers: three | ',
      'group workers: one | ',
    ]);
    await apart.close();
  });

  test('the keys of other recipes are no claims', async () => {
    await one.counter('n').add(1);
    await one.barrier('b').hold();
    await one.unique('username/ann').claim('one');
    await one.cell('orders/42').compareAndSet(0, 'x');
    expect(await summaries()).toEqual([]);
  });
});

describe('claims of other clients', () => {
  const kv = (key: string, value: string, lease: bigint, createRevision = 5): KeyValue => ({
    key: utf8(key),
    value: utf8(value),
    lease,
    createRevision,
    modRevision: createRevision,
    version: 1,
  });

  test('a lock of etcdctl has no value; its election has one', () => {
    const claims = new Claims();
    claims.put(kv('jobs/7a3f', '', 0x7a3fn));
    claims.put(kv('boss/7a3f', 'me', 0x7a3fn));
    const found = claims.lines().map(({ kind, name, holders: [first] }) => {
      return `${kind} ${name}: ${claimantName(first!)}`;
    });
    expect(found).toEqual(['lock jobs: lease 7a3f', 'election boss: me']);
  });

  test('a key that does not end with its own lease is no claim, unless it was detached', () => {
    const parse = (key: string, lease: bigint, value = '') => parseClaimKey(kv(key, value, lease));
    const moved = '{"since":5,"holdfast-held":6}';
    expect(parse('jobs/7a3f', 0x7a3en, moved)).toMatchObject({ name: 'jobs', kind: 'lock' });
    expect(parse('jobs/7a3f', 0n)).toBeUndefined();
    expect(parse('jobs/7a3f', 0x7a3en)).toBeUndefined();
    expect(parse(`jobs/${leaseHex(0x7a3fn)}-2`, 0x7a3fn)).toMatchObject({ name: 'jobs' });
    expect(parse('.holdfast/group/%E0%A4%A/1', 1n)).toMatchObject({
      name: '%E0%A4%A',
    });
  });

  test('a line disappears with its last claim', () => {
    const claims = new Claims();
    claims.put(kv('jobs/7a3f', '', 0x7a3fn));
    claims.remove('jobs/7a3f');
    expect(claims.lines()).toEqual([]);
  });
});
