/**
 * Tests the two things that keep transaction locks and leases mutually exclusive: checking the lock
 * request and pinning the backend.
 */

import { execFileSync } from 'node:child_process';
import { setTimeout as pause } from 'node:timers/promises';
import type pg from 'pg';
import { describe, expect, it, onTestFinished } from 'vitest';
import { temporaryDirectory } from '#support/directory.ts';
import { openPool } from '#support/orms/database.ts';
import { hasPostgres, startClient, usePostgres } from '#support/postgres-backend.ts';
import { locate } from '../../../../../scripts/packages.mjs';
import { copy } from '../../backend/copy.ts';
import { grantsSql } from '../../backend/postgres/schema.ts';
import type { LockClientOptions } from '../../client/client.ts';
import { createHoldfast, type PostgresHoldfastOptions } from './index.ts';

const STALE = { code: 'stale-token', outcome: 'rejected' };
const BACKEND_MISMATCH = { code: 'backend-mismatch' };
const nothing = () => {};

describe.skipIf(!hasPostgres)('transaction locks', () => {
  const { servers, sql } = usePostgres();
  let count = 0;

  async function createDatabase(): Promise<string> {
    await sql(`create database d${++count}`);
    return servers.direct.url.replace(/postgres$/, `d${count}`);
  }

  async function open(url: string, options: PostgresHoldfastOptions = {}) {
    const pool = openPool(url);
    const holdfast = await createHoldfast(pool, options);
    onTestFinished(() => holdfast.close().then(() => pool.end()));
    return { pool, holdfast };
  }

  async function openWithBackend(
    url: string,
    client?: LockClientOptions,
    options?: PostgresHoldfastOptions,
  ) {
    const locks = await startClient(url, client);
    return { locks, ...(await open(url, { locks, ...options })) };
  }

  it("fence off the previous lease holder, even though they don't advance the high-water mark", async () => {
    const { locks, holdfast, pool } = await openWithBackend(await createDatabase());
    const stale = await locks.withLock('a', String, { guards: [holdfast] });
    await holdfast.withLock('a', nothing);
    await expect(holdfast.withFence(stale, nothing, { lock: 'a' })).rejects.toMatchObject(STALE);
    const plainSql = `begin; select holdfast_guard.fence('a', ${JSON.parse(stale).token}); commit`;
    await expect(pool.query(plainSql)).rejects.toMatchObject({ code: 'HF001' });
  });

  it('reject a released grant with default options, before any withLock has run', async () => {
    const { holdfast, pool } = await open(await createDatabase());
    const released = await holdfast.locks.withLock('a', async (grant) => {
      await holdfast.withFence(grant, nothing);
      return String(grant);
    });
    await expect(holdfast.withFence(released, nothing, { lock: 'a' })).rejects.toMatchObject(STALE);
    const tx = await pool.connect();
    onTestFinished(() => tx.release(true));
    await tx.query('begin');
    await expect(holdfast.fence(released, { tx, lock: 'a' })).rejects.toMatchObject(STALE);
  });

  it("don't get in the way of a backend that was moved out of the database", async () => {
    const url = await createDatabase();
    const [unused, moved] = [await startClient(url), await startClient(temporaryDirectory())];
    await unused.withLock('a', nothing);
    await copy(unused.backend, moved.backend);
    const { holdfast } = await open(url);
    await moved.withLock('a', (grant) => holdfast.withFence(grant, nothing));
  });

  it('reject an older grant after a newer holder rolled back', async () => {
    const { locks, holdfast } = await openWithBackend(await createDatabase());
    const older = await locks.withLock('a', String);
    await locks.withLock('a', async (grant) => {
      await expect(
        holdfast.withFence(grant, () => Promise.reject(new Error('not found'))),
      ).rejects.toThrow();
      await expect(holdfast.withFence(older, nothing, { lock: 'a' })).rejects.toMatchObject(STALE);
    });
  });

  it.each(['repeatable read', 'serializable'])(
    "reject a released lock that's still visible in the snapshot of %s",
    async (level) => {
      const { locks, holdfast, pool } = await openWithBackend(await createDatabase());
      const grant = await locks.acquire('a');
      const text = String(grant);
      const tx = await pool.connect();
      onTestFinished(() => tx.release(true));
      await tx.query(`begin isolation level ${level}; select 1`);
      await grant.release();
      await holdfast.withLock('a', nothing);
      await expect(holdfast.fence(text, { tx, lock: 'a' })).rejects.toMatchObject(STALE);
    },
  );

  it('let a lease be released while its `withFence` transaction is open at `repeatable read`', async () => {
    const { locks, holdfast } = await openWithBackend(
      await createDatabase(),
      {},
      { isolation: 'repeatable read' },
    );
    const grant = await locks.acquire('a');
    await holdfast.withFence(
      String(grant),
      () => grant.release().then(() => locks.withLock('a', nothing, { waitTimeout: '1s' })),
      { lock: 'a' },
    );
  });

  it('make `fence` fail with `conflict` if its snapshot predates the first `withLock` call', async () => {
    const url = await createDatabase();
    const [locks, { holdfast, pool }] = [await startClient(url), await open(url)];
    const stale = await locks.withLock('a', String, { guards: [holdfast] });
    const tx = await pool.connect();
    onTestFinished(() => tx.release(true));
    await tx.query('begin isolation level repeatable read; select 1');
    await holdfast.withLock('a', nothing);
    await expect(holdfast.fence(stale, { tx, lock: 'a' })).rejects.toMatchObject({
      code: 'conflict',
    });
  });

  it('wait for the transactions of readers and permit holders', async () => {
    const { locks, holdfast } = await openWithBackend(await createDatabase());
    for (const acquire of [
      () => locks.readWriteLock('a').acquire('read'),
      () => locks.semaphore('a', 2).acquire(),
    ]) {
      const grant = await acquire();
      const { holdfast: typed } = await open(servers.direct.url.replace(/postgres$/, `d${count}`), {
        kind: grant.kind as 'semaphore',
      });
      let isRunning = false;
      const work = async (): Promise<void> => {
        // While this transaction is open, `withLock` can't take a transaction lock. It can take a
        // lease, which uses a different high-water mark.
        await grant.release();
        const { lastToken } = await locks.backend.status();
        await holdfast.withLock('a', nothing);
        isRunning = (await locks.backend.status()).lastToken > lastToken;
      };
      await typed.withFence(String(grant), work, { lock: 'a' });
      expect(isRunning).toBe(true);
    }
  });

  it("are still used after a reader has created the lock's high-water mark", async () => {
    const { locks, holdfast, pool } = await openWithBackend(await createDatabase());
    await locks.withLock('a', ({ token }) =>
      pool.query(`begin; select holdfast_guard.fence('a', ${token}, 'read'); commit`),
    );
    const { lastToken } = await locks.backend.status();
    await holdfast.withLock('a', nothing);
    // Falling back to a lease would have issued a new token.
    expect(await locks.backend.status()).toMatchObject({ lastToken });
  });

  it('fence off the holder of a `stock.share`, just like a lease holder', async () => {
    const { locks, holdfast } = await openWithBackend(await createDatabase());
    await locks.stock('seats').add(5);
    const share = await locks.stock('seats').share(2);
    await holdfast.withFence(String(share), nothing, { lock: share.lock });
    await holdfast.withLock(share.lock, nothing);
    await expect(holdfast.withFence(share, nothing)).rejects.toMatchObject(STALE);
  });

  it("can't be mixed with another backend's locks, no matter which came first", async () => {
    for (const isFirst of [true, false]) {
      const url = await createDatabase();
      const [local, foreign] = [
        await open(url),
        await open(url, { locks: await startClient(temporaryDirectory()) }),
      ];
      const [first, second] = isFirst ? [local, foreign] : [foreign, local];
      await first.holdfast.withLock('a', nothing);
      await expect(second.holdfast.withLock('b', nothing)).rejects.toMatchObject(BACKEND_MISMATCH);
    }
  });

  it('fail with `backend-mismatch` after another backend has taken over their namespace', async () => {
    const url = await createDatabase();
    const { holdfast, pool } = await openWithBackend(url);
    await holdfast.withLock('a', nothing);
    await pool.query('delete from holdfast_guard.namespace_backend');
    await (await open(url, { locks: await startClient(temporaryDirectory()) })).holdfast.withLock(
      'a',
      nothing,
    );
    await expect(holdfast.withLock('a', nothing)).rejects.toMatchObject(BACKEND_MISMATCH);
  });

  it("include the namespace in the lock's name", async () => {
    const url = await createDatabase();
    const [{ holdfast }, plain] = [
      await openWithBackend(url, { namespace: 'shop/' }),
      await startClient(url),
    ];
    await holdfast.withLock('a', async () => {
      expect((await plain.tryWithLock('a', nothing)).ran).toBe(true);
      expect((await plain.tryWithLock('shop/a', nothing)).ran).toBe(false);
    });
  });

  it('let a second application have its own backend in its own namespace', async () => {
    const url = await createDatabase();
    const first = await openWithBackend(url);
    const second = await openWithBackend(url, {
      namespace: 'crm/',
      backend: { schema: 'crm_locks' },
    });
    const elsewhere = await startClient(temporaryDirectory(), { namespace: 'mail/' });
    const third = { locks: elsewhere, ...(await open(url, { locks: elsewhere })) };
    for (const { locks, holdfast } of [first, second, third, first]) {
      await holdfast.withLock('orders/1', nothing);
      await locks.withLock('orders/1', nothing, { guards: [holdfast] });
    }
    await expect(first.holdfast.withLock('crm/a', nothing)).rejects.toMatchObject(BACKEND_MISMATCH);
    const intruder = open(url, {
      locks: await startClient(temporaryDirectory(), { namespace: 'orders/' }),
    });
    await expect(intruder).rejects.toMatchObject(BACKEND_MISMATCH);
  });

  it("aren't used in a copy of the backend's database", async () => {
    const [url, copy] = [await createDatabase(), await createDatabase()];
    const { locks } = await openWithBackend(url);
    execFileSync(locate('psql')!, ['-q', copy], { input: execFileSync(locate('pg_dump')!, [url]) });
    const refusal = await open(copy, { locks }).catch((error) => error);
    expect(refusal).toMatchObject({
      code: 'unsupported',
      message: expect.stringContaining('a copy'),
    });
    execFileSync(locate('psql')!, [copy, '-c', refusal.message.split('and run: ')[1]]);
    const { holdfast } = await open(copy, { locks });
    await using _ = await locks.acquire('a');
    await expect(holdfast.withLock('a', nothing, { waitTimeout: 0 })).rejects.toMatchObject({
      code: 'not-acquired',
    });
    await holdfast.withLock('b', nothing);
  });

  it('keep the previous holder fenced off after the locks move to another backend', async () => {
    const url = await createDatabase();
    const { locks, holdfast, pool } = await openWithBackend(url);
    const stale = await locks.withLock('a', String, { guards: [holdfast] });
    await holdfast.withLock('a', nothing);
    const moved = await startClient(temporaryDirectory());
    await copy(locks.backend, moved.backend);
    const refusal = await open(url, { locks: moved }).catch((error) => error);
    await pool.query('alter schema holdfast rename to gone');
    await expect(holdfast.withFence(stale, nothing, { lock: 'a' })).rejects.toThrow('is gone');
    await pool.query('alter schema gone rename to holdfast');
    await pool.query(`${refusal.message.split('and run: ')[1]}; drop schema holdfast cascade`);
    await expect(holdfast.withFence(stale, nothing, { lock: 'a' })).rejects.toMatchObject(STALE);
    await (await open(url, { locks: moved })).holdfast.withLock('a', nothing);
  });

  it("aren't used above `read committed`, where the snapshot could miss a lock request", async () => {
    const url = await createDatabase();
    await sql(`alter database d${count} set default_transaction_isolation = 'repeatable read'`);
    const { locks, holdfast } = await openWithBackend(url);
    await holdfast.withLock('a', async () =>
      expect((await locks.inspect('a')).holder?.token).toBeGreaterThan(0),
    );
  });

  it("fall back to leases if the backend's role isn't allowed to terminate their connections", async () => {
    const url = await createDatabase();
    const { pool } = await openWithBackend(url);
    await pool.query(`create role locks login; ${grantsSql('holdfast', 'locks')}`);
    const locks = await startClient(url.replace('postgres@', 'locks@'));
    const { holdfast } = await open(url, { locks });
    await holdfast.withLock('a', async () =>
      expect((await locks.inspect('a')).holder?.token).toBeGreaterThan(0),
    );
  });

  it("don't cause conflicts between serializable transactions under different locks", async () => {
    const { holdfast, pool } = await openWithBackend(
      await createDatabase(),
      {},
      { isolation: 'serializable' },
    );
    const names = [...'abcd'];
    for (const name of names) await holdfast.withLock(name, nothing);
    await pool.query('analyze');
    const repeat = async (name: string): Promise<void> => {
      for (let round = 0; round < 25; round++) await holdfast.withLock(name, () => pause(2));
    };
    await Promise.all(names.map(repeat));
  });

  it('are reported to the observer, and awaited by a drain', async () => {
    const events: unknown[] = [];
    const observer = {
      onAcquireEnd: events.push.bind(events),
      onHoldEnd: events.push.bind(events),
    };
    const { locks, holdfast } = await openWithBackend(await createDatabase(), { observer });
    const running = holdfast.withLock('a', (tx: pg.PoolClient) =>
      pause(200).then(() => tx.query('select 1')),
    );
    await Promise.all([running, locks.close({ drain: '5s' })]);
    expect(events).toMatchObject([{ name: 'a', result: 'acquired' }, { reason: 'released' }]);
    await expect(holdfast.withLock('a', nothing)).rejects.toMatchObject({ code: 'closed' });
  });
});
