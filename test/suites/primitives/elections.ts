/**
 * Checks that each election term has one leader, that terms increase, and that every leader has a
 * lock request.
 */
import type { Leader } from '../../../packages/holdfast/src/client/primitives/election.ts';
import { expectEqual, expectError, expectTrue } from '../expect.ts';
import { keepSession, type PrimitiveCase, trackSettlement, type World } from './world.ts';

export function electionCases(): readonly PrimitiveCase[] {
  return ELECTIONS.map((one) => ({ group: 'election', ...one }));
}

/** Observes an election until `stop` is called, and records the leaders. */
function watching(world: World, name: string) {
  const seen: (Leader | undefined)[] = [];
  const controller = new AbortController();
  const { signal } = controller;
  const run = async (): Promise<void> => {
    for await (const leader of world.client('observer').election(name).observe({ signal })) {
      seen.push(leader);
    }
  };
  const done = run();
  return { seen, stop: () => controller.abort(), done };
}

const ELECTIONS = [
  {
    name: 'the next candidate leads when the first one resigns, with a higher token',
    run: async (world: World) => {
      const first = await world.client('a').election('e').campaign({ value: 'A' });
      const second = trackSettlement(world.client('b').election('e').campaign({ value: 'B' }));
      await world.advance(world.ttlMs / 10);
      expectEqual(second.settled, false);
      await first.resign();
      await world.until(() => second.settled, 'the second to lead');
      expectTrue((second.value?.token ?? 0) > first.token, 'the token increased');
      expectEqual(first.held, false);
    },
  },
  {
    name: 'a candidate whose lease expired while waiting becomes the leader with a new session',
    run: async (world: World) => {
      const first = await world.client('a').election('e').campaign();
      const { client, connection } = world.connect('b');
      const kept = await keepSession(client);
      const waiting = trackSettlement(client.election('e').campaign());
      await world.advance(world.ttlMs / 10);
      connection.cut = true;
      await world.until(() => !kept.held, 'the session to be lost');
      connection.cut = false;
      await first.resign();
      await world.until(() => waiting.settled, 'the candidate to lead');
      expectTrue(waiting.value?.sessionId !== kept.sessionId, 'the session is new');
      waiting.value?.ensureHeld();
    },
  },
  {
    name: 'observers see every leader and its proclamations, with increasing terms',
    run: async (world: World) => {
      const { seen, stop, done } = watching(world, 'e');
      await world.until(() => seen.length === 1, 'no leader yet');
      const first = await world.client('a').election('e').campaign({ value: 'A' });
      await world.until(() => seen.length === 2, 'the first leader');
      await first.proclaim('A2');
      await world.until(() => seen.length === 3, 'what it proclaims');
      const second = trackSettlement(world.client('b').election('e').campaign({ value: 'B' }));
      await world.advance(world.ttlMs / 10);
      await first.resign();
      await world.until(() => seen.length === 4, 'the second leader');
      await world.until(() => second.settled, 'the second leader to know');
      expectEqual(
        seen.map((leader) => leader?.value),
        [undefined, 'A', 'A2', 'B'],
      );
      expectEqual(seen[3]?.token, second.value?.token);
      expectTrue(seen[3]!.token > seen[2]!.token, 'the second leader has a higher token');
      stop();
      await done;
    },
  },
  {
    name: 'a former leader cannot proclaim',
    run: async (world: World) => {
      const leader = await world.client('a').election('e').campaign();
      await world.client('operator').forceRelease('e', { reason: 'a test' });
      await expectError(leader.proclaim('x'), 'lock-lost');
      const other = await world.client('b').election('e').campaign();
      await other.resign();
      await expectError(other.proclaim('x'), 'lock-lost');
    },
  },
  {
    name: 'a proclamation whose response was lost succeeds in the same term',
    run: async (world: World) => {
      const { client, connection } = world.connect('a');
      const leader = await client.election('e').campaign({ value: '1' });
      connection.responsesToLose = 1;
      await world.finish(leader.proclaim('2'), 'the retry');
      const now = await world.client('b').election('e').leader();
      expectEqual([now?.value, now?.token], ['2', leader.token]);
    },
  },
  {
    name: 'a campaign whose response was lost only creates one candidate',
    run: async (world: World) => {
      const { client, connection } = world.connect('a');
      await keepSession(client);
      connection.responsesToLose = 1;
      const leader = await world.finish(client.election('e').campaign({ value: '1' }), 'the retry');
      await leader.resign();
      expectEqual(await world.client('b').election('e').leader(), undefined);
    },
  },
  {
    name: "a waiting candidate isn't mistaken for the leader if its value looks like a lock record",
    run: async (world: World) => {
      const value = '{"holder":"x","held":1,"holdfast-held":1}';
      const first = await world.client('a').election('e').campaign({ value });
      const second = trackSettlement(world.client('b').election('e').campaign({ value }));
      await world.advance(world.ttlMs / 10);
      const third = trackSettlement(world.client('c').election('e').campaign({ value }));
      await world.advance(world.ttlMs / 10);
      await world.fixture.backend.end(await sessionOfSecond(world));
      await world.advance(world.ttlMs / 2);
      expectEqual(third.settled, false);
      await first.resign();
      await world.until(() => third.settled, 'the third to lead');
      expectTrue(second.error !== undefined || !second.settled, 'the second one does not lead');
    },
  },
];

async function sessionOfSecond(world: World): Promise<string> {
  const { waiters } = await world.client('looker').inspect('e');
  return waiters[0]!.session;
}
