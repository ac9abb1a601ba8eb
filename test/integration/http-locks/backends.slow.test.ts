/** Tests the HTTP lock API on each backend, with two replicas and a Node client. */
import { randomUUID } from 'node:crypto';
import { mkdtempSync, rmSync } from 'node:fs';
import { createServer } from 'node:http';
import { tmpdir } from 'node:os';
import { join } from 'node:path';
import { setTimeout as sleep } from 'node:timers/promises';
import { afterAll, beforeAll, describe, expect, test } from 'vitest';
import { listening } from '#support/listening.ts';
import { installed } from '#support/servers/daemon.ts';
import { startEtcd } from '#support/servers/etcd.ts';
import { postgresCommands, startPostgres } from '#support/servers/postgres.ts';
import { startRedis } from '#support/servers/redis.ts';
import { eventually } from '#support/waiting.ts';
import { connect, type LockClient } from '../../../packages/holdfast/src/client/client.ts';
import { TTL_MS_DEFAULT } from '../../../packages/holdfast/src/client/session/sessions.ts';
import { lockApiHandler, toNodeHandler } from '../../../packages/holdfast/src/http/index.ts';
import { Caller } from './caller.ts';
import { killWhileWaiting } from './killed-replica.ts';

/** On a busy machine, a shorter lease could expire before the response with its grant arrives. */
const TTL_MS = TTL_MS_DEFAULT;

const closing: (() => unknown)[] = [];
afterAll(async () => {
  for (const close of closing.reverse()) await close();
});

function own<T extends AsyncDisposable>(resource: T): T {
  closing.push(() => resource[Symbol.asyncDispose]());
  return resource;
}

/** Returns the URLs of the backend and of two replicas. */
async function withReplicas(url: string): Promise<string[]> {
  const start = async () => {
    const handler = lockApiHandler(own(await connect(url)), { path: '/', authorize: () => true });
    return listening(createServer(toNodeHandler(handler)), closing);
  };
  return [url, await start(), await start()];
}

function startDirectory(): Promise<string[]> {
  const path = mkdtempSync(join(tmpdir(), 'holdfast-api-'));
  closing.push(() => rmSync(path, { recursive: true, force: true }));
  return withReplicas(path);
}

const BACKENDS = [
  ['a directory', [], startDirectory],
  [
    'etcd (needs it)',
    ['etcd'],
    async () => withReplicas(`etcd://127.0.0.1:${own(await startEtcd()).port}`),
  ],
  [
    'PostgreSQL (needs it)',
    postgresCommands,
    async () => withReplicas(own(await startPostgres()).url),
  ],
  ['Redis (needs it)', ['redis-server'], async () => withReplicas(own(await startRedis()).url)],
] as const;

