/** Tests raising the epoch number and detecting a restored cluster on real etcd. */

import { cp, rename, rm } from 'node:fs/promises';
import { join } from 'node:path';
import { describe, expect, it, onTestFinished, vi } from 'vitest';
import { installed } from '#support/servers/daemon.ts';
import { type Etcd, startEtcd } from '#support/servers/etcd.ts';
import { startProxy } from '#support/servers/proxy.ts';
import { turn } from '#support/waiting.ts';
import { utf8 } from '../../../../holdfast/src/base/bytes.ts';
import {
  connect,
  type LockClient,
  type LockClientOptions,
} from '../../../../holdfast/src/client/client.ts';
import type { Token } from '../../../../holdfast/src/model/token.ts';
import { openKv, readKeys } from '../../../test/kv/helpers.ts';
import { etcdBackend } from '../../backend/backend.ts';
import type { Kv } from '../../kv/contract.ts';
import { leaseHex } from '../../kv/lease.ts';
import { tokenAt } from '../../kv/token.ts';
import { EpochRequests } from './requests.ts';

async function server(): Promise<Etcd> {
  const started = await startEtcd();
  onTestFinished(() => started.stop());
  return started;
}

async function kvAt(port: number): Promise<Kv> {
  const kv = await openKv(`etcd://127.0.0.1:${port}`);
  onTestFinished(() => kv.close());
  return kv;
}

async function clientAt(port: number, options?: LockClientOptions): Promise<LockClient> {
  const client = await connect(`etcd://127.0.0.1:${port}`, options);
  onTestFinished(() => client.close());
  return client;
}

let keys = 0;

/** Creates a key with a lease, as a lock does. */
async function grant(kv: Kv, lease: bigint): Promise<Token> {
  const key = utf8(`lock-request-${++keys}`);
  const { header } = await kv.txn({
    compare: [{ key, target: 'create', result: '=', value: 0 }],
    success: [{ type: 'put', key, lease }],
  });
  return tokenAt(header, header.revision);
}

