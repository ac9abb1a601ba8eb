/**
 * Tests connections that stop carrying data without either side being told, as happens after a
 * failover or when a router drops its state.
 */
import { once } from 'node:events';
import { type AddressInfo, createConnection, createServer, type Socket } from 'node:net';
import { afterAll, beforeAll, describe, it } from 'vitest';
import { ORMS } from '#support/orms/clients.ts';
import { MYSQL_ORMS } from '#support/orms/mysql-clients.ts';
import { hasPostgres } from '#support/postgres-backend.ts';
import { installed } from '#support/servers/daemon.ts';
import { startMysql } from '#support/servers/mysql.ts';
import { startPostgres } from '#support/servers/postgres.ts';
import { createHoldfast as createMysqlHoldfast } from '../../packages/holdfast/src/database/mysql/index.ts';
import { createHoldfast as createPostgresHoldfast } from '../../packages/holdfast/src/database/postgres/index.ts';
import { connect, type LockClient } from '../../packages/holdfast/src/index.ts';

const DATABASES = [
  {
    name: 'PostgreSQL',
    start: () => startPostgres(),
    guard: createPostgresHoldfast,
    clients: ORMS,
    needsPool: /Kysely/,
    sleep: 'select pg_sleep(7)::text',
  },
  {
    name: 'MySQL',
    start: () => startMysql(),
    guard: createMysqlHoldfast as unknown as typeof createPostgresHoldfast,
    clients: MYSQL_ORMS as typeof ORMS,
    needsPool: /Kysely|Prisma/,
    sleep: 'select sleep(7)',
  },
];

/** Starts a router whose connections stop responding at the first request that contains `word`. */
async function startRouter(target: string, word: string) {
  const url = new URL(target);
  const port = Number(url.port);
  const sockets: Socket[] = [];
  const server = createServer({ noDelay: true }, (client) => {
    const database = createConnection({ host: '127.0.0.1', port, noDelay: true });
    for (const socket of [client, database]) sockets.push(socket.on('error', () => {}));
    database.pipe(client);
    client.on('data', function forward(data) {
      if (!data.includes(word)) return void database.write(data);
      client.off('data', forward);
      database.unpipe();
    });
  });
  await once(server.listen(0, '127.0.0.1'), 'listening');
  url.port = String((server.address() as AddressInfo).port);
  const close = (): void => {
    for (const socket of sockets) socket.destroy();
    server.close();
  };
  return { url: String(url), close };
}

describe.skipIf(!hasPostgres || !installed('mariadbd')).each(DATABASES)('on $name', (database) => {
  const cleanUps: (() => unknown)[] = [];
  let server: Awaited<ReturnType<typeof database.start>>;
  let locks: LockClient;

  beforeAll(async () => {
    server = await database.start();
    locks = await connect('memory:', { log() {} });
    // Load the libraries up front, because loading blocks the event loop. On a busy machine, that
    // would push another case's transaction past its idle timeout.
    for (const openOrm of Object.values(database.clients))
      await (await openOrm(server.url, 1)).close();
  });
  afterAll(async () => {
    await Promise.all(cleanUps.map((cleanUp) => cleanUp()));
    await locks.close();
    await server.stop();
  });

  async function open(client: string, word: string) {
    // The guard can only open an extra connection next to a full pool if the client exposes its
    // connection settings.
    const poolSize = database.needsPool.test(client) ? 3 : 1;
    const router = await startRouter(server.url, word);
    const orm = await database.clients[client]!(router.url, poolSize);
    cleanUps.push(router.close, () => orm.close().catch(() => {}));
    // The default timeout would only make each case take longer.
    return { orm, holdfast: await database.guard(orm.client, { locks, idleTimeout: '3s' }) };
  }

  describe.concurrent.each(Object.keys(database.clients))('with %s', (client) => {
    it("a statement on a dead connection fails and frees the lock, but a slow statement doesn't", async ({
      expect,
    }) => {
      const { orm, holdfast } = await open(client, 'swallowed');
      const send = (text: string) =>
        holdfast.withLock(client, async (tx) => await orm.raw(tx, text));
      await send(database.sleep);
      await expect(send("select 'swallowed'")).rejects.toMatchObject({ code: 'unavailable' });
      await locks.withLock(client, () => {}, { waitTimeout: 0 });
    });
  });

  if (database.name !== 'PostgreSQL') return;
  it.concurrent('an idle callback is aborted when its connection stops responding', async ({
    expect,
  }) => {
    const { holdfast } = await open('pg', 'keeps this transaction alive');
    const told = holdfast.withLock('told', (_, { signal }) => once(signal, 'abort'));
    await expect(told).rejects.toMatchObject({ code: 'unavailable' });
  });
});
