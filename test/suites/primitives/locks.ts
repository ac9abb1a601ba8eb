/** Tests locks, including inspecting and force-releasing them. */

import { eventually } from '#support/waiting.ts';
import type { WaitReport } from '../../../packages/holdfast/src/client/waiting.ts';
import { HoldfastError } from '../../../packages/holdfast/src/model/errors.ts';
import { dropResponse, onMethod } from '../../../packages/holdfast/src/testing/verdicts.ts';
import { expectEqual, expectError, expectTrue } from '../expect.ts';
import { keepSession, type PrimitiveCase, trackSettlement, type World } from './world.ts';

export function lockCases(): readonly PrimitiveCase[] {
  return [
    ...LOCKS.map((one) => ({ group: 'lock', ...one })),
    ...RETRIES.map((one) => ({ group: 'lock with lost responses', ...one })),
    ...OPERATOR.map((one) => ({ group: 'lock inspection and forced release', ...one })),
  ];
}

/** Waits until the lock `a` has at least `length` waiters. */
async function waitForQueue(world: World, length: number): Promise<void> {
  const client = world.client('observer');
  while ((await world.finish(client.inspect('a'), 'the queue')).waiters.length < length) {
    await world.advance(world.ttlMs / 20);
  }
}

const LOCKS = [
  {
    name: 'withLock holds the lock during the callback, returns its result, and releases the lock',
    run: async (world: World) => {
      const locks = world.client();
      const result = await locks.withLock('orders/42', ({ token, signal, ensureHeld }) => {
        ensureHeld();
        expectTrue(token > 0 && !signal.aborted, "the grant has a token and isn't aborted");
        return 'done';
      });
      expectEqual(result, 'done');
      expectTrue((await locks.tryAcquire('orders/42')) !== undefined, 'free again');
    },
  },
  {
    name: "withLock rethrows the callback's error and still releases the lock",
    run: async (world: World) => {
      const locks = world.client();
      const thrown = await locks
        .withLock('a', () => {
          throw new RangeError('the callback failed');
        })
        .catch((error: unknown) => error);
      expectTrue(thrown instanceof RangeError, "the error is the callback's own");
      expectTrue((await locks.tryAcquire('a')) !== undefined, 'free again');
    },
  },
  {
    name: 'withLock throws lock-lost if the lock was lost before the callback returned',
    run: async (world: World) => {
      const locks = world.client();
      const promise = locks.withLock('a', async (grant) => {
        await world.fixture.backend.end(grant.sessionId);
        await world.until(() => !grant.held, 'the loss');
      });
      const error = await expectError(promise, 'lock-lost');
      expectEqual(error.details.reason, 'revoked');
    },
  },
  {
    name: 'waiters get the lock in FIFO order, with increasing tokens',
    run: async (world: World) => {
      const order: string[] = [];
      const tokens: number[] = [];
      const first = await world.client('p0').acquire('a');
      const waiting = [];
      for (const name of ['p1', 'p2', 'p3', 'p4']) {
        const grant = world.client(name).acquire('a');
        waiting.push(
          grant.then(async (held) => {
            order.push(name);
            tokens.push(held.token);
            await held.release();
          }),
        );
        await waitForQueue(world, waiting.length);
      }
      await first.release();
      await world.finish(Promise.all(waiting), 'all to have their turn');
      expectEqual(order, ['p1', 'p2', 'p3', 'p4']);
      for (const [i, token] of tokens.entries()) {
        expectTrue(token > (tokens[i - 1] ?? first.token), 'tokens increase');
      }
    },
  },
  {
    name: 'tasks in the same process exclude each other',
    run: async (world: World) => {
      const locks = world.client();
      let inside = 0;
      let most = 0;
      const task = () =>
        locks.withLock('a', async () => {
          inside++;
          most = Math.max(most, inside);
          await world.fixture.backend.status();
          inside--;
        });
      await world.finish(Promise.all(Array.from({ length: 10 }, task)), 'ten tasks');
      expectEqual(most, 1);
    },
  },
  {
    name: 'tryAcquire returns undefined immediately and leaves no lock request in the queue',
    run: async (world: World) => {
      const grant = await world.client('first').acquire('a');
      const second = world.client('second');
      expectEqual(await second.tryAcquire('a'), undefined);
      const { holders, waiters } = await second.inspect('a');
      expectEqual([holders.length, waiters.length], [1, 0]);
      await grant.release();
      expectTrue((await second.tryAcquire('a')) !== undefined, 'free now');
    },
  },
  {
    name: 'a wait that times out throws not-acquired and removes the lock request from the queue',
    run: async (world: World) => {
      const grant = await world.client('holder').acquire('a');
      const second = world.client('second');
      const attempt = second.acquire('a', { waitTimeout: world.ttlMs / 2 });
      const error = await expectError(world.finish(attempt, 'the wait to end'), 'not-acquired');
      expectTrue(error.message.includes('holder'), 'the message names who holds');
      await world.advance(world.ttlMs / 10);
      expectEqual((await second.inspect('a')).waiters.length, 0);
      grant.ensureHeld();
    },
  },
  {
    name: 'an aborted wait throws cancelled and leaves the queue',
    run: async (world: World) => {
      const grant = await world.client('holder').acquire('a');
      const controller = new AbortController();
      const waiting = trackSettlement(
        world.client('second').acquire('a', { signal: controller.signal }),
      );
      await world.advance(world.ttlMs / 10);
      controller.abort();
      await world.until(() => waiting.settled, 'the abort');
      expectTrue(HoldfastError.is(waiting.error, 'cancelled'), 'a typed error');
      await grant.release();
      await world.advance(world.ttlMs / 10);
      expectTrue((await world.client('third').tryAcquire('a')) !== undefined, 'the lock is free');
    },
  },
  {
    name: 'a waiter whose lease has expired queues again with a new session, and reports it',
    run: async (world: World) => {
      const first = await world.client('first').acquire('a');
      const { client, connection } = world.connect('second');
      const kept = await keepSession(client);
      const losses: unknown[] = [];
      const onWait = ({ lost }: WaitReport): void => {
        if (lost) losses.push(lost.details.reason);
      };
      const waiting = trackSettlement(client.acquire('a', { onWait }));
      await world.advance(world.ttlMs / 10);
      connection.cut = true;
      await world.until(() => !kept.held, 'the session to be lost');
      await world.until(() => losses.length > 0, 'the report');
      expectEqual(losses, ['unreachable']);
      await world.advance(world.ttlMs * 2);
      expectEqual(waiting.settled, false);
      connection.cut = false;
      await world.advance(world.ttlMs * 2);
      expectEqual(waiting.settled, false);
      first.ensureHeld();
      await first.release();
      await world.until(() => waiting.settled, 'its turn');
      expectTrue(waiting.value?.sessionId !== kept.sessionId, 'the session is new');
      expectTrue((waiting.value?.token ?? 0) > first.token, 'the token increased');
    },
  },
  {
    name: 'a waiter that leaves the queue does not let the next one overtake the holder',
    run: async (world: World) => {
      const first = await world.client('first').acquire('a');
      const controller = new AbortController();
      const second = trackSettlement(
        world.client('second').acquire('a', { signal: controller.signal }),
      );
      await world.advance(world.ttlMs / 10);
      const third = trackSettlement(world.client('third').acquire('a'));
      await world.advance(world.ttlMs / 10);
      controller.abort();
      await world.advance(world.ttlMs / 2);
      expectTrue(second.settled && !third.settled, 'the third one still waits');
      await first.release();
      await world.until(() => third.settled, 'the third to have its turn');
      third.value?.ensureHeld();
    },
  },
  {
    name: 'release is idempotent, and aborts the grant before the backend has responded',
    run: async (world: World) => {
      const grant = await world.client().acquire('a');
      const { signal } = grant;
      const releasing = Promise.all([grant.release(), grant.release()]);
      expectTrue(signal.aborted && !grant.held, 'ended first');
      await releasing;
      await grant.release();
      await expectError(
        Promise.resolve().then(() => grant.ensureHeld()),
        'lock-lost',
      );
    },
  },
  {
    name: 'a late release does not take the lock from the next holder',
    run: async (world: World) => {
      const locks = world.client();
      const first = await locks.acquire('a');
      await locks.forceRelease('a', { reason: 'a test' });
      const second = await world.client('second').acquire('a');
      await first.release();
      await world.advance(world.ttlMs / 10);
      second.ensureHeld();
      expectEqual((await locks.inspect('a')).holder?.token, second.token);
    },
  },
  {
    name: 'acquiring a lock within its own grant throws deadlock and leaves no lock request behind',
    run: async (world: World) => {
      const client = world.client();
      const rival = world.client('rival');
      await client.withLock('a', (within) =>
        expectError(client.acquire('a', { within }), 'deadlock'),
      );
      await rival.withLock('a', () => {});
      expectTrue((await rival.tryAcquire('a')) !== undefined, 'free');
    },
  },
  {
    name: 'locks with a common name prefix are independent',
    run: async (world: World) => {
      const locks = world.client();
      const child = await locks.acquire('orders/42');
      const parent = await locks.tryAcquire('orders');
      expectTrue(parent !== undefined, 'the parent name is free');
      await expectTrue(child.held, 'and the child is held');
      const rival = world.client('rival');
      expectEqual(await rival.tryAcquire('orders'), undefined);
      await parent?.release();
      await rival.acquire('orders');
    },
  },
  {
    name: 'the ownership check of a transaction succeeds only while the grant is held',
    run: async (world: World) => {
      const grant = await world.client().acquire('a');
      const write = () =>
        world.client('other').transact((transaction) => {
          transaction.require(grant);
          transaction.put('row', '');
        });
      await write();
      await grant.release();
      await expectError(write(), 'lock-lost');
    },
  },
  {
    name: 'lockDelay postpones the next grant after a lost lock, but not after a release',
    run: async (world: World) => {
      const delay = world.ttlMs * 2;
      const next = world.client('next');
      const clean = await world.client('clean').acquire('a', { lockDelay: delay });
      await clean.release();
      const { client, connection } = world.connect('unclean');
      const grant = await client.acquire('a', { lockDelay: delay });
      let grantedAtMs = 0;
      const acquiring = next.acquire('a');
      const waiting = trackSettlement(
        acquiring.finally(() => (grantedAtMs = world.fixture.clock.now())),
      );
      await world.advance(world.ttlMs / 10);
      connection.cut = true;
      const cutAtMs = world.fixture.clock.now();
      await world.until(() => !grant.held, 'the loss');
      await world.until(() => waiting.settled, 'the delay to end');
      waiting.value?.ensureHeld();
      // The delay starts when the lease expires, which is always after the connection was cut.
      expectTrue(grantedAtMs - cutAtMs >= delay, 'the next grant comes after the delay');
    },
  },
];

