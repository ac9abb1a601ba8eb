/** Tests read-write locks, semaphores, and multi-locks. */
import type { LockClient } from '../../../packages/holdfast/src/client/client.ts';
import type { Grant } from '../../../packages/holdfast/src/client/grant.ts';
import { expectEqual, expectError, expectTrue } from '../expect.ts';
import { keepSession, type PrimitiveCase, trackSettlement, type World } from './world.ts';

export function sharedLockCases(): readonly PrimitiveCase[] {
  return [
    ...NAMESPACES.map((one) => ({ group: 'namespaces', ...one })),
    ...READ_WRITE.map((one) => ({ group: 'read-write lock', ...one })),
    ...SEMAPHORE.map((one) => ({ group: 'semaphore', ...one })),
    ...MULTI_LOCK.map((one) => ({ group: 'multi-lock', ...one })),
  ];
}

type TryAcquire = (client: LockClient, name: string) => Promise<Grant | undefined>;

/**
 * Guards see a lock's full name, including its namespace, so clients in different namespaces must
 * exclude each other if their full names match.
 */
const NAMESPACES = Object.entries<TryAcquire>({
  lock: (client, name) => client.tryAcquire(name),
  'multi-lock': (client, name) => client.tryAcquire([name]),
  'read-write lock': (client, name) => client.readWriteLock(name).tryAcquire('write'),
  semaphore: (client, name) => client.semaphore(name, 1).tryAcquire(),
  leadership: (client, name) =>
    client
      .election(name)
      .campaign({ waitTimeout: 0 })
      .catch(() => undefined),
}).map(([primitive, tryAcquire]) => ({
  name: `a ${primitive} excludes clients in other namespaces that use the same full name`,
  run: async (world: World) => {
    const inner = world.client('inner', { namespace: `${world.fixture.namespace}shop/` });
    const held = await tryAcquire(world.client('outer'), 'shop/stock');
    expectEqual((await tryAcquire(inner, 'stock'))?.lock, undefined);
    await held?.release();
    const next = await tryAcquire(inner, 'stock');
    expectEqual(next?.lock, held?.lock);
    expectTrue(next!.token > held!.token, 'a higher token');
  },
}));

const READ_WRITE = [
  {
    name: 'readers share the lock, and a writer holds it exclusively',
    run: async (world: World) => {
      const lock = world.client('one').readWriteLock('a');
      const other = world.client('other').readWriteLock('a');
      const reader = await lock.acquire('read');
      const second = await other.tryAcquire('read');
      expectTrue(second !== undefined, 'a second reader');
      expectEqual(await other.tryAcquire('write'), undefined);
      await reader.release();
      expectEqual(await other.tryAcquire('write'), undefined);
      await second?.release();
      const writer = await lock.tryAcquire('write');
      expectTrue(writer !== undefined, 'a writer when no reader is left');
      expectEqual(await other.tryAcquire('read'), undefined);
      expectEqual(await other.tryAcquire('write'), undefined);
    },
  },
  {
    name: 'a reader waits behind an earlier writer, so that writers do not starve',
    run: async (world: World) => {
      const reader = await world.client('r1').readWriteLock('a').acquire('read');
      const writer = trackSettlement(world.client('w').readWriteLock('a').acquire('write'));
      await world.advance(world.ttlMs / 10);
      const late = trackSettlement(world.client('r2').readWriteLock('a').acquire('read'));
      await world.advance(world.ttlMs / 4);
      expectEqual([writer.settled, late.settled], [false, false]);
      await reader.release();
      await world.until(() => writer.settled, 'the writer');
      expectEqual(late.settled, false);
      await writer.value?.release();
      await world.until(() => late.settled, 'the late reader');
    },
  },
  {
    name: "a reader's token is above the previous writer's and below the next writer's",
    run: async (world: World) => {
      const lock = world.client('one').readWriteLock('a');
      const writer = await lock.acquire('write');
      await writer.release();
      const readers = [await lock.acquire('read'), await lock.acquire('read')];
      for (const reader of readers) expectTrue(reader.token > writer.token, 'after the writer');
      for (const reader of readers) await reader.release();
      const next = await lock.acquire('write');
      for (const reader of readers) expectTrue(reader.token < next.token, 'before the next');
    },
  },
  {
    name: 'a writer waits for all earlier readers, whichever order they release in',
    run: async (world: World) => {
      const readers = [];
      for (const name of ['r1', 'r2', 'r3']) {
        readers.push(await world.client(name).readWriteLock('a').acquire('read'));
      }
      const writer = trackSettlement(world.client('w').readWriteLock('a').acquire('write'));
      for (const index of [2, 0, 1]) {
        await world.advance(world.ttlMs / 10);
        expectEqual(writer.settled, false);
        await readers[index]?.release();
      }
      await world.until(() => writer.settled, 'the writer');
      writer.value?.ensureHeld();
    },
  },
];

