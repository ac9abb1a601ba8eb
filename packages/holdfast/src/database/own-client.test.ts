/**
 * Tests a process that leaves out `locks` while its peers set it. The adapter stands in for every
 * database other than PostgreSQL.
 */
import { existsSync } from 'node:fs';
import { join } from 'node:path';
import type pg from 'pg';
import { describe, expect, onTestFinished, test, vi } from 'vitest';
import { temporaryDirectory } from '#support/directory.ts';
import { openEmptyDatabase, pgAdapter } from '#support/guards/databases.ts';
import { hasPostgres, usePostgres } from '#support/postgres-backend.ts';
import { openBackend } from '../backend/open.ts';
import { adapterSource } from './adapter/dialect.ts';
import { type Holdfast, openHoldfast } from './holdfast.ts';
import type { HoldfastOptions } from './options.ts';
import { createHoldfast } from './postgres/index.ts';

interface Setup {
  create(options: HoldfastOptions): Promise<Holdfast<unknown>>;
  hasBackend(): Promise<boolean>;
  /** Whether this process has the default backend open. */
  isOpen(): Promise<boolean>;
}

const MISMATCH = { code: 'backend-mismatch', message: expect.stringContaining('Pass the same') };
const POOL_SIZE = 4;
const nothing = () => {};

function onPostgres(pool: pg.Pool): Setup {
  const exists = async (rows: string) => (await pool.query(`select from ${rows}`)).rowCount! > 0;
  const countConnections = async () =>
    (await pool.query('select from pg_stat_activity where datname = current_database()')).rowCount!;
  return {
    create: (options) => createHoldfast(pool, options),
    hasBackend: () => exists("pg_namespace where nspname = 'holdfast'"),
    isOpen: async () => (await countConnections()) > pool.totalCount,
  };
}

function onAdapter(pool: pg.Pool): Setup {
  const path = join(temporaryDirectory(), 'locks');
  const hasBackend = async () => existsSync(path);
  let openCount = 0;
  async function open() {
    const backend = await openBackend(path);
    const close = backend.close.bind(backend);
    openCount++;
    return Object.assign(backend, { close: () => close().finally(() => openCount--) });
  }
  const defaultBackend = { properties: { name: 'directory', allowsPermanentRecords: true }, open };
  const source = adapterSource({ ...pgAdapter(pool), defaultBackend, hasBackend });
  return {
    create: (options) => openHoldfast(source, options),
    hasBackend,
    isOpen: async () => openCount > 0,
  };
}