const RETRIES = [
  {
    name: 'an acquire whose response was lost returns one grant with its original token',
    run: async (world: World) => {
      const { client, connection } = world.connect('p');
      await keepSession(client);
      connection.responsesToLose = 1;
      const grant = await world.finish(client.acquire('a'), 'the retry');
      const { holders, waiters } = await world.client('other').inspect('a');
      expectEqual([holders.length, waiters.length], [1, 0]);
      expectEqual(holders[0]?.token, grant.token);
      await grant.release();
      await world.advance(world.ttlMs);
      expectTrue((await world.client('x').tryAcquire('a')) !== undefined, 'free');
    },
  },
  {
    name: 'a release whose response was lost only takes effect once',
    run: async (world: World) => {
      const { client, connection } = world.connect('p');
      const grant = await client.acquire('a');
      connection.responsesToLose = 1;
      await world.finish(grant.release(), 'the retry');
      const next = await client.acquire('a');
      expectTrue(next.token > grant.token, 'a new lock request');
    },
  },
  {
    name: "aborting an acquire whose response was lost doesn't leave a lock request behind",
    run: async (world: World) => {
      const { client, connection } = world.connect('p');
      await keepSession(client);
      const lossy = connection.inject(onMethod('apply', dropResponse()));
      const controller = new AbortController();
      const attempt = trackSettlement(client.acquire('a', { signal: controller.signal }));
      await eventually(() => lossy.hits > 0, 'the response to be lost');
      controller.abort();
      lossy.uninstall();
      await world.until(() => attempt.settled, 'the abort');
      await world.advance(world.ttlMs);
      const grant = await world.client('other').tryAcquire('a');
      expectTrue(grant !== undefined, 'the queue is empty');
    },
  },
];

