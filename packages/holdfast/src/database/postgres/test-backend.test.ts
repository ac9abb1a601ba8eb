/**
 * Covers tests that use `memory:` locks while sharing a database with the application. The common
 * cases are in `prove test-runners`.
 */
import { beforeAll, describe, expect, it, onTestFinished, vi } from 'vitest';
import { temporaryDirectory } from '#support/directory.ts';
import { asRole, openPool, prepareShop } from '#support/orms/database.ts';
import { hasPostgres, startClient, usePostgres } from '#support/postgres-backend.ts';
import { createHoldfast } from './index.ts';

describe.skipIf(!hasPostgres)('an in-memory backend', () => {
  const { servers, sql } = usePostgres();
  beforeAll(async () => (await prepareShop(servers.direct)).end());

  async function open(url: string) {
    const pool = openPool(asRole(servers.direct.url, 'app'));
    const locks = await startClient(url);
    const holdfast = await createHoldfast(pool, { locks });
    onTestFinished(() => holdfast.close().then(() => pool.end()));
    return { locks, holdfast };
  }

  it("doesn't change the `lock_timeout` of a pooled connection", async () => {
    const pool = openPool(asRole(servers.direct.url, 'app'), { max: 1, lock_timeout: 7_000 });
    onTestFinished(() => pool.end());
    await using holdfast = await createHoldfast(pool, { locks: await startClient('memory:') });
    await holdfast.withLock('b', () => {});
    expect((await pool.query('show lock_timeout')).rows).toEqual([{ lock_timeout: '7s' }]);
  });

  it('can write to protected tables in tests, even though the real backend has issued higher tokens', async () => {
    const [app, test] = [await open(temporaryDirectory()), await open('memory:')];
    const stale = await app.locks.withLock('a', String);
    await app.holdfast.withLock('a', () => {});
    await sql(
      `update holdfast_guard.floor set token = 1000; select holdfast_guard.protect('sales', 'a')`,
    );

    await test.holdfast.withLock('a', async (tx) => {
      await tx.query("insert into sales (seat) values ('7')");
      const meanwhile = app.holdfast.withLock('a', () => {}, { waitTimeout: '1s' });
      await expect(meanwhile).rejects.toMatchObject({ code: 'deadline-exceeded' });
    });
    await expect(app.holdfast.withFence(stale, () => {}, { lock: 'a' })).rejects.toMatchObject({
      code: 'stale-token',
    });

    for (const name of ['NODE_ENV', 'VITEST']) vi.stubEnv(name, undefined);
    onTestFinished(() => void vi.unstubAllEnvs());
    await expect(open('memory:')).rejects.toMatchObject({ code: 'backend-mismatch' });
  });
});