describe.skipIf(!hasPostgres)('a process without the `locks` option', () => {
  const { servers } = usePostgres();

  async function start(setUp: (pool: pg.Pool) => Setup) {
    const pool = await openEmptyDatabase(servers.direct.url, POOL_SIZE);
    onTestFinished(() => pool.end());
    const setup = setUp(pool);
    async function open(options: HoldfastOptions = {}) {
      const holdfast = await setup.create({ log: nothing, ...options });
      onTestFinished(() => holdfast.close());
      return holdfast;
    }
    async function pinElsewhere(options: HoldfastOptions = {}) {
      await using peer = await open({ locks: temporaryDirectory(), ...options });
      await peer.withLock('a', nothing);
    }
    async function exhaustPool() {
      const busy = await Promise.all(Array.from({ length: POOL_SIZE }, () => pool.connect()));
      return { [Symbol.dispose]: () => void busy.map((connection) => connection.release()) };
    }
    return { ...setup, open, pinElsewhere, exhaustPool };
  }

  async function expectRejected(holdfast: Holdfast<unknown>): Promise<void> {
    const callback = vi.fn();
    for (const call of [
      () => holdfast.election('leader').lead(callback),
      () => holdfast.locks.withLock('a', callback),
      () => holdfast.semaphore('s', 2).run(callback),
      () => holdfast.withLock('a', callback),
      () => holdfast.tryWithLock('a', callback),
    ])
      await expect(call()).rejects.toMatchObject(MISMATCH);
    expect(callback).not.toHaveBeenCalled();
  }

  describe.each([
    ['PostgreSQL', onPostgres],
    ['an adapter', onAdapter],
  ])('on %s', (_, setUp) => {
    test.each(['before', 'after'])(
      "fails at its first lock and doesn't install a backend, if it started %s the pin",
      async (when) => {
        const { open, pinElsewhere, hasBackend } = await start(setUp);
        const early = when === 'before' ? await open() : undefined;
        await pinElsewhere();
        await expectRejected(early ?? (await open()));
        expect(await hasBackend()).toBe(false);
      },
    );

    test('leads before the first pin, but its writes are rejected after another backend is pinned', async () => {
      const { open, pinElsewhere } = await start(setUp);
      const holdfast = await open();
      await holdfast.election('leader').run(async (leadership) => {
        await pinElsewhere();
        await expect(holdfast.withFence(leadership, nothing)).rejects.toMatchObject({
          code: 'backend-mismatch',
        });
      });
    });

    test('closes a leftover default backend after rejecting it', async () => {
      const { open, pinElsewhere, isOpen } = await start(setUp);
      const early = await open();
      await early.locks.withLock('a', nothing);
      expect(await isOpen()).toBe(true);
      await early.close();
      await pinElsewhere();
      await expectRejected(await open());
      await expect.poll(isOpen).toBe(false);
    });

    test('is rejected even while the pool is exhausted', async () => {
      const { open, pinElsewhere, exhaustPool } = await start(setUp);
      await pinElsewhere();
      const holdfast = await open();
      using _ = await exhaustPool();
      await expect(holdfast.election('leader').lead(nothing)).rejects.toMatchObject(MISMATCH);
    });

    test.each([true, false])(
      'gets its first lock while the pool is exhausted (already pinned: %s)',
      async (isPinned) => {
        const { open, exhaustPool } = await start(setUp);
        if (isPinned) await (await open()).withLock('a', nothing);
        const holdfast = await open();
        using _ = await exhaustPool();
        expect(await holdfast.locks.withLock('a', () => 'ran')).toBe('ran');
      },
    );

    test('gets its first lock from inside a transaction', async () => {
      const holdfast = await (await start(setUp)).open();
      const grant = { lock: 'outer', token: 1, ensureHeld: nothing };
      const nested = () => holdfast.locks.withLock('a', () => 'ran');
      expect(await holdfast.withFence(grant, nested)).toBe('ran');
    });
  });

  test('on PostgreSQL, notices a new pin while the pool is exhausted', async () => {
    const { open, pinElsewhere, exhaustPool } = await start(onPostgres);
    const holdfast = await open();
    await pinElsewhere();
    using _ = await exhaustPool();
    await expect(holdfast.election('leader').lead(nothing)).rejects.toMatchObject(MISMATCH);
  });

  test('on PostgreSQL, is only rejected in the namespace that was pinned', async () => {
    const { open, pinElsewhere } = await start(onPostgres);
    await pinElsewhere({ namespace: 'shop/' });
    await (await open({ namespace: 'blog/' })).withLock('a', nothing);
    await expectRejected(await open({ namespace: 'shop/' }));
  });

  test("says why it has no locks if the client doesn't have a default backend", async () => {
    const { open } = await start((pool) => ({
      ...onAdapter(pool),
      create: (options) => openHoldfast(adapterSource(pgAdapter(pool)), options),
    }));
    await expect((await open()).withLock('a', nothing)).rejects.toThrow(
      "can't keep locks in the database through this client",
    );
  });

  test('on PostgreSQL, still runs jobs', async () => {
    const { open, pinElsewhere } = await start(onPostgres);
    await pinElsewhere();
    const jobs = (await open()).defineJob('import', () => 'done');
    expect(await jobs.enqueueAndWait(undefined, { id: 'a' })).toBe('done');
  });
});
