/** Tests session renewal and lost leases. */

import { statsOf } from '#support/client-stats.ts';
import { HoldfastError } from '../../../packages/holdfast/src/model/errors.ts';
import { expectEqual, expectError, expectTrue } from '../expect.ts';
import type { PrimitiveCase, World } from './world.ts';

export function sessionCases(): readonly PrimitiveCase[] {
  return SESSIONS.map((one) => ({ group: 'session', ...one }));
}

const SESSIONS = [
  {
    name: 'a session outlives its TTL while it renews its lease',
    run: async (world: World) => {
      const grant = await world.client().acquire('a');
      await world.advance(world.ttlMs * 4);
      grant.ensureHeld();
      const rival = await world.client('rival').tryAcquire('a');
      expectEqual(rival, undefined, 'a rival');
    },
  },
  {
    name: 'a partitioned holder loses its grant before the backend grants the lock again',
    run: async (world: World) => {
      const { client, connection } = world.connect('first');
      const grant = await client.acquire('a');
      const { signal } = grant;
      const next = world.client('next').acquire('a');
      let overlap = false;
      void next.then(() => {
        overlap = !signal.aborted || grant.held;
      });
      connection.cut = true;
      const second = await world.finish(next, 'the lock to be free');
      expectTrue(
        !overlap,
        'the first holder still thought it had the lock when the second acquired it',
      );
      expectEqual(grant.lossReason, 'unreachable');
      expectTrue(second.token > grant.token, 'the token increased');
      expectTrue(HoldfastError.is(signal.reason, 'lock-lost'), 'the signal carries the loss');
    },
  },
  {
    name: "losing a renewal's response doesn't lose the lease",
    run: async (world: World) => {
      const { client, connection } = world.connect('first');
      const grant = await client.acquire('a');
      for (let i = 0; i < 6; i++) {
        connection.responsesToLose = 1;
        await world.advance(world.ttlMs / 2);
      }
      grant.ensureHeld();
    },
  },
  {
    name: 'a holder finds out at its next renewal that its lease was revoked',
    run: async (world: World) => {
      const client = world.client();
      const grant = await client.acquire('a');
      await world.fixture.backend.end(grant.sessionId);
      await world.until(() => !grant.held, 'the loss');
      expectEqual(grant.lossReason, 'revoked');
      expectEqual(statsOf(client).sessions, 0);
    },
  },
  {
    name: 'after losing a lock, a client can reacquire it with a new session and a higher token',
    run: async (world: World) => {
      const client = world.client();
      const grant = await client.acquire('a');
      await world.fixture.backend.end(grant.sessionId);
      await world.until(() => !grant.held, 'the loss');
      const again = await client.acquire('a');
      expectTrue(again.token > grant.token, 'the token increased');
      expectTrue(again.sessionId !== grant.sessionId, 'the session is new');
    },
  },
  {
    name: 'an unhealthy process lets its lease expire and reports the reason',
    run: async (world: World) => {
      let healthy = true;
      const client = world.client('sick', { health: { healthy: () => healthy } });
      const grant = await client.acquire('a');
      await world.advance(world.ttlMs * 2);
      grant.ensureHeld();
      healthy = false;
      await world.until(() => !grant.held, 'the loss');
      expectEqual(grant.lossReason, 'unhealthy');
    },
  },
  {
    name: "ending one of a client's sessions doesn't affect the others",
    run: async (world: World) => {
      const client = world.client();
      const one = await client.acquire('a');
      const other = await client.acquire('b', { ttl: world.ttlMs * 2 });
      expectTrue(one.sessionId !== other.sessionId, 'the sessions differ');
      await world.fixture.backend.end(one.sessionId);
      await world.until(() => !one.held, 'the loss');
      expectEqual(one.lossReason, 'revoked');
      other.ensureHeld();
    },
  },
  {
    name: 'a client that holds no locks stops sending requests after one TTL',
    run: async (world: World) => {
      const { client, connection } = world.connect('idle');
      await client.withLock('a', () => {});
      await world.advance(world.ttlMs);
      const calls = connection.calls();
      await world.advance(world.ttlMs);
      expectEqual([connection.calls(), statsOf(client).sessions], [calls, 0]);
    },
  },
  {
    name: 'closing a client releases its locks immediately',
    run: async (world: World) => {
      const first = world.client('first');
      const grant = await first.acquire('a');
      await first.close();
      expectEqual(grant.held, false);
      const second = await world.client('second').tryAcquire('a');
      expectTrue(second !== undefined, 'the lock is free');
      await expectError(first.acquire('a'), 'closed');
    },
  },
];
