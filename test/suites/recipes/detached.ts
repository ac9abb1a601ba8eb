/** Recipe cases for locks that pass from one process to another. */

import type { Grant } from '../../../packages/holdfast/src/client/grant.ts';
import type { HoldfastError } from '../../../packages/holdfast/src/model/errors.ts';
import { dropAnswer, onMethod } from '../../../packages/holdfast/src/testing/verdicts.ts';
import { expectEqual, expectError, expectTrue } from '../expect.ts';
import { keepSession, type RecipeCase, trackSettlement, type World } from './world.ts';

export function detachedCases(): readonly RecipeCase[] {
  return CASES.map((one) => ({ group: 'detached grants', ...one }));
}

const isFree = async (world: World, lock = 'a'): Promise<boolean> => {
  const grant = await world.client('probe').lock(lock).tryAcquire();
  await grant?.release();
  return grant !== undefined;
};

const CASES = [
  {
    name: 'a detached lock outlives its client, and another one resumes it with the same token',
    run: async (world: World) => {
      const first = world.client('first');
      const grant = await first.lock('a').acquire();
      const text = await grant.detach();
      expectTrue(!grant.held && grant.signal.aborted, 'the grant has ended');
      await first.close();
      expectEqual(await isFree(world), false);
      const second = world.client('second');
      const resumed = await second.resume(text);
      expectEqual(resumed.token, grant.token);
      expectEqual((await second.lock('a').inspect()).holder?.holder, 'second');
      await world.advance(world.ttlMs * 3);
      resumed.ensureHeld();
      await resumed.release();
      expectEqual(await isFree(world), true);
    },
  },
  {
    name: 'only one of several clients can resume a detached grant, and none after it',
    run: async (world: World) => {
      const text = await (await world.client('first').lock('a').acquire()).detach();
      const attempts = ['p1', 'p2', 'p3'].map((name) =>
        trackSettlement(world.client(name).resume(text) as Promise<Grant>),
      );
      await world.until(() => attempts.every((one) => one.settled), 'all attempts');
      const [winner, ...others] = attempts.filter(({ value }) => value);
      expectTrue(winner?.value?.held === true && others.length === 0, 'one has the grant');
      await expectError(world.client('late').resume(text), 'grant-lost');
      await expectError(world.client('late').renewDetached(text), 'grant-lost');
      await winner!.value!.release();
      await expectError(world.client('late').resume(text), 'grant-lost');
    },
  },
  {
    name: 'a detached lock is free after its TTL, unless it is renewed',
    run: async (world: World) => {
      const { ttlMs } = world;
      const text = await (await world.client('a').lock('a').acquire()).detach({ ttl: 3 * ttlMs });
      const other = world.client('other');
      for (let i = 0; i < 3; i++) {
        await world.advance(2 * ttlMs);
        expectTrue((await other.renewDetached(text)) >= 3 * ttlMs, 'the whole TTL');
      }
      await world.advance(2 * ttlMs);
      expectEqual(await isFree(world), false);
      await world.advance(2 * ttlMs);
      expectEqual(await isFree(world), true);
      await expectError(other.resume(text), 'grant-lost');
    },
  },
  {
    name: 'a cooldown lasts for its time, and longer than the client that began it',
    run: async (world: World) => {
      const time = `${3 * world.ttlMs}ms`;
      const first = world.client('first');
      expectEqual(await first.lock('a').cooldown(time), true);
      await first.close();
      const lock = world.client('other').lock('a');
      expectEqual(await lock.cooldown(time), false);
      await world.advance(2 * world.ttlMs);
      expectEqual(await lock.cooldown(time), false);
      await world.advance(2 * world.ttlMs);
      expectEqual(await lock.cooldown(time), true);
    },
  },
  {
    name: 'waiting clients keep their place while a grant passes on',
    run: async (world: World) => {
      const grant = await world.client('first').lock('a').acquire();
      const waiting = trackSettlement(world.client('waiter').lock('a').acquire());
      await world.advance(world.ttlMs / 10);
      const text = await grant.detach();
      await grant.release(); // has no effect any more
      const resumed = await world.client('second').resume(text);
      await world.advance(world.ttlMs * 2);
      expectEqual(waiting.settled, false);
      await resumed.release();
      await world.until(() => waiting.settled, 'the turn of the waiter');
      expectTrue(waiting.value!.token > grant.token, 'the token rose');
    },
  },
  {
    name: 'shared locks and permits can pass on, too',
    run: async (world: World) => {
      const [first, second] = [world.client('first'), world.client('second')];
      const reader = await second.resume(
        await (await first.readWriteLock('a').acquire('read')).detach(),
      );
      expectEqual(reader.mode, 'read');
      expectTrue((await first.readWriteLock('a').tryAcquire('read')) !== undefined, 'is shared');
      expectEqual(await first.readWriteLock('a').tryAcquire('write'), undefined);
      const permit = await first.semaphore('s', 2).acquire();
      const resumed = await second.resume(await permit.detach());
      expectEqual(resumed.toJSON().slot, permit.slot);
      expectTrue((await first.semaphore('s', 2).tryAcquire()) !== undefined, 'one more is free');
      expectEqual(await first.semaphore('s', 2).tryAcquire(), undefined);
      await resumed.release();
      expectTrue((await first.semaphore('s', 2).tryAcquire()) !== undefined, 'free again');
    },
  },
  {
    name: 'lost answers do not lose a grant that passes on',
    run: async (world: World) => {
      const { client, connection } = world.connect('first');
      const second = world.connect('second');
      await keepSession(second.client);
      let grant: Grant = await client.lock('a').acquire();
      for (let lost = 1; lost <= 3; lost++) {
        connection.loseAnswers = lost;
        const text = await world.finish(grant.detach(), 'the text');
        connection.loseAnswers = 0;
        second.connection.loseAnswers = lost;
        const resumed = await world.finish(second.client.resume(text), 'the grant');
        second.connection.loseAnswers = 0;
        grant = await client.resume(await resumed.detach());
      }
      await grant.release();
      expectEqual(await isFree(world), true);
    },
  },
  {
    name: 'transactions that require a grant are refused after it has passed on',
    run: async (world: World) => {
      const [first, second] = [world.client('first'), world.client('second')];
      for (const earlier of [
        await first.lock('a').acquire(),
        await first.semaphore('s', 1).acquire(),
      ]) {
        const write = (grant: Grant): Promise<void> =>
          first.transact(async (transaction) => {
            transaction.require(grant);
            transaction.put('row', grant.holder);
          });
        await write(earlier);
        const resumed = await second.resume(await earlier.detach());
        await expectError(write(earlier), 'grant-lost');
        await write(resumed);
        await resumed.release();
        await expectError(write(resumed), 'grant-lost');
      }
    },
  },
  {
    name: 'a lock is free after it was resumed by a call that had been given up',
    run: async (world: World) => {
      const text = await (await world.client('first').lock('a').acquire()).detach();
      const { client, connection } = world.connect('second');
      await keepSession(client);
      const lossy = connection.inject(onMethod('apply', dropAnswer()));
      const resuming = trackSettlement(client.resume(text, { wait: world.ttlMs / 5 }));
      await world.until(() => resuming.settled, 'the time limit');
      expectEqual((resuming.error as HoldfastError).outcome, 'unknown');
      lossy.uninstall();
      await world.advance(2 * world.ttlMs);
      expectEqual(client.stats().sessions, 1);
      expectEqual(await isFree(world), true);
    },
  },
  {
    name: 'grants on several keys cannot be detached, and stay held',
    run: async (world: World) => {
      const hf = world.client();
      for (const grant of [
        await hf.election('e').campaign(),
        await hf.locks(['b', 'c']).acquire(),
        await hf.lock('d', { lockDelay: world.ttlMs }).acquire(),
      ]) {
        await expectError(grant.detach(), 'unsupported');
        grant.ensureHeld();
      }
    },
  },
  {
    name: 'a text that was not detached, or is of another namespace, is refused',
    run: async (world: World) => {
      const hf = world.client();
      const grant = await hf.lock('a').acquire();
      await expectError(hf.resume(String(grant)), 'token-invalid');
      await expectError(hf.resume('nonsense'), 'token-invalid');
      const text = await grant.detach();
      await expectError(world.client('x', { namespace: 'x/' }).resume(text), 'wrong-lock');
      await (await hf.resume(text)).release();
    },
  },
];
