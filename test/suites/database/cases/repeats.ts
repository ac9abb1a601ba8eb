/** Tests when the guard retries a callback, and when it must not. */
import assert from 'node:assert/strict';
import { HoldfastError } from '../../../../packages/holdfast/src/index.ts';
import { type Case, cases, fails, type Scene, stayInside } from '../scene.ts';

type RunTransaction = (name: string, callback: (tx: unknown) => Promise<void>) => Promise<unknown>;

/**
 * Makes two calls collide by updating two counters in opposite orders. Checks that a call's sale is
 * stored once if the call succeeded, and not at all if it failed.
 */
async function collide(
  { client, server, a, b, sell }: Scene,
  call: RunTransaction,
): Promise<{ codes: string[]; runs: number }> {
  let runs = 0;
  await server.addCounters([a, b]);
  const begin = (first: string, second: string) =>
    stayInside((stay) =>
      call(first, async (tx) => {
        runs++;
        await sell(tx, first);
        await client.raise(tx, first);
        await stay();
        await client.raise(tx, second);
      }),
    );
  const calls = [await begin(a, b), await begin(b, a)];
  const codes = await Promise.all(
    calls.map((resume) =>
      resume().then(
        () => 'done',
        (error) => error.code,
      ),
    ),
  );
  assert.deepEqual(
    (await server.readCustomers(a)).sort(),
    [a, b].filter((_, at) => codes[at] === 'done'),
  );
  return { codes: codes.sort(), runs };
}

export const REPEAT_CASES: Case[] = [
  ...cases(['conflicts between transactions'], {
    async "withLock reports a conflict, and doesn't retry the callback by default"(scene) {
      const { codes, runs } = await collide(scene, scene.holdfast.withLock);
      assert.deepEqual([codes[0], runs], ['conflict', 2]);
    },
    async 'withLock retries after a conflict if retryTransaction is set'(scene) {
      const { codes, runs } = await collide(scene, (name, callback) =>
        scene.holdfast.withLock(name, callback, { retryTransaction: true }),
      );
      assert.deepEqual([codes, runs > 2], [['done', 'done'], true]);
    },
    async "a transaction conflict doesn't use up a job's retries"(scene) {
      const holdfast = await scene.open({ locks: scene.locks });
      const { codes } = await collide(scene, (name, callback) =>
        holdfast
          .defineJob(name, (_, job) => job.complete(callback), { retries: 0 })
          .enqueueAndWait(undefined, { id: 'one' }),
      );
      assert.deepEqual(codes, ['done', 'done']);
    },
    async 'withIdempotencyKey retries after a conflict, unless the ORM tracks entity changes'(
      scene,
    ) {
      const { codes, runs } = await collide(scene, scene.holdfast.withIdempotencyKey);
      if (scene.tracksChanges) assert.deepEqual([codes[0], runs], ['conflict', 2]);
      else assert.deepEqual(codes, ['done', 'done']);
    },
  }),
  ...cases(['jobs', 'async callbacks'], {
    async 'withIdempotencyKey retries after a lost connection, unless the ORM tracks entity changes'({
      holdfast,
      client,
      tracksChanges,
      a,
      sell,
      expectSales,
    }) {
      let runs = 0;
      const call = holdfast.withIdempotencyKey(a, async (tx) => {
        await sell(tx, `run ${++runs}`);
        if (runs === 1) await client.cut(tx, a);
      });
      if (!tracksChanges) return await call.then(() => expectSales('run 2'));
      await assert.rejects(call, { outcome: 'rejected', message: /retryTransaction: true/ });
      assert.equal(runs, 1);
      await expectSales();
    },
  }),
  ...cases([], {
    async "a conflict thrown by the callback itself isn't retried"({ holdfast, a }) {
      let runs = 0;
      const callback = (): never => {
        runs++;
        throw new HoldfastError('conflict', 'of another service');
      };
      await fails(holdfast.withLock(a, callback, { retryTransaction: true }), 'conflict');
      assert.equal(runs, 1);
    },
  }),
];
