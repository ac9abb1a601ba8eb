/**
 * Tests connections that stop carrying data without either side being told, as happens after a
 * failover or when a router drops its state.
 */
import { randomUUID } from 'node:crypto';
import { once } from 'node:events';
import { type AddressInfo, createConnection, createServer, type Socket } from 'node:net';
import { afterAll, beforeAll, describe, it } from 'vitest';
import { ORMS } from '#support/orms/clients.ts';
import { openPool } from '#support/orms/database.ts';
import { MYSQL_ORMS } from '#support/orms/mysql-clients.ts';
import { hasPostgres } from '#support/postgres-backend.ts';
import { installed } from '#support/servers/daemon.ts';
import { startMysql } from '#support/servers/mysql.ts';
import { startPostgres } from '#support/servers/postgres.ts';
import { eventually } from '#support/waiting.ts';
import { createHoldfast as createMysqlHoldfast } from '../../packages/holdfast/src/database/mysql/index.ts';
import { createHoldfast as createPostgresHoldfast } from '../../packages/holdfast/src/database/postgres/index.ts';
import { connect, type LockClient } from '../../packages/holdfast/src/index.ts';

const PATIENCE_MS = 45_000;
const DATABASES = [
  {
    name: 'PostgreSQL',
    start: () => startPostgres(),
    guard: createPostgresHoldfast,
    clients: ORMS,
    driver: 'pg',
    needsPool: /^Kysely$/,
    sleep: 'select pg_sleep(7)::text',
  },
  {
    name: 'MySQL',
    start: () => startMysql(),
    guard: createMysqlHoldfast as unknown as typeof createPostgresHoldfast,
    clients: MYSQL_ORMS as typeof ORMS,
    driver: 'mysql2',
    needsPool: /Kysely|Prisma/,
    sleep: 'select sleep(7)',
  },
];

/** Starts a router that forwards everything until it's told to fail. */
async function startRouter(target: string) {
  const url = new URL(target);
  const port = Number(url.port);
  const sockets: Socket[] = [];
  let fault: { readonly word: string; readonly isTotal: boolean } | undefined;
  let isCutOff = false;
  const server = createServer({ noDelay: true }, (client) => {
    const database = createConnection({ host: '127.0.0.1', port, noDelay: true });
    for (const socket of [client, database]) sockets.push(socket.on('error', () => {}));
    let isSilent = false;
    database.on('data', (data) => isSilent || isCutOff || client.write(data));
    client.on('data', (data) => {
      isSilent ||= fault !== undefined && data.includes(fault.word);
      isCutOff ||= isSilent && fault?.isTotal === true;
      if (isSilent) fault = undefined;
      else if (!isCutOff) database.write(data);
    });
  });
  await once(server.listen(0, '127.0.0.1'), 'listening');
  url.port = String((server.address() as AddressInfo).port);
  return {
    url: String(url),
    /** Silences the connection that sends the next request with this word. */
    silenceAt(word: string): void {
      fault = { word, isTotal: false };
    },
    /** Like `silenceAt`, but silences every connection, including new ones. */
    cutOffAt(word: string): void {
      fault = { word, isTotal: true };
    },
    /** Rejects new connections, but keeps serving the open ones. */
    drain: () => void server.close(),
    close(): void {
      for (const socket of sockets) socket.destroy();
      server.close();
    },
  };
}

