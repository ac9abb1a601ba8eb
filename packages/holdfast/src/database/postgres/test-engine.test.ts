/** Tests with `memory:` share a database with the application. `prove test-runners` has the usual cases. */
import { describe, expect, it, onTestFinished, vi } from 'vitest';
import { temporaryDirectory } from '../../../../../test/support/directory.ts';
import { asRole, openPool, prepareShop } from '../../../../../test/support/orms/database.ts';
import {
  hasPostgres,
  startClient,
  usePostgres,
} from '../../../../../test/support/postgres-engine.ts';
import { guardPostgres } from './index.ts';

describe.skipIf(!hasPostgres)('an engine in memory', () => {
  const { servers, sql } = usePostgres();

  async function open(url: string) {
    const pool = openPool(asRole(servers.direct.url, 'app'));
    const locks = await startClient(url);
    const db = await guardPostgres(pool, { locks });
    onTestFinished(() => db.close().then(() => pool.end()));
    return { locks, db };
  }

  it("passes the application's floor and protected tables, and leaves its fence intact", async () => {
    await (await prepareShop(servers.direct)).end();
    const [app, test] = [await open(temporaryDirectory()), await open('memory:')];
    const stale = await app.locks.withLock('a', String);
    await app.db.withLock('a', () => {});
    await sql(
      `update holdfast_guard.floor set token = 1000; select holdfast_guard.protect('sales', 'a')`,
    );

    await test.db.withLock('a', async (tx) => {
      await tx.query("insert into sales (seat) values ('7')");
      const meanwhile = app.db.withLock('a', () => {}, { wait: '1s' });
      await expect(meanwhile).rejects.toMatchObject({ code: 'deadline-exceeded' });
    });
    await expect(app.db.enter(stale, () => {}, { lock: 'a' })).rejects.toMatchObject({
      code: 'stale-token',
    });

    for (const name of ['NODE_ENV', 'VITEST']) vi.stubEnv(name, undefined);
    onTestFinished(() => void vi.unstubAllEnvs());
    await expect(open('memory:')).rejects.toMatchObject({ code: 'backend-mismatch' });
  });
});
