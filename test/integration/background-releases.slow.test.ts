/** Tests `releaseInBackground` on real servers, including when a process exits. */
import { execFile } from 'node:child_process';
import { randomUUID } from 'node:crypto';
import { promisify } from 'node:util';
import pg from 'pg';
import { afterAll, beforeAll, describe, expect, test, vi } from 'vitest';
import { installed } from '#support/servers/daemon.ts';
import { startEtcd } from '#support/servers/etcd.ts';
import { startPostgres } from '#support/servers/postgres.ts';
import { startRedis } from '#support/servers/redis.ts';
import { connect } from '../../packages/holdfast/src/client/client.ts';
import { createHoldfast } from '../../packages/holdfast/src/database/postgres/index.ts';
import { SOURCE_FLAGS } from '../../scripts/source.mjs';

const SERVERS = { postgres: startPostgres, 'redis-server': startRedis, etcd: startEtcd };
/** Code that drops the next request. The client only retries it after a quarter of the TTL. */
const LOSE_A_REQUEST = 'locks.backend.apply = () => new Promise(() => delete locks.backend.apply)';

for (const [command, start] of Object.entries(SERVERS)) {
  describe.skipIf(!installed(command))(command, () => {
    let server: Awaited<ReturnType<typeof start>>;
    let url: string;
    beforeAll(async () => {
      server = await start();
      url = command === 'etcd' ? `etcd://127.0.0.1:${server.port}` : server.url;
    });
    afterAll(() => server.stop());

    test.concurrent.each([
      ['a natural exit delivers all releases', '', 0],
      ['a natural exit retries a lost release', LOSE_A_REQUEST, 0],
      ['close delivers all releases', 'await locks.close(); process.exit()', 0],
      ['control: process.exit leaves the locks to their TTL', 'process.exit()', 2],
    ])('%s', async (_, ending, taken) => {
      const names = [randomUUID(), randomUUID()];
      const program = `import { connect } from 'holdfast';
        const locks = await connect('${url}', { releaseInBackground: true });
        await locks.withLock('${names[0]}', () => locks.withLock('${names[1]}', () => {}));
        ${ending}`;
      await using locks = await connect(url);
      await promisify(execFile)(process.execPath, [
        ...SOURCE_FLAGS,
        '--input-type=module',
        '-e',
        program,
      ]);
      expect((await locks.backend.queues({ exactly: names })).items).toHaveLength(taken);
    });

    test('a client never finds a lock still held after releasing it', async () => {
      await using locks = await connect(url, { releaseInBackground: true });
      for (let round = 0; round < 30; round++) {
        const options = round % 3 === 0 ? { ttl: '1m' } : {};
        expect((await locks.tryWithLock('own', () => {}, options)).ran).toBe(true);
      }
    });
  });
}

test.skipIf(!installed('postgres'))(
  "a pending background release doesn't force the next withLock to take a lease",
  async () => {
    await using server = await startPostgres();
    const pool = new pg.Pool({ connectionString: server.url }).on('error', () => {});
    const holdfast = await createHoldfast(pool, { releaseInBackground: true });
    const work = (tx: pg.PoolClient) => tx.query('select 1');
    await holdfast.withLock('a', work);
    await holdfast.withLock('a', work, { ttl: '10s' });
    const { backend } = holdfast.locks;
    const { apply } = backend;
    const slow = vi.spyOn(backend, 'apply').mockImplementation(async (...args) => {
      await pool.query('select pg_sleep(0.3)');
      return await apply(...args);
    });
    await holdfast.withLock('a', work);
    expect(slow.mock.calls.flatMap(([{ operations }]) => operations)).toMatchObject([
      { type: 'release' },
    ]);
    await holdfast.close();
    await pool.end();
  },
);