describe.skipIf(!hasPostgres || !installed('mariadbd')).each(DATABASES)('on $name', (database) => {
  const cleanUps: (() => unknown)[] = [];
  let server: Awaited<ReturnType<typeof database.start>>;
  let locks: LockClient;
  const logs: string[] = [];

  beforeAll(async () => {
    server = await database.start();
    locks = await connect('memory:', { log: (_, text) => logs.push(text) });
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

  async function open(client: string) {
    // The guard can only open an extra connection next to a full pool if the client exposes its
    // connection settings.
    const poolSize = database.needsPool.test(client) ? 3 : 1;
    const router = await startRouter(server.url);
    const orm = await database.clients[client]!(router.url, poolSize);
    cleanUps.push(router.close, () => orm.close().catch(() => {}));
    // The default timeout would only make each case take longer.
    const holdfast = await database.guard(orm.client, { locks, idleTimeout: '3s' });
    const lock = randomUUID();
    return {
      orm,
      router,
      holdfast,
      lock,
      send: (text: string) => holdfast.withLock(lock, async (tx) => await orm.raw(tx, text)),
      isFree: async () => (await locks.tryWithLock(lock, () => {})).ran,
    };
  }

  describe.concurrent.each(Object.keys(database.clients))('with %s', (client) => {
    it("a statement on a dead connection fails and frees the lock, but a slow statement doesn't", async ({
      expect,
    }) => {
      const { router, send, isFree } = await open(client);
      await send(database.sleep);
      router.silenceAt('swallowed');
      await expect(send("select 'swallowed'")).rejects.toMatchObject({ code: 'unavailable' });
      expect(await isFree()).toBe(true);
    });

    if (database.needsPool.test(client)) {
      it('a process that is cut off recommends `holdTimeout`', async ({ expect }) => {
        const { router, send, lock } = await open(client);
        router.cutOffAt('swallowed');
        send("select 'swallowed'").catch(() => {});
        const isAdvice = (text: string) => text.includes(lock) && text.includes("can't check");
        await eventually(() => logs.some(isAdvice), 'the warning', PATIENCE_MS);
        expect(logs.find(isAdvice)).toContain('Set `holdTimeout`');
      });

      it('`holdTimeout` ends a `withFence` call that is cut off', async ({ expect }) => {
        const { orm, router, holdfast, lock, isFree } = await open(client);
        router.cutOffAt('swallowed');
        const call = locks.withLock(lock, (grant) =>
          holdfast.withFence(grant, async (tx) => await orm.raw(tx, "select 'swallowed'"), {
            holdTimeout: '1s',
          }),
        );
        await expect(call).rejects.toMatchObject({ code: 'deadline-exceeded' });
        expect(await isFree()).toBe(true);
      });
      return;
    }

    it('a process that is cut off during a statement frees its lock', async ({ expect }) => {
      const { router, send, isFree } = await open(client);
      router.cutOffAt('swallowed');
      await expect(send("select 'swallowed'")).rejects.toMatchObject({ code: 'unavailable' });
      expect(await isFree()).toBe(true);
    });
  });

  describe.concurrent(`with ${database.driver}`, () => {
    it('a call stops waiting for a lost commit, and logs that', async ({ expect }) => {
      const { orm, router, holdfast, lock } = await open(database.driver);
      const call = holdfast.withLock(lock, async (tx) => {
        await orm.raw(tx, 'select 1');
        router.silenceAt('commit');
      });
      const error = await call.catch((error) => error);
      expect(error).toMatchObject({ code: 'unavailable', outcome: 'unknown' });
      expect(error.message).toContain('the connection stopped responding');
      expect(logs).toContain(error.message);
      // The pool's only connection has been replaced.
      await holdfast.withLock(lock, async (tx) => await orm.raw(tx, 'select 1'));
    });

    it.for([
      ['before the first one starts', ''],
      ['during the first one', 'swallowed'],
    ] as const)(
      'queued `withFence` calls fail together if the process is cut off %s',
      async ([, word], { expect }) => {
        const { orm, router, holdfast, lock } = await open(database.driver);
        await using grant = await locks.acquire(lock);
        await holdfast.fence(grant);
        router.cutOffAt(word);
        const write = () =>
          holdfast
            .withFence(grant, async (tx) => await orm.raw(tx, "select 'swallowed'"))
            .catch(({ code, outcome }) => `${code}, ${outcome}`);
        const results = await Promise.all(Array.from({ length: 20 }, write));
        expect(new Set(results)).toEqual(new Set(['unavailable, rejected']));
      },
    );

    it("queuing more statements doesn't hide that a process is cut off", async ({ expect }) => {
      const { orm, router, holdfast, lock } = await open(database.driver);
      router.cutOffAt('swallowed');
      const call = holdfast.withLock(lock, async (tx) => {
        const send = async () => await orm.raw(tx, "select 'swallowed'");
        const timer = setInterval(() => send().catch(() => {}), 1_000);
        await send().finally(() => clearInterval(timer));
      });
      await expect(call).rejects.toMatchObject({ code: 'unavailable' });
    });

    it('a transaction that keeps getting responses commits while new connections fail', async () => {
      const { orm, router, holdfast, lock } = await open(database.driver);
      await holdfast.withLock(lock, async (tx) => {
        router.drain();
        const statement = database.sleep.replace('7', '2');
        await Promise.all(Array.from({ length: 8 }, async () => await orm.raw(tx, statement)));
      });
    });
  });

  if (database.name !== 'PostgreSQL') return;
  it.concurrent('an idle callback is aborted when its connection stops responding', async ({
    expect,
  }) => {
    const { router, holdfast } = await open('pg');
    router.silenceAt('keeps this transaction alive');
    const told = holdfast.withLock('told', (_, { signal }) => once(signal, 'abort'));
    await expect(told).rejects.toMatchObject({ code: 'unavailable' });
  });

  // The router doesn't pass on the close that follows the server's last message.
  it.concurrent.for(['pg', 'Kysely', 'MikroORM'])(
    'with %s, an idle callback is aborted as soon as the server announces its termination',
    async (client, { expect }) => {
      const { orm, holdfast, lock } = await open(client);
      const admin = openPool(server.url);
      cleanUps.push(() => admin.end());
      const call = holdfast.withLock(lock, async (tx, { signal }) => {
        await orm.raw(tx, `set local application_name = '${lock}'`);
        const terminate =
          'select pg_terminate_backend(pid) from pg_stat_activity where application_name = $1';
        await Promise.all([once(signal, 'abort'), admin.query(terminate, [lock])]);
      });
      await expect(call).rejects.toMatchObject({ code: 'unavailable', outcome: 'rejected' });
    },
  );

  it.concurrent("a slow statement commits if the pool's `onConnect` hook is stuck", async () => {
    let isStuck = false;
    // Behind a full PgBouncer, a login succeeds but the hook's query has to wait.
    const onConnect = () => (isStuck ? new Promise(() => {}) : undefined);
    const pool = openPool(server.url, { max: 1, onConnect });
    cleanUps.push(() => pool.end());
    const holdfast = await createPostgresHoldfast(pool, { locks, idleTimeout: '3s' });
    await holdfast.withLock('hook', (tx) => {
      isStuck = true;
      return tx.query('select pg_sleep(15)');
    });
  });
});
