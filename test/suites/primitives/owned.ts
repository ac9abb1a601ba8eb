/** Tests locks that are identified by name and owner. */
import { expectEqual, expectError, expectTrue } from '../expect.ts';
import { type PrimitiveCase, trackSettlement, type World } from './world.ts';

export function ownedCases(): readonly PrimitiveCase[] {
  return CASES.map((one) => ({ group: 'owned locks', ...one }));
}

const FIRST = { owner: 'first', ttl: null };
const SECOND = { owner: 'second', ttl: null };

/** Returns the owned locks of a new client, so that each call acts as a different process. */
const locksOf = (world: World) => world.client().ownedLocks;

async function waitForWaiters(world: World, name: string, count: number): Promise<void> {
  const client = world.client('probe');
  while ((await client.inspect(name)).waiters.length < count) await world.advance(world.ttlMs / 20);
}

const CASES = [
  {
    name: 'a lock without a TTL outlives its client, and only its owner can renew or release it',
    run: async (world: World) => {
      const client = world.client();
      const grants = await client.ownedLocks.acquire('a', FIRST);
      await client.close();
      await world.advance(world.ttlMs * 1.5);
      const locks = locksOf(world);
      await expectError(
        locks.acquire('a', { ...SECOND, waitTimeout: 0, reentrant: true }),
        'not-acquired',
      );
      await expectError(locks.renew('a', SECOND), 'lock-lost');
      expectEqual(await locks.release('a', { owner: 'second' }), false);
      expectEqual(await locks.renew('a', FIRST), grants);
      expectEqual(await locks.release('a', { owner: 'first' }), true);
      expectEqual(await locks.release('a', { owner: 'first' }), false);
    },
  },
  {
    name: 'an owned lock expires with the TTL of its last renewal',
    run: async (world: World) => {
      const locks = locksOf(world);
      const [first] = await locks.acquire('a', FIRST);
      await locks.renew('a', { ...FIRST, ttl: world.ttlMs });
      const [second] = await world.finish(locksOf(world).acquire('a', SECOND), 'the expiry');
      expectTrue(second!.token > first!.token, 'the token increased');
      await expectError(locks.renew('a', FIRST), 'lock-lost');
    },
  },
  {
    name: 'a cooldown lasts for its full duration, even after its client has closed',
    run: async (world: World) => {
      const time = `${3 * world.ttlMs}ms`;
      const first = world.client('first');
      expectEqual(await first.cooldown('a', time), true);
      await first.close();
      const client = world.client('other');
      expectEqual(await client.cooldown('a', time), false);
      await world.advance(2 * world.ttlMs);
      expectEqual(await client.cooldown('a', time), false);
      await world.advance(2 * world.ttlMs);
      expectEqual(await client.cooldown('a', time), true);
    },
  },
  {
    name: "an owner can't acquire its own lock again without reentrant",
    run: async (world: World) => {
      const locks = locksOf(world);
      const [grant] = await locks.acquire('a', FIRST);
      await locks.acquire('c', SECOND);
      await expectError(locks.acquire('a', { ...FIRST, waitTimeout: 0 }), 'not-acquired');
      const again = { ...FIRST, waitTimeout: 0, reentrant: true };
      await expectError(locks.acquire(['a', 'b', 'c'], again), 'not-acquired');
      await world.client().acquire('b');
      expectEqual(await locks.list(), [
        { name: 'a', owner: 'first' },
        { name: 'c', owner: 'second' },
      ]);
      expectEqual((await locks.acquire(['d', 'a', 'd'], again)).slice(1), [grant]);
    },
  },
  {
    name: "two reentrant waiters with the same owner don't block each other",
    run: async (world: World) => {
      const grant = await world.client().acquire('a');
      const acquire = () => locksOf(world).acquire('a', { ...FIRST, reentrant: true });
      const both = Promise.all([acquire(), acquire()]);
      await waitForWaiters(world, 'a', 2);
      await grant.release();
      const [one, other] = await world.finish(both, 'both calls');
      expectEqual(one, other);
    },
  },
  {
    name: 'owners can acquire an empty list, or the same 40 names in opposite orders',
    run: async (world: World) => {
      const names = Array.from({ length: 40 }, (_, at) => `item/${at}`);
      const cycle = async (owner: string, some: string[]): Promise<void> => {
        const grants = await locksOf(world).acquire(some, { owner, ttl: null });
        expectEqual(
          grants.map(({ name }) => name),
          some,
        );
        expectEqual(await locksOf(world).release(some, { owner }), true);
      };
      await Promise.all([cycle('none', []), cycle('up', names), cycle('down', names.toReversed())]);
      expectEqual(await locksOf(world).list(), []);
    },
  },
  {
    name: "concurrent renewals all succeed, but can't undo a release",
    run: async (world: World) => {
      const grants = await locksOf(world).acquire('a', FIRST);
      const renewAll = () => [1, 2, 3].map(() => locksOf(world).renew('a', FIRST));
      expectEqual(await Promise.all(renewAll()), [grants, grants, grants]);
      const renewals = Promise.allSettled(renewAll());
      expectEqual(await locksOf(world).release('a', { owner: 'first' }), true);
      await renewals;
      expectEqual(await locksOf(world).list(), []);
    },
  },
  {
    name: 'a partitioned waiter loses the locks that it already had, and reacquires them before returning',
    run: async (world: World) => {
      const locks = locksOf(world);
      await locks.acquire('b', SECOND);
      const { client, connection } = world.connect('waiter');
      const waiter = trackSettlement(client.ownedLocks.acquire(['a', 'b'], FIRST));
      await waitForWaiters(world, 'b', 1);
      connection.cut = true;
      const [between] = await world.finish(locks.acquire('a', SECOND), 'the end of the session');
      connection.cut = false;
      await locks.release(['a', 'b'], { owner: 'second' });
      await world.until(() => waiter.settled, 'the waiter');
      expectTrue(waiter.value![0]!.token > between!.token, 'the waiter has a new token');
    },
  },
];
