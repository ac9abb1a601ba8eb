/** Checks that a distribution runs each name on one replica, even after faults and changes. */
import { once } from 'node:events';
import type { Grant } from '../../../packages/holdfast/src/client/grant.ts';
import { expectEqual, expectTrue } from '../expect.ts';
import { type PrimitiveCase, trackSettlement, type World } from './world.ts';

export function distributionCases(): readonly PrimitiveCase[] {
  return DISTRIBUTIONS.map((one) => ({ group: 'distribution', ...one }));
}

const NAMES = [...'abcdef'];

interface ReplicaOptions {
  readonly distributionName?: string;
  /** The callback doesn't return until this promise resolves. */
  readonly cleanUp?: Promise<void>;
}

function startReplica(world: World, names: readonly string[], options: ReplicaOptions = {}) {
  const { client, connection } = world.connect('replica');
  const runs: { name: string; grant: Grant }[] = [];
  const distribution = client.distribute(
    options.distributionName ?? 's',
    names,
    async (name, grant) => {
      runs.push({ name, grant });
      await once(grant.signal, 'abort');
      await options.cleanUp;
    },
  );
  const held = (): string[] =>
    runs
      .filter(({ grant }) => grant.held)
      .map(({ name }) => name)
      .sort();
  return { client, connection, distribution, runs, held };
}

type Replica = ReturnType<typeof startReplica>;

/**
 * Waits until each replica holds `count` names, and checks that no name has two holders along the
 * way.
 */
function untilEachHolds(world: World, replicas: readonly Replica[], count: number): Promise<void> {
  return world.until(() => {
    const all = replicas.flatMap(({ held }) => held());
    expectEqual(new Set(all).size, all.length);
    return replicas.every(({ held }) => held().length === count);
  }, `each replica to hold ${count} names`);
}

async function startPair(world: World): Promise<[Replica, Replica]> {
  const pair: [Replica, Replica] = [startReplica(world, NAMES), startReplica(world, NAMES)];
  await untilEachHolds(world, pair, 3);
  return pair;
}

const DISTRIBUTIONS: readonly Omit<PrimitiveCase, 'group'>[] = [
  {
    name: 'three replicas each take one of three names, and then only send renewals',
    async run(world) {
      const replicas = [1, 2, 3].map(() => startReplica(world, ['a', 'b', 'c']));
      await untilEachHolds(world, replicas, 1);
      await world.advance(world.ttlMs / 2);
      const count = () =>
        replicas.map(({ connection }) => connection.calls() - connection.calls('renew'));
      const before = count();
      await world.advance(world.ttlMs);
      expectEqual(count(), before);
    },
  },
  {
    name: 'replicas with different lists cover all names, and each only runs names from its own list',
    async run(world) {
      const lists = [[...'abcd'], [...'cdef'], [...'cd']];
      const replicas = lists.map((list) => startReplica(world, list));
      await untilEachHolds(world, replicas, 2);
      expectEqual(
        replicas.map(({ held }) => held().join('')),
        ['ab', 'ef', 'cd'],
      );
      for (const [at, { runs }] of replicas.entries())
        expectEqual(runs.filter(({ name }) => !lists[at]!.includes(name)).length, 0);
    },
  },
  {
    name: 'a name keeps running for as long as any replica lists it',
    async run(world) {
      const [first, second] = await startPair(world);
      first.distribution.update([...'uvwxyz']);
      await untilEachHolds(world, [first, second], 6);
      expectEqual([first.held(), second.held()], [[...'uvwxyz'], NAMES]);
      second.distribution.update([]);
      await untilEachHolds(world, [second], 0);
    },
  },
  {
    name: "a name that's removed and immediately added back is restarted",
    async run(world) {
      const replica = startReplica(world, ['a']);
      await untilEachHolds(world, [replica], 1);
      replica.distribution.update([]);
      replica.distribution.update(['a']);
      await world.until(() => replica.runs.length === 2, 'the second run');
    },
  },
  {
    name: 'a partitioned replica loses its names, and gets a share again when it reconnects',
    async run(world) {
      const [first, second] = await startPair(world);
      first.connection.cut = true;
      await untilEachHolds(world, [second], 6);
      expectEqual(first.held(), []);
      first.connection.cut = false;
      await untilEachHolds(world, [first, second], 3);
    },
  },
  {
    name: 'after an outage, replicas run the list of names that was set during the outage',
    async run(world) {
      const pair = await startPair(world);
      for (const { connection } of pair) connection.cut = true;
      await untilEachHolds(world, pair, 0);
      for (const { distribution } of pair) distribution.update([...NAMES, 'g', 'h']);
      for (const { connection } of pair) connection.cut = false;
      await untilEachHolds(world, pair, 4);
    },
  },
  {
    name: "a callback that's slow to stop keeps its name, and a drain waits for it",
    async run(world) {
      const cleanUp = Promise.withResolvers<void>();
      const slow = startReplica(world, NAMES, { cleanUp: cleanUp.promise });
      await untilEachHolds(world, [slow], 6);
      const next = startReplica(world, NAMES);
      const closing = trackSettlement(slow.client.close({ drain: '1h' }));
      await world.advance(world.ttlMs / 2);
      expectTrue(
        slow.runs.every(({ grant }) => grant.signal.aborted),
        'every callback was aborted',
      );
      expectEqual([slow.held(), next.held(), closing.settled], [NAMES, [], false]);
      cleanUp.resolve();
      await untilEachHolds(world, [next], 6);
      await world.until(() => closing.settled, 'the end of the drain');
    },
  },
  {
    name: "stop hands off a replica's names even though its session stays open",
    async run(world) {
      const [first, second] = await startPair(world);
      await first.client.acquire('other');
      await world.finish(first.distribution.stop(), 'the stop');
      await untilEachHolds(world, [second], 6);
    },
  },
  {
    name: "names with special characters work, and separate distributions don't interfere",
    async run(world) {
      const names = ['a', 'a/a', 'a%2Fa', '/', ' ', '..', '.holdfast', '.holdfast/a', '{ü}*\n🦊'];
      const replicas = ['s', 's/a'].map((distributionName) =>
        startReplica(world, names, { distributionName }),
      );
      for (const replica of replicas) await untilEachHolds(world, [replica], names.length);
      for (const { held } of replicas) expectEqual(held(), [...names].sort());
    },
  },
];
