/** Tests that after a pause, the server processes pending renewals before it expires leases. */
import { setImmediate as nextTurn } from 'node:timers/promises';
import { afterEach, beforeEach, describe, expect, it, vi } from 'vitest';
import { turn } from '../../../../../test/support/waiting.ts';
import { utf8 } from '../../../../holdfast/src/base/bytes.ts';
import { ManualClock } from '../../../../holdfast/src/base/clock.ts';
import { deferred } from '../../../../holdfast/src/base/deferred.ts';
import { systemRandom } from '../../../../holdfast/src/base/node/system.ts';
import type { Table } from '../../../../holdfast/src/storage/table.ts';
import type { Kv } from '../contract.ts';
import { embeddedOptions } from '../embedded-options.ts';
import { openMemoryKv } from '../memory/kv.ts';
import { MemoryStore } from '../memory/store.ts';
import type { LeaseId } from '../model/transaction.ts';
import { decodeLease, encodeLease, FRESH_STATE, leaseKey } from './layout.ts';
import { LeaseManager } from './lease-manager.ts';
import { LocalKv } from './local-kv.ts';
import { Committer } from './write/committer.ts';

const TTL_MS = 2_000;

let clock: ManualClock;
let kv: Kv;

beforeEach(async () => {
  clock = new ManualClock();
  kv = await openMemoryKv({ clock });
});

afterEach(() => kv.close());

async function grant(): Promise<LeaseId> {
  return (await kv.grantLease({ ttlMs: TTL_MS })).id;
}

/** Waits until the running commits have ended. */
async function settled(): Promise<void> {
  await kv.txn({ success: [{ type: 'put', key: Uint8Array.of(1) }] });
}

async function living(): Promise<LeaseId[]> {
  await settled();
  return [...(await kv.operator!.leases())];
}

describe('after a pause of the server', () => {
  it('renewals that waited count, and leases without one end soon', async () => {
    const renewed = await grant();
    await grant();
    clock.skip(10 * TTL_MS);
    clock.advance(0);
    expect((await living()).length).toBe(2);
    await kv.keepAlive(renewed);
    clock.advance(1_000);
    expect(await living()).toEqual([renewed]);
    clock.advance(TTL_MS);
    expect(await living()).toEqual([]);
  });

  it('a renewal counts also if it is read before anything else', async () => {
    const renewed = await grant();
    clock.skip(10 * TTL_MS);
    await kv.keepAlive(renewed);
    clock.advance(TTL_MS - 1);
    expect(await living()).toEqual([renewed]);
  });

  it('leases get as much more time as the pause was long', async () => {
    const id = await grant();
    clock.advance(TTL_MS - 1);
    await settled();
    clock.skip(500);
    clock.advance(0);
    clock.advance(498);
    expect(await living()).toEqual([id]);
    clock.advance(1);
    expect(await living()).toEqual([]);
  });

  it('leases end although another pause follows at once', async () => {
    await grant();
    clock.skip(10 * TTL_MS);
    clock.advance(0);
    clock.skip(10 * TTL_MS);
    clock.advance(0);
    expect(await living()).toEqual([]);
  });
});

it('many leases that end together do not look like a pause', async () => {
  for (let i = 0; i < 2_500; i++) await grant();
  clock.advance(TTL_MS);
  for (let left = 2_500; left > 0; ) {
    // Ending them takes some time.
    clock.skip(150);
    await settled();
    await settled();
    clock.advance(0);
    const now = (await kv.operator!.leases()).length;
    expect(now).toBeLessThan(left);
    left = now;
  }
});

it('a lease with many keys ends completely although the caller of its revocation gives up', async () => {
  const id = await grant();
  // More keys than a single revision can delete.
  const keys = Array.from({ length: 10_100 }, (_, i) => utf8(`k/${i}`));
  for (let i = 0; i < keys.length; i += 100) {
    const puts = keys.slice(i, i + 100).map((key) => ({ type: 'put', key, lease: id }) as const);
    await kv.txn({ success: puts });
  }
  const caller = new AbortController();
  const call = { signal: caller.signal, authorize: () => caller.abort() };
  await expect(kv.revokeLease(id, call)).rejects.toMatchObject({ outcome: 'unknown' });
  expect(await living()).toEqual([]);
  expect((await kv.range({ key: utf8('k/'), end: utf8('k0') })).count).toBe(0);
});

/** A leaseManager on a store whose committed records can be read. */
function openLeaseManager(): {
  leaseManager: LeaseManager;
  committer: Committer;
  stored: (id: LeaseId) => number;
} {
  const store = new MemoryStore();
  const committer = new Committer({
    store,
    state: FRESH_STATE,
    leases: { has: () => true },
    clock,
    yieldToEventLoop: turn,
    publish: () => {},
    onFailure: () => {},
  });
  const leaseManager = new LeaseManager(
    { clock, random: systemRandom, ttlMsMin: 1_000 },
    () => committer,
  );
  const stored = (id: LeaseId): number =>
    decodeLease(store.committed.get(leaseKey(id))!).remainingMs;
  return { leaseManager, committer, stored };
}

