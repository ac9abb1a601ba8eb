/** What keeps transaction locks and leases apart: the check of the claim, and the pin of the engine. */

import { execFileSync } from 'node:child_process';
import { setTimeout as pause } from 'node:timers/promises';
import type pg from 'pg';
import { describe, expect, it, onTestFinished } from 'vitest';
import { locate } from '../../../../../scripts/packages.mjs';
import { temporaryDirectory } from '../../../../../test/support/directory.ts';
import { openPool } from '../../../../../test/support/orms/database.ts';
import {
  hasPostgres,
  startClient,
  usePostgres,
} from '../../../../../test/support/postgres-engine.ts';
import type { ClientOptions } from '../../client/client.ts';
import { copy } from '../../engine/copy.ts';
import { grantsSql } from '../../engine/postgres/schema.ts';
import { guardPostgres, type PostgresGuardOptions } from './index.ts';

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

  async function open(url: string, options: PostgresGuardOptions = {}) {
    const pool = openPool(url);
    const db = await guardPostgres(pool, options);
    onTestFinished(() => db.close().then(() => pool.end()));
    return { pool, db };
  }

  async function openWithEngine(
    url: string,
    client?: ClientOptions,
    options?: PostgresGuardOptions,
  ) {
    const locks = await startClient(url, client);
    return { locks, ...(await open(url, { locks, ...options })) };
  }

  it('refuse the lease holder whom they have replaced, although they raise no mark', async () => {
    const { locks, db, pool } = await openWithEngine(await createDatabase());
    const stale = await locks.withLock('a', String, { guards: [db] });
    await db.withLock('a', nothing);
    await expect(db.enter(stale, nothing, { lock: 'a' })).rejects.toMatchObject(STALE);
    const plainSql = `begin; select holdfast_guard.admit('a', ${JSON.parse(stale).token}); commit`;
    await expect(pool.query(plainSql)).rejects.toMatchObject({ code: 'HF001' });
  });

  it('reject a released grant with default options, before any withLock has run', async () => {
    const { db, pool } = await open(await createDatabase());
    const released = await db.locks.withLock('a', async (grant) => {
      await db.enter(grant, nothing);
      return String(grant);
    });
    await expect(db.enter(released, nothing, { lock: 'a' })).rejects.toMatchObject(STALE);
    const tx = await pool.connect();
    onTestFinished(() => tx.release(true));
    await tx.query('begin');
    await expect(db.fence(released, { tx, lock: 'a' })).rejects.toMatchObject(STALE);
  });

  it('accept grants from elsewhere even if the database has an unused copy of their backend', async () => {
    const url = await createDatabase();
    const [unused, moved] = [await startClient(url), await startClient(temporaryDirectory())];
    await unused.withLock('a', nothing);
    await copy(unused.engine, moved.engine);
    const { db } = await open(url);
    await moved.withLock('a', (grant) => db.enter(grant, nothing));
  });

  it('refuse an older grant after a newer holder has rolled back', async () => {
    const { locks, db } = await openWithEngine(await createDatabase());
    const older = await locks.withLock('a', String);
    await locks.withLock('a', async (grant) => {
      await expect(db.enter(grant, () => Promise.reject(new Error('not found')))).rejects.toThrow();
      await expect(db.enter(older, nothing, { lock: 'a' })).rejects.toMatchObject(STALE);
    });
  });

  it.each(['repeatable read', 'serializable'])(
    'refuse a claim that only the snapshot of %s still has',
    async (level) => {
      const { locks, db, pool } = await openWithEngine(await createDatabase());
      const grant = await locks.acquire('a');
      const text = String(grant);
      const tx = await pool.connect();
      onTestFinished(() => tx.release(true));
      await tx.query(`begin isolation level ${level}; select 1`);
      await grant.release();
      await db.withLock('a', nothing);
      await expect(db.fence(text, { tx, lock: 'a' })).rejects.toMatchObject(STALE);
    },
  );

  it('let a lease be released during its transaction at `repeatable read`', async () => {
    const { locks, db } = await openWithEngine(
      await createDatabase(),
      {},
      { isolation: 'repeatable read' },
    );
    const grant = await locks.acquire('a');
    await db.enter(
      String(grant),
      () => grant.release().then(() => locks.withLock('a', nothing, { wait: '1s' })),
      { lock: 'a' },
    );
  });

  it('refuse a snapshot that is older than the pin of their engine', async () => {
    const url = await createDatabase();
    const [locks, { db, pool }] = [await startClient(url), await open(url)];
    const stale = await locks.withLock('a', String, { guards: [db] });
    const tx = await pool.connect();
    onTestFinished(() => tx.release(true));
    await tx.query('begin isolation level repeatable read; select 1');
    await db.withLock('a', nothing);
    await expect(db.fence(stale, { tx, lock: 'a' })).rejects.toMatchObject({
      code: 'conflict',
    });
  });

  it('wait for the transactions of readers and of permits', async () => {
    const { locks, db } = await openWithEngine(await createDatabase());
    for (const acquire of [
      () => locks.readWriteLock('a').acquire('read'),
      () => locks.semaphore('a', 2).acquire(),
    ]) {
      const grant = await acquire();
      const { db: typed } = await open(servers.direct.url.replace(/postgres$/, `d${count}`), {
        kind: grant.kind as 'semaphore',
      });
      let isRunning = false;
      const work = async (): Promise<void> => {
        // A transaction lock must not begin beside this transaction. A lease may: it has another mark.
        await grant.release();
        const { lastToken } = await locks.engine.status();
        await db.withLock('a', nothing);
        isRunning = (await locks.engine.status()).lastToken > lastToken;
      };
      await typed.enter(String(grant), work, { lock: 'a' });
      expect(isRunning).toBe(true);
    }
  });

  it('admit the token of a share, which has no claim, and fence it like a lease', async () => {
    const { locks, db } = await openWithEngine(await createDatabase());
    await locks.stock('seats').add(5);
    const share = await locks.stock('seats').share(2);
    await db.enter(String(share), nothing, { lock: share.lock });
    await db.withLock(share.lock, nothing);
    await expect(db.enter(share, nothing)).rejects.toMatchObject(STALE);
  });

  it('do not run beside the locks of another engine, whichever came first', async () => {
    for (const isFirst of [true, false]) {
      const url = await createDatabase();
      const [local, foreign] = [
        await open(url),
        await open(url, { locks: await startClient(temporaryDirectory()) }),
      ];
      const [first, second] = isFirst ? [local, foreign] : [foreign, local];
      await first.db.withLock('a', nothing);
      await expect(second.db.withLock('b', nothing)).rejects.toMatchObject(BACKEND_MISMATCH);
    }
  });

  it('notice that their pin was removed, and another engine has taken its place', async () => {
    const url = await createDatabase();
    const { db, pool } = await openWithEngine(url);
    await db.withLock('a', nothing);
    await pool.query('delete from holdfast_guard.authority');
    await (await open(url, { locks: await startClient(temporaryDirectory()) })).db.withLock(
      'a',
      nothing,
    );
    await expect(db.withLock('a', nothing)).rejects.toMatchObject(BACKEND_MISMATCH);
  });

  it('hold the name with its namespace', async () => {
    const url = await createDatabase();
    const [{ db }, plain] = [
      await openWithEngine(url, { namespace: 'shop/' }),
      await startClient(url),
    ];
    await db.withLock('a', async () => {
      expect((await plain.tryWithLock('a', nothing)).ran).toBe(true);
      expect((await plain.tryWithLock('shop/a', nothing)).ran).toBe(false);
    });
  });

  it('let a second application have its own engine in its own namespace', async () => {
    const url = await createDatabase();
    const first = await openWithEngine(url);
    const second = await openWithEngine(url, {
      namespace: 'crm/',
      engine: { schema: 'crm_locks' },
    });
    const elsewhere = await startClient(temporaryDirectory(), { namespace: 'mail/' });
    const third = { locks: elsewhere, ...(await open(url, { locks: elsewhere })) };
    for (const { locks, db } of [first, second, third, first]) {
      await db.withLock('orders/1', nothing);
      await locks.withLock('orders/1', nothing, { guards: [db] });
    }
    await expect(first.db.withLock('crm/a', nothing)).rejects.toMatchObject(BACKEND_MISMATCH);
    const intruder = open(url, {
      locks: await startClient(temporaryDirectory(), { namespace: 'orders/' }),
    });
    await expect(intruder).rejects.toMatchObject(BACKEND_MISMATCH);
  });

  it('are not taken in a copy of the database of the engine', async () => {
    const [url, copy] = [await createDatabase(), await createDatabase()];
    const { locks } = await openWithEngine(url);
    execFileSync(locate('psql')!, ['-q', copy], { input: execFileSync(locate('pg_dump')!, [url]) });
    const refusal = await open(copy, { locks }).catch((error) => error);
    expect(refusal).toMatchObject({
      code: 'unsupported',
      message: expect.stringContaining('a copy'),
    });
    execFileSync(locate('psql')!, [copy, '-c', refusal.message.split('and run: ')[1]]);
    const { db } = await open(copy, { locks });
    await using _ = await locks.acquire('a');
    await expect(db.withLock('a', nothing, { wait: 0 })).rejects.toMatchObject({
      code: 'not-acquired',
    });
    await db.withLock('b', nothing);
  });

  it('still refuse the holder whom they have replaced after the locks have moved', async () => {
    const url = await createDatabase();
    const { locks, db, pool } = await openWithEngine(url);
    const stale = await locks.withLock('a', String, { guards: [db] });
    await db.withLock('a', nothing);
    const moved = await startClient(temporaryDirectory());
    await copy(locks.engine, moved.engine);
    const refusal = await open(url, { locks: moved }).catch((error) => error);
    await pool.query('alter schema holdfast rename to gone');
    await expect(db.enter(stale, nothing, { lock: 'a' })).rejects.toThrow('is gone');
    await pool.query('alter schema gone rename to holdfast');
    await pool.query(`${refusal.message.split('and run: ')[1]}; drop schema holdfast cascade`);
    await expect(db.enter(stale, nothing, { lock: 'a' })).rejects.toMatchObject(STALE);
    await (await open(url, { locks: moved })).db.withLock('a', nothing);
  });

  it('are not taken above `read committed`, where the search for claims would be too old', async () => {
    const url = await createDatabase();
    await sql(`alter database d${count} set default_transaction_isolation = 'repeatable read'`);
    const { locks, db } = await openWithEngine(url);
    await db.withLock('a', async () =>
      expect((await locks.inspect('a')).holder?.token).toBeGreaterThan(0),
    );
  });

  it('are not taken if the role of the engine could not end them', async () => {
    const url = await createDatabase();
    const { pool } = await openWithEngine(url);
    await pool.query(`create role locks login; ${grantsSql('holdfast', 'locks')}`);
    const locks = await startClient(url.replace('postgres@', 'locks@'));
    const { db } = await open(url, { locks });
    await db.withLock('a', async () =>
      expect((await locks.inspect('a')).holder?.token).toBeGreaterThan(0),
    );
  });

  it('do not make serializable work under different locks conflict', async () => {
    const { db, pool } = await openWithEngine(
      await createDatabase(),
      {},
      { isolation: 'serializable' },
    );
    const names = [...'abcd'];
    for (const name of names) await db.withLock(name, nothing);
    await pool.query('analyze');
    const repeat = async (name: string): Promise<void> => {
      for (let round = 0; round < 25; round++) await db.withLock(name, () => pause(2));
    };
    await Promise.all(names.map(repeat));
  });

  it('are reported to the observer, and awaited by a drain', async () => {
    const events: unknown[] = [];
    const observer = {
      onAcquireEnd: events.push.bind(events),
      onHoldEnd: events.push.bind(events),
    };
    const { locks, db } = await openWithEngine(await createDatabase(), { observer });
    const running = db.withLock('a', (tx: pg.PoolClient) =>
      pause(200).then(() => tx.query('select 1')),
    );
    await Promise.all([running, locks.close({ drain: '5s' })]);
    expect(events).toMatchObject([{ name: 'a', result: 'acquired' }, { reason: 'released' }]);
    await expect(db.withLock('a', nothing)).rejects.toMatchObject({ code: 'closed' });
  });
});
