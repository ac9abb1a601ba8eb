/** Tests the fast path that the Redis backend takes for simple batches. */

import { setTimeout as pause } from 'node:timers/promises';
import { afterEach, beforeEach, describe, expect, test } from 'vitest';
import { installed } from '#support/servers/daemon.ts';
import { countPaths, type Redis, startRedis } from '#support/servers/redis.ts';
import { seededRandom } from '../../base/random.ts';
import type { Backend, Batch, Operation, Result } from '../contract.ts';
import { openMemoryBackend } from '../memory.ts';
import { open } from './open.ts';

const BY = { holder: 'test', host: 'test', pid: 1 };
const lockRequest = (id: number, name: string, wait = false): Operation => ({
  type: 'request',
  id,
  names: [name],
  mode: 'exclusive',
  wait,
});

async function join(backend: Backend, ttlMs = 60_000) {
  const { id } = await backend.open({ ttlMs, life: 'ttl', by: BY, namespace: '' });
  const sent: Batch[] = [];
  const send = (...operations: Operation[]) => {
    sent.push({ session: id, number: sent.length + 1, operations });
    return backend.apply(sent.at(-1)!);
  };
  // A session's first lock request never takes the fast path.
  await send(lockRequest(0, `first/${id}`), { type: 'release', id: 0 });
  return { id, sent, send };
}

describe.skipIf(!installed('redis-server'))('the fast path on Redis', () => {
  let server: Redis;
  let backend: Backend;
  beforeEach(async () => {
    server = await startRedis();
    backend = await open(server.url);
  });
  afterEach(() => backend.close().then(server.stop));

  test.for([1, 2, 3])(
    'agrees with the memory backend, including for duplicate batches: seed %i',
    async (seed) => {
      const random = seededRandom(seed);
      await using model = openMemoryBackend();
      const pairs = [];
      for (let i = 0; i < 3; i++)
        pairs.push({ ours: await join(backend), theirs: await join(model), ids: [] as number[] });
      const withoutTokens = (results: readonly Result[]) =>
        results.map((result) => ({ ...result, token: 0 }));
      const read = async (from: Backend) => (await from.queues({ prefix: 'n', limit: 99 })).items;
      const shape = async (from: Backend, sessions: string[]) =>
        (await read(from)).map(({ name, holders, waiters }) => [
          name,
          ...[holders, waiters].map((all) =>
            all.map(({ session, mode }) => [sessions.indexOf(session), mode]),
          ),
        ]);
      const highest = new Map<string, number>();
      let lastId = 0;
      for (let step = 0; step < 1_000; step++) {
        const { ours, theirs, ids } = random.pick(pairs);
        const operations = Array.from({ length: random.integer(1, 4) }, (): Operation => {
          if (ids.length > 0 && random.chance(0.6))
            return { type: 'release', id: ids.splice(random.integer(0, ids.length), 1)[0]! };
          ids.push(++lastId);
          const mode = random.chance(0.05) ? 'shared' : 'exclusive';
          return {
            ...lockRequest(lastId, `n${random.integer(0, 24)}`, step % 3 > 0),
            mode,
          } as Operation;
        });
        const results = await ours.send(...operations);
        expect(withoutTokens(results)).toEqual(withoutTokens(await theirs.send(...operations)));
        for (const [at, result] of results.entries()) {
          const operation = operations[at]!;
          if (result.type !== 'requested' || operation.type !== 'request') continue;
          expect(result.token).toBeGreaterThan(highest.get(operation.names[0]!) ?? 0);
          highest.set(operation.names[0]!, result.token);
        }
        if (random.chance(0.1)) expect(await backend.apply(ours.sent.at(-1)!)).toEqual(results);
        if (random.chance(0.1))
          await expect(backend.apply(ours.sent.at(-2)!)).rejects.toMatchObject({
            code: 'session-lost',
          });
        if (!random.chance(0.1)) continue;
        expect(
          await shape(
            backend,
            pairs.map((pair) => pair.ours.id),
          ),
        ).toEqual(
          await shape(
            model,
            pairs.map((pair) => pair.theirs.id),
          ),
        );
      }
      expect((await countPaths(server)).short).toBeGreaterThan(100);
      for (const { ours } of pairs) await backend.end(ours.id);
      expect(await server.command('HLEN', '{holdfast}:data')).toBe(4);
      expect(await server.command('ZCARD', '{holdfast}:index')).toBe(2);
    },
  );

  test("an expired session can't request locks, and loses the ones it got on the fast path", async () => {
    const [other, brief] = [await join(backend), await join(backend, 80)];
    await brief.send(lockRequest(1, 'a'));
    await pause(85);
    await expect(brief.send(lockRequest(2, 'b'))).rejects.toMatchObject({ code: 'session-lost' });
    expect(await other.send(lockRequest(1, 'a'))).toMatchObject([{ type: 'requested' }]);
  });

  test('a change stream sees the release of a fast-path lock, and the next lock request', async () => {
    const { send } = await join(backend);
    await send(lockRequest(1, 'a'));
    const holders = backend.followHolders('a', AbortSignal.timeout(2_000))[Symbol.asyncIterator]();
    expect((await holders.next()).value).toHaveLength(1);
    await send({ type: 'release', id: 1 });
    expect((await holders.next()).value).toHaveLength(0);
    await send(lockRequest(2, 'a'));
    expect((await holders.next()).value).toHaveLength(1);
    await holders.return?.();
  });

  test('an evicted index counts as data loss, even if the fast path recreated it', async () => {
    const { send } = await join(backend);
    const before = await backend.status();
    await server.command('DEL', '{holdfast}:index');
    await send(lockRequest(1, 'a')).catch(() => {});
    expect((await backend.status()).epoch).not.toBe(before.epoch);
  });

  test("an index that the fast path recreated isn't mistaken for another program's data", async () => {
    const { send } = await join(backend);
    const before = await backend.status();
    await server.command('DEL', '{holdfast}:index');
    await send(lockRequest(1, 'a'));
    await server.command('DEL', '{holdfast}:data');
    expect((await backend.status()).epoch).not.toBe(before.epoch);
  });

  test("the next batch detects a replica's promotion, even if no connection was closed", async () => {
    await server.command('CONFIG', 'RESETSTAT');
    const { send } = await join(backend);
    await send(lockRequest(2, 'b'));
    expect((await countPaths(server)).short).toBe(1);
    await server.command('REPLICAOF', '127.0.0.1', 1);
    await server.command('REPLICAOF', 'NO', 'ONE');
    await expect(send(lockRequest(1, 'a'))).rejects.toMatchObject({ code: 'session-lost' });
  });

  test('a primary that has become a writable replica grants nothing', async () => {
    const { send } = await join(backend);
    await server.command('CONFIG', 'SET', 'replica-read-only', 'no');
    await server.command('REPLICAOF', '127.0.0.1', 1);
    await expect(send(lockRequest(1, 'a'))).rejects.toMatchObject({ code: 'unavailable' });
  });

  test('a full Redis rejects new lock requests, but still releases a fast-path lock', async () => {
    const { send } = await join(backend);
    await send(lockRequest(1, 'a'));
    await server.command('CONFIG', 'SET', 'maxmemory', 1);
    expect(await send(lockRequest(2, 'b'))).toMatchObject([{ code: 'no-space' }]);
    await send({ type: 'release', id: 1 });
    expect((await backend.queues({ exactly: ['a', 'b'] })).items).toEqual([]);
  });
});