it('a renewal that is acknowledged is what a restart would give, whatever falls due meanwhile', async () => {
  const { leaseManager, committer, stored } = openLeaseManager();
  const lease = await leaseManager.grant({ ttlMs: 60_000 }, () => {});
  clock.advance(30_000);
  await committer.settled();
  expect(stored(lease.id)).toBe(30_000);
  clock.advance(14_990);
  const renewal = leaseManager.keepAlive(lease.id);
  await Promise.resolve();
  // Half of the time passes again while the renewal is being stored.
  clock.advance(20);
  await renewal;
  await committer.settled();
  expect(stored(lease.id)).toBe(60_000);
});

it('an id that is granted again right after its lease was revoked, twice, keeps the new lease', async () => {
  const id = 77n;
  await kv.grantLease({ id, ttlMs: TTL_MS });
  const first = kv.revokeLease(id);
  const second = kv.revokeLease(id);
  await expect(second).rejects.toMatchObject({ code: 'lease-not-found' });
  await first;
  await kv.grantLease({ id, ttlMs: TTL_MS });
  expect(await living()).toEqual([id]);
  await settled();
  await kv.keepAlive(id);
  clock.advance(TTL_MS - 1);
  expect(await living()).toEqual([id]);
});

it("a lease that started expiring before a restart can't be renewed, and is removed with all its keys", async () => {
  const store = new MemoryStore();
  const open = (): Promise<LocalKv> =>
    LocalKv.open({ ...embeddedOptions({ clock }, 1_000), store, term: 1n });
  const first = await open();
  const { id } = await first.grantLease({ ttlMs: TTL_MS });
  await first.txn({ success: [{ type: 'put', key: Uint8Array.of(2), lease: id }] });
  // The state after a crash in the middle of ending a large lease.
  const record = encodeLease({ ttlMs: TTL_MS, remainingMs: 0 });
  await store.commit((table) => table.put(leaseKey(id), record));
  const second = await open();
  await expect(second.keepAlive(id)).rejects.toMatchObject({ code: 'lease-not-found' });
  expect((await second.range({ key: Uint8Array.of(2) })).count).toBe(0);
  await second.close();
});

it('leases that are stored late after a restart do not end early after the next', async () => {
  /** The first commit takes as long as the test wants. */
  class SlowStore extends MemoryStore {
    gate: Promise<void> | undefined;

    override async commit<T>(work: (table: Table) => T): Promise<T> {
      await this.gate;
      return super.commit(work);
    }
  }
  const store = new SlowStore();
  const open = (): Promise<LocalKv> =>
    LocalKv.open({ ...embeddedOptions({ clock }, 1_000), store, term: 1n });
  const ttlMs = 60_000;
  const first = await open();
  // More leases than one commit stores.
  const ids = Array.from({ length: 1_500 }, (_, i) => BigInt(i + 1));
  await Promise.all(ids.map((id) => first.grantLease({ id, ttlMs })));
  const gate = deferred<void>();
  store.gate = gate.promise;
  const opening = open();
  clock.advance(ttlMs / 2);
  gate.resolve();
  await opening;
  const third = await open();
  const left = await Promise.all(ids.map((id) => third.leaseInfo(id)));
  expect(Math.min(...left.map(({ remainingTtlMs }) => remainingTtlMs))).toBe(ttlMs / 2);
});

it('a lease with many keys does not delay the end of other leases', async () => {
  const store = new MemoryStore();
  const commit = store.commit.bind(store);
  vi.spyOn(store, 'commit').mockImplementation((work) => {
    clock.advance(10);
    return commit(work);
  });
  const options = embeddedOptions({ clock, operationsMax: 10_000 }, 1_000);
  const local = await LocalKv.open({ ...options, store, term: 1n });
  const { id: lease } = await local.grantLease({ ttlMs: TTL_MS });
  for (let part = 0; part < 5; part++) {
    const keys = Array.from({ length: 10_000 }, (_, i) => utf8(`many/${part}/${i}`));
    await local.txn({ success: keys.map((key) => ({ type: 'put', key, lease })) });
  }
  const { id: other } = await local.grantLease({ ttlMs: TTL_MS });
  const key = utf8('other');
  const { header } = await local.txn({ success: [{ type: 'put', key, lease: other }] });
  clock.advance(TTL_MS - 15);
  while ((await local.leases()).length > 0) {
    await nextTurn();
    clock.advance(1);
  }
  let revision = header.revision;
  while ((await local.range({ key, revision })).count > 0) revision++;
  const many = { key: utf8('many/'), end: utf8('many0') };
  expect((await local.range({ ...many, revision, countOnly: true })).count).toBeGreaterThan(0);
  await local.close();
});

it('a lease does not expire while its renewal waits for a commit', async () => {
  const store = new MemoryStore();
  const local = await LocalKv.open({ ...embeddedOptions({ clock }, 1_000), store, term: 1n });
  const { id } = await local.grantLease({ ttlMs: 60_000 });
  // The store records that less than half of the time is left, so the renewal must be stored, too.
  const pass = async (seconds: number): Promise<void> => {
    for (let i = 0; i < seconds; i++) {
      await nextTurn();
      clock.advance(1_000);
    }
  };
  await pass(55);
  const disk = deferred<void>();
  const commit = store.commit.bind(store);
  vi.spyOn(store, 'commit').mockImplementation((work) => disk.promise.then(() => commit(work)));
  const renewal = local.keepAlive(id);
  await pass(10);
  disk.resolve();
  await expect(renewal).resolves.toMatchObject({ id });
  await local.close();
});