const SEMAPHORE = [
  {
    name: 'a semaphore has as many holders as permits, each with a slot and a token',
    run: async (world: World) => {
      const permits = [];
      for (const name of ['a', 'b', 'c']) {
        permits.push(await world.client(name).semaphore('s', 3).acquire());
      }
      expectEqual(permits.map(({ slot }) => slot).sort(), [0, 1, 2]);
      expectEqual(new Set(permits.map(({ token }) => token)).size, 3);
      const late = world.client('late').semaphore('s', 3);
      expectEqual(await late.tryAcquire(), undefined);
      await permits[1]?.release();
      const next = await late.tryAcquire();
      expectEqual(next?.slot, permits[1]?.slot);
      expectTrue((next?.token ?? 0) > (permits[1]?.token ?? 0), "the slot's token increases");
    },
  },
  {
    name: 'waiters get permits in FIFO order',
    run: async (world: World) => {
      const held = await world.client('first').semaphore('s', 1).acquire();
      const order: string[] = [];
      const calls = [];
      for (const name of ['b', 'c', 'd']) {
        calls.push(
          world
            .client(name)
            .semaphore('s', 1)
            .run(() => void order.push(name)),
        );
        await world.advance(world.ttlMs / 10);
      }
      expectEqual(await world.client('late').semaphore('s', 1).tryAcquire(), undefined);
      await held.release();
      await world.finish(Promise.all(calls), 'all to have a permit');
      expectEqual(order, ['b', 'c', 'd']);
    },
  },
  {
    name: "a lost session's permit is only granted again after its holder has stopped",
    run: async (world: World) => {
      const { client, connection } = world.connect('lost');
      const permit = await client.semaphore('s', 1).acquire();
      const waiting = trackSettlement(world.client('next').semaphore('s', 1).acquire());
      connection.cut = true;
      await world.until(() => waiting.settled, 'the permit');
      expectEqual(permit.held, false);
      expectTrue((waiting.value?.token ?? 0) > permit.token, 'the token increased');
    },
  },
  {
    name: 'a wait that times out throws not-acquired',
    run: async (world: World) => {
      await world.client('holder').semaphore('s', 1).acquire();
      for (const name of ['second', 'third']) {
        const attempt = world
          .client(name)
          .semaphore('s', 1)
          .acquire({ waitTimeout: world.ttlMs / 2 });
        await expectError(world.finish(attempt, 'the wait to end'), 'not-acquired');
      }
    },
  },
  {
    name: 'an acquire whose response was lost only takes one permit',
    run: async (world: World) => {
      const { client, connection } = world.connect('p');
      await keepSession(client);
      const semaphore = client.semaphore('s', 3);
      const attempt = semaphore.acquire();
      connection.responsesToLose = 2;
      const permit = await world.finish(attempt, 'the retry');
      const others = [];
      for (let i = 0; i < 3; i++) {
        others.push(await world.client(`o${i}`).semaphore('s', 3).tryAcquire());
      }
      expectEqual(others.filter((one) => one !== undefined).length, 2);
      permit.ensureHeld();
    },
  },
  {
    name: 'the number of permits can be increased while permits are held',
    run: async (world: World) => {
      await world.client().semaphore('s', 1).acquire();
      const raised = world.client('x').semaphore('s', 2);
      expectEqual((await raised.acquire()).slot, 1);
      expectEqual(await raised.tryAcquire(), undefined);
    },
  },
];

const MULTI_LOCK = [
  {
    name: 'a multi-lock acquires all of its locks or none, and waits in the same queues as single locks',
    run: async (world: World) => {
      const single = await world.client('single').acquire('b');
      const many = world.client('many');
      expectEqual(await many.tryAcquire(['a', 'b', 'c']), undefined);
      expectTrue((await world.client('x').tryAcquire('a')) !== undefined, 'nothing taken');
      const waiting = trackSettlement(many.acquire(['c', 'b']));
      await world.advance(world.ttlMs / 10);
      expectEqual(waiting.settled, false);
      await single.release();
      await world.until(() => waiting.settled, 'its turn');
      expectTrue((waiting.value?.tokens.get('b') ?? 0) > single.token, 'a token per lock');
      expectEqual(waiting.value?.lock.length, 2);
    },
  },
  {
    name: "multi-locks that list their names in opposite orders don't deadlock",
    run: async (world: World) => {
      const names = ['a', 'b', 'c'];
      const rounds = [names, [...names].reverse(), ['b', 'c'], ['a', 'c'], names];
      let inside = 0;
      const calls = rounds.map((wanted, i) =>
        world.client(`p${i}`).withLock(wanted, async () => {
          expectEqual(++inside, 1, 'holders');
          await world.fixture.backend.status();
          inside--;
        }),
      );
      await world.finish(Promise.all(calls), 'all multi-locks', world.ttlMs * 20);
    },
  },
];