describe.skipIf(!installed('etcd'))('with a real etcd', () => {
  it('tokens keep increasing while many clients raise the epoch number and others acquire locks', async () => {
    const { port } = await server();
    const stores = await Promise.all([1, 2, 3, 4].map(() => kvAt(port)));
    const { id } = await stores[0]!.grantLease({ ttlMs: 60_000 });
    const raising = [3, 1, 5, 2].map((epochNumber, i) => stores[i]!.raiseEpoch(epochNumber));
    const granting = stores.map(async (kv) => {
      const tokens: Token[] = [];
      for (let i = 0; i < 25; i++) tokens.push(await grant(kv, id));
      return tokens;
    });
    const headers = await Promise.all(raising);
    expect(headers.map(({ epochNumber }, i) => epochNumber >= [3, 1, 5, 2][i]!)).toEqual([
      true,
      true,
      true,
      true,
    ]);
    for (const tokens of await Promise.all(granting)) {
      expect(tokens).toEqual([...tokens].sort((a, b) => (a < b ? -1 : 1)));
    }
    const last = await grant(stores[3]!, id);
    for (const kv of stores) expect(await grant(kv, id)).toBeGreaterThan(last);
    expect(last).toBeGreaterThan(Math.max(...headers.map((one) => tokenAt(one, one.revision))));
  });

  it('a client that only renews its lease notices that the epoch number was raised', async () => {
    const { port } = await server();
    const [idle, other] = [await kvAt(port), await kvAt(port)];
    const { id } = await idle.grantLease({ ttlMs: 60_000 });
    await other.raiseEpoch(1);
    expect((await idle.keepAlive(id)).header.epochNumber).toBe(1);
  });

  it('a client that only reads notices that the epoch number was raised', async () => {
    const { port } = await server();
    const [b, ...idle] = await Promise.all([1, 2, 3, 4].map(() => clientAt(port)));
    const kv = await kvAt(port);
    const { id } = await kv.grantLease({ ttlMs: 60_000 });
    await kv.raiseEpoch(1);
    const claim = await b!.unique('invoice').claim('b');
    // Simulate a lock from another etcd client, which doesn't store an epoch number.
    await kv.txn({ success: [{ type: 'put', key: utf8(`l/${leaseHex(id)}`), lease: id }] });
    const newest = await b!.acquire('orders');
    expect((await idle[0]!.backend.status()).lastToken).toBeGreaterThanOrEqual(newest.token);
    expect((await idle[1]!.unique('invoice').owner())?.token).toBe(claim.token);
    expect((await idle[2]!.inspect('l')).holder!.token).toBeGreaterThan(claim.token);
    newest.ensureHeld();
  });

  it('a lock request is retried if another client has raised the epoch number', async () => {
    const { port } = await server();
    const [one, other] = [await kvAt(port), await kvAt(port)];
    const { id } = await one.grantLease({ ttlMs: 60_000 });
    const key = utf8('taken');
    const lockRequest = {
      compare: [{ key, target: 'create', result: '=', value: 0 }],
      success: [{ type: 'put', key, lease: id }],
      failure: [{ type: 'range', key }],
    } as const;
    await one.raiseEpoch(2);
    const first = await other.txn(lockRequest);
    expect([first.succeeded, first.header.epochNumber]).toEqual([true, 2]);
    const second = await one.txn(lockRequest);
    expect([second.succeeded, second.results[0]?.type]).toEqual([false, 'range']);
  });

  it('a client rejects a cluster that lost its data until the epoch number is raised', async () => {
    const etcd = await server();
    const kv = await kvAt(etcd.port);
    const { id } = await kv.grantLease({ ttlMs: 60_000 });
    for (let i = 0; i < 5; i++) await grant(kv, id);
    const before = await grant(kv, id);
    await etcd.kill();
    await rm(join(etcd.directory, 'data'), { recursive: true });
    const reset = await etcd.restart();
    onTestFinished(() => reset.stop());
    const regressed = { code: 'epoch-regressed' };
    await expect(readKeys(kv, 'x')).rejects.toMatchObject(regressed);
    // Calls keep failing even after the cluster's revision has caught up.
    const fresh = await kvAt(reset.port);
    for (let i = 0; i < 10; i++) await fresh.txn({ success: [{ type: 'put', key: utf8('x') }] });
    await expect(grant(kv, id)).rejects.toMatchObject(regressed);
    await expect(kv.keepAlive(id)).rejects.toMatchObject(regressed);
    await kv.raiseEpoch(1);
    const lease = await kv.grantLease({ ttlMs: 60_000 });
    expect(await grant(kv, lease.id)).toBeGreaterThan(before);
    // A client that connected after the reset picks up the new epoch with its next grant.
    expect(await grant(fresh, lease.id)).toBeGreaterThan(before);
  });

  it("restoring etcd from a backup makes every client's watch fail", async () => {
    const etcd = await server();
    const [data, backup] = ['data', 'backup'].map((name) => join(etcd.directory, name));
    await (await kvAt(etcd.port)).raiseEpoch(1);
    await etcd.kill();
    await cp(data!, backup!, { recursive: true });
    const original = await etcd.restart();
    onTestFinished(() => original.stop());

    const [kv, other, watching] = await Promise.all([1, 2, 3].map(() => kvAt(etcd.port)));
    const { id } = await kv!.grantLease({ ttlMs: 60_000 });
    const { signal } = new AbortController();
    const events = [kv!, other!, watching!].map((one) =>
      one.watch({ key: utf8('watched') }, signal)[Symbol.asyncIterator](),
    );
    await Promise.all(events.map((iterator) => iterator.next()));
    for (let i = 0; i < 5; i++) {
      await kv!.txn({ success: [{ type: 'put', key: utf8('watched') }] });
      await Promise.all(events.map((iterator) => iterator.next()));
    }
    const before = await grant(kv!, id);
    await readKeys(other!, 'x');

    await original.kill();
    await rm(data!, { recursive: true });
    await rename(backup!, data!);
    const restored = await original.restart();
    onTestFinished(() => restored.stop());
    expect((await kv!.raiseEpoch(1)).epochNumber).toBe(2);
    const lease = await kv!.grantLease({ ttlMs: 60_000 });
    expect(await grant(kv!, lease.id)).toBeGreaterThan(before);
    for (const iterator of events) {
      await expect(iterator.next()).rejects.toMatchObject({ code: 'compacted' });
    }
    // The other clients also accept the new epoch without having to raise it themselves.
    expect(await grant(other!, lease.id)).toBeGreaterThan(before);
  });

  it("a resuming watch doesn't report a restore if a concurrent call has just adopted the new epoch", async () => {
    const { port } = await server();
    using readLatestHeader = vi.spyOn(EpochRequests.prototype, 'readLatestHeader');
    const kv = await kvAt(port);
    const requests = readLatestHeader.mock.contexts[0] as EpochRequests;
    await (await kvAt(port)).raiseEpoch(1);
    // The second call is the one that `Watches` makes when it resumes after seeing revision 1,000.
    await Promise.all([requests.readLatestHeader(), requests.readLatestHeader(1_000)]);
    expect((await kv.txn({})).header.epochNumber).toBe(1);
  });

  it('a transaction is retried if a new epoch starts after it has read', async () => {
    const { port } = await server();
    const [locks, operator] = [await clientAt(port), await kvAt(port)];
    let runs = 0;
    await locks.transact(async (transaction) => {
      await transaction.get('k');
      if (++runs === 1) await operator.raiseEpoch(1);
      transaction.put('k', `run ${runs}`);
    });
    expect((await locks.cell('k').get())?.value).toEqual('run 2');
  });

  it('an idle client notices a second restore of the same backup', async () => {
    let etcd = await server();
    const [data, backup] = ['data', 'backup'].map((name) => join(etcd.directory, name));
    await etcd.kill();
    await cp(data!, backup!, { recursive: true });
    const restore = async (epochNumber: number): Promise<void> => {
      await etcd.kill();
      await rm(data!, { recursive: true });
      await cp(backup!, data!, { recursive: true });
      const restored = await etcd.restart();
      onTestFinished(() => restored.stop());
      etcd = restored;
      await (await kvAt(etcd.port)).raiseEpoch(epochNumber);
    };
    await restore(1);
    const idle = await kvAt(etcd.port);
    await restore(2);
    const other = await kvAt(etcd.port);
    const { id } = await other.grantLease({ ttlMs: 60_000 });
    const before = await grant(other, id);
    const isConnected = () => idle.leaseInfo(id).then(Boolean, () => false);
    await expect.poll(isConnected, { timeout: 20_000 }).toBe(true);
    expect(await grant(idle, id)).toBeGreaterThan(before);
  });

  it("a client can't renew an owned lock from an old epoch, even before it notices the new one", async () => {
    const etcd = await server();
    const [first, second] = [await clientAt(etcd.port), await clientAt(etcd.port)];
    await second.acquire('other');
    const terms = { owner: 'ann', ttl: '10m' };
    await first.ownedLocks.acquire('a', terms);
    await (await kvAt(etcd.port)).raiseEpoch(1);
    await expect(second.ownedLocks.renew('a', terms)).rejects.toMatchObject({ code: 'lock-lost' });
    expect((await second.inspect('a')).holder).toMatchObject({ generation: 1 });
  });

  it('acquire succeeds in the new epoch after the cluster is restored', async () => {
    const [one, restored] = [await server(), await server()];
    const proxy = await startProxy(one.port);
    onTestFinished(() => proxy.close());
    const kv = await kvAt(proxy.port);
    await using client = await connect(etcdBackend(kv), { log: () => {} });
    await (await kvAt(restored.port)).raiseEpoch(1);
    proxy.target = restored.port;
    proxy.cut();
    await expect.poll(() => kv.leaseInfo(1n).catch(({ code }) => code)).toBe('lease-not-found');
    expect((await client.acquire('a', { waitTimeout: '20s' })).session.epoch).toBe('1');
  });

  it("raising the epoch number ends a leader's term, and later leaders get higher tokens", async () => {
    const { port } = await server();
    const [a, b] = await Promise.all(
      ['a', 'b'].map((holder) => clientAt(port, { holder, ttl: '3s' })),
    );
    const first = await a!.election('e').campaign();
    const waiting = b!.election('e').campaign();
    while ((await a!.inspect('e')).waiters.length < 1) await turn();
    await (await kvAt(port)).raiseEpoch(1);
    const second = await waiting;
    expect(second.token).toBeGreaterThan(first.token);
    // The former leader sees the new token too, even though it hasn't written in the new epoch.
    expect((await a!.election('e').leader())?.token).toBe(second.token);
    await second.resign();
    expect((await a!.election('e').campaign()).token).toBeGreaterThan(second.token);
  });

  it('a client rejects a different cluster at the same address, and recovers when the original is back', async () => {
    const [one, other] = [await server(), await server()];
    const proxy = await startProxy(one.port);
    onTestFinished(() => proxy.close());
    const kv = await kvAt(proxy.port);
    const direct = await kvAt(other.port);
    for (let i = 0; i < 20; i++) await direct.txn({ success: [{ type: 'put', key: utf8('x') }] });
    await kv.txn({ success: [{ type: 'put', key: utf8('x') }] });
    proxy.target = other.port;
    proxy.cut();
    const failure = await findError(() => readKeys(kv, 'x'));
    expect(failure).toMatchObject({ code: 'epoch-regressed' });
    expect(String(failure)).toContain('A different cluster');
    proxy.target = one.port;
    proxy.cut();
    await retryOn(() => readKeys(kv, 'x'), ['unavailable', 'epoch-regressed']);
  });
});

/** Retries a call until it succeeds, as long as it fails with one of the given error codes. */
async function retryOn<T>(call: () => Promise<T>, errors: readonly string[]): Promise<T> {
  for (;;) {
    try {
      return await call();
    } catch (error) {
      if (!errors.includes((error as { code: string }).code)) throw error;
      await turn();
    }
  }
}

/** Repeats a call until it throws something other than `unavailable`, and returns that error. */
async function findError(call: () => Promise<unknown>): Promise<unknown> {
  for (let i = 0; i < 20; i++) {
    const error = await call().then(
      () => undefined,
      (reason: unknown) => reason,
    );
    if (error && (error as { code?: string }).code !== 'unavailable') return error;
  }
  return undefined;
}