for (const [title, programs, start] of BACKENDS) {
  describe.skipIf(!installed(...programs)).concurrent(`on ${title}`, () => {
    let url: string;
    let locks: LockClient;
    let a: Caller;
    let b: Caller;
    beforeAll(async () => {
      const [backend, first, second] = await start();
      url = backend!;
      locks = own(await connect(url, { holder: 'node' }));
      [a, b] = [new Caller(first!), new Caller(second!)];
    });
    const untilWaiters = (name: string, count: number) =>
      eventually(async () => (await a.inspect(name)).waiters.length === count, `${count} waiters`);

    test('an HTTP caller and a Node client exclude each other and get increasing tokens', async () => {
      const name = 'turns/ä 1%';
      const held = await a.acquire({ name, holder: 'ada' });
      expect(held).toMatchObject({ status: 200, validForMs: 9_500, grant: { lock: name } });
      expect(await b.inspect(name)).toMatchObject({
        holders: [{ holder: 'ada', token: held.grant.token }],
      });
      const waiting = locks.acquire(name);
      await untilWaiters(name, 1);
      expect(await b.renew(held)).toEqual({ status: 200, validForMs: 9_500 });
      await b.release(held);
      await using grant = await waiting;
      expect(grant.token).toBeGreaterThan(held.grant.token);
      expect(held.grant.backendId).toBe(grant.backendId);
      for (const waitMs of [0, 300])
        expect(await a.acquire({ name, waitMs })).toMatchObject({ status: 409, holder: 'node' });
    });

    test('a retried acquire with the same idempotency key returns the same grant', async () => {
      const [name, key] = ['repeat', randomUUID()];
      const [held, ...copies] = await Promise.all(
        [a, b, a, b].map((one) => one.acquire({ name }, key)),
      );
      expect(held).toMatchObject({ status: 200 });
      expect([...copies, await b.acquire({ name }, key)]).toEqual([held, held, held, held]);
      expect(await b.acquire({ name })).toMatchObject({ status: 409 });
      expect(await b.acquire({ name, ttlMs: 5_000 }, key)).toMatchObject({ status: 422 });
      await a.release(held!);
      expect(await b.acquire({ name }, key)).toMatchObject({ status: 410 });
      const next = await b.acquire({ name });
      expect(await b.release(held!)).toEqual({ status: 200 });
      expect(await a.renew(held!)).toMatchObject({ status: 410 });
      expect(await a.renew(next)).toMatchObject({ status: 200 });
    });

    test('duplicate requests that wait longer than their TTL share one grant', async () => {
      const [name, key] = ['copies', randomUUID()];
      const grant = await locks.acquire(name);
      const copies = Promise.all([a, b].map((one) => one.acquire({ name, waitMs: 60_000 }, key)));
      await untilWaiters(name, 1);
      await sleep(TTL_MS + 200);
      await grant.release();
      const [first, second] = await copies;
      expect(first).toMatchObject({ status: 200 });
      expect(second).toEqual(first);
      expect((await a.inspect(name)).waiters).toEqual([]);
    });

    test.for([0, 20_000])(
      'after a replica is killed, only a retry of its request can claim the lock that it was granted (waitMs %d)',
      async (waitMs) => {
        const [name, key] = [`killed/${waitMs}`, randomUUID()];
        const body = { name, ttlMs: 600_000, holder: 'ada' };
        const grant = await locks.acquire(name);
        await killWhileWaiting(url, { body, key, observer: a });
        await grant.release();
        const strangers = await Promise.all([
          a.acquire({ ...body, waitMs: 2_000 }),
          a.acquire({ ...body, holder: 'eve' }, key),
        ]);
        expect(strangers).toMatchObject(Array(2).fill({ status: 409, holder: 'ada' }));
        const held = await b.acquire({ ...body, waitMs }, key);
        // The generation has to be 0, because programs in other languages don't pass it to their
        // guard.
        expect(held).toMatchObject({ status: 200, grant: { generation: 0 } });
        expect(await a.acquire(body, key)).toEqual(held);
        expect(await a.renew(held)).toMatchObject({ status: 200 });
        await a.release(held);
        expect((await a.inspect(name)).holders).toEqual([]);
      },
    );

    test('a retry that gives up also removes the lock request that a killed replica left waiting', async () => {
      const [name, key] = ['killed/waiting', randomUUID()];
      const body = { name, ttlMs: 600_000 };
      const grant = await locks.acquire(name);
      await killWhileWaiting(url, { body, key, observer: a });
      expect(await b.acquire(body, key)).toMatchObject({ status: 409 });
      await grant.release();
      expect(await a.inspect(name)).toMatchObject({ holders: [], waiters: [] });
    });

    test("an expired grant's handle can't renew or release a later grant with the same idempotency key", async () => {
      const [name, key] = ['expiry', randomUUID()];
      const sentAtMs = performance.now();
      const old = await a.acquire({ name }, key);
      await locks.withLock(name, () =>
        expect(performance.now() - sentAtMs).toBeGreaterThan(TTL_MS - 100),
      );
      const next = await b.acquire({ name }, key);
      expect(await b.renew(old)).toMatchObject({ status: 410 });
      await b.release(old);
      expect(await a.renew(next)).toMatchObject({ status: 200 });
    });

    test('disconnecting cancels the wait', async () => {
      const name = 'disconnect';
      await using _grant = await locks.acquire(name);
      const left = new AbortController();
      const waiting = a.acquire({ name, ttlMs: 60_000, waitMs: 60_000 }, undefined, left.signal);
      await untilWaiters(name, 1);
      left.abort();
      await expect(waiting).rejects.toThrow('aborted');
      await untilWaiters(name, 0);
    });

    test("a broken lock can't be renewed or returned to a retry", async () => {
      const [name, key] = ['broken', randomUUID()];
      const held = await a.acquire({ name }, key);
      await locks.forceRelease(name, { reason: 'test' });
      expect(await b.renew(held)).toMatchObject({ status: 410, code: 'lock-lost' });
      expect(await b.acquire({ name }, key)).toMatchObject({ status: 410 });
    });

    test('rejects invalid requests', async () => {
      const name = 'bad';
      const fields = [
        { ttl: 5 },
        { ttlMs: 5 },
        { ttlMs: '5s' },
        { waitMs: 1e9 },
        { holder: '\0' },
        { holder: { toString: 1 } },
        { name: '.holdfast/a' },
      ];
      for (const body of ['{', 'null', '[]', {}, ...fields.map((one) => ({ name, ...one }))])
        expect(await a.acquire(body)).toMatchObject({ status: 400 });
      expect(await a.acquire({ name }, 'job-7')).toMatchObject({ status: 400 });
      expect(await a.renew({ handle: name })).toMatchObject({ status: 400 });
      expect(await a.acquire({ name: name.repeat(9_000) })).toMatchObject({ status: 413 });
    });
  });
}