const OPERATOR = [
  {
    name: 'a waiter gets reports about the holder and its position in the queue',
    run: async (world: World) => {
      const grant = await world.client('holder').acquire('a');
      const reports: [string | undefined, number][] = [];
      const waiting = trackSettlement(
        world.client('second').acquire('a', {
          onWait: ({ holder, ahead }) => void reports.push([holder?.holder, ahead]),
        }),
      );
      await world.until(() => reports.length > 0, 'a report');
      expectEqual(reports[0], ['holder', 1]);
      await grant.release();
      await world.until(() => waiting.settled, 'its turn');
    },
  },
  {
    name: 'inspect returns the holder with its remaining TTL, and the waiters in order',
    run: async (world: World) => {
      const grant = await world.client('holder').acquire('a');
      trackSettlement(
        world
          .client('second')
          .acquire('a')
          .then((held) => held.release()),
      );
      await world.advance(world.ttlMs / 10);
      const { holder, waiters } = await world.client('operator').inspect('a');
      expectEqual(holder?.holder, 'holder');
      expectEqual(holder?.token, grant.token);
      expectTrue(typeof holder?.heldSinceMs === 'number', 'since when');
      expectTrue((holder?.ttlLeftMs ?? 0) > 0, 'what is left');
      expectEqual(
        waiters.map(({ holder: who }) => who),
        ['second'],
      );
      await grant.release();
      await world.advance(world.ttlMs / 10);
    },
  },
  {
    name: 'forceRelease tells the holder the reason, and frees the lock for the next caller',
    run: async (world: World) => {
      const grant = await world.client('holder').acquire('a');
      const { signal } = grant;
      const operator = world.client('operator');
      expectEqual(await operator.forceRelease('a', { reason: 'stuck' }), true);
      await world.until(() => signal.aborted, 'the holder to be told');
      expectEqual(grant.lossReason, 'broken');
      expectTrue(String(signal.reason).includes('stuck'), 'the reason');
      const next = await world.client('next').acquire('a');
      expectTrue(next.token > grant.token, 'the token increased');
      expectEqual(await operator.forceRelease('b', { reason: 'not held' }), false);
    },
  },
  {
    name: 'a holder notices a forced release by its next renewal',
    run: async (world: World) => {
      const grant = await world.client('holder').acquire('a');
      await world.client('operator').forceRelease('a', { reason: '' });
      await world.until(() => !grant.held, 'the loss');
      expectEqual(grant.lossReason, 'broken');
    },
  },
];
