/** Test cases for a single guard call: locking, handle lifetime, cancellation, and events. */
import assert from 'node:assert/strict';
import { andThen } from './and-then.ts';
import { allowTimeFor, type Case, LOCK, OTHER_LOCK } from './scene.ts';

const FAILURE = new Error('the callback failed');

function fail(): never {
  throw FAILURE;
}

export const CALL_CASES: readonly Case[] = [
  {
    name: 'concurrent withLock calls all take effect and return their results',
    needs: ['withLock'],
    async run(scene) {
      const calls = [1, 2, 3].map((result) =>
        scene.guard.withLock(LOCK, (handle) => andThen(scene.append(handle, 'x'), () => result)),
      );
      assert.deepEqual(await Promise.all(calls), [1, 2, 3]);
      assert.equal(await scene.value(), 'xxx');
    },
  },
  {
    name: "a callback's error reaches the caller, and the next holder can proceed",
    needs: ['withLock'],
    async run(scene) {
      await assert.rejects(
        scene.guard.withLock(LOCK, (handle) => andThen(scene.fixture.read(handle, 'a'), fail)),
        FAILURE,
      );
      await scene.guard.withLock(LOCK, (handle) => scene.append(handle, 'x'));
      assert.equal(await scene.value(), 'x');
    },
  },
  {
    name: 'a nested call for the same lock fails instead of hanging',
    needs: ['withLock', 'asyncCallback'],
    async run({ guard }) {
      const nested = async () => await guard.withLock(LOCK, () => {});
      await assert.rejects(guard.withLock(LOCK, nested), { code: 'deadlock' });
    },
  },
  {
    name: "a call with several locks raises each lock's high-water mark",
    needs: ['withLock', 'multiLock', 'names'],
    async run(scene) {
      const older = { a: await scene.grant(), b: await scene.grant(OTHER_LOCK) };
      await scene.guard.withLock([OTHER_LOCK, LOCK], (handle) =>
        andThen(scene.fixture.write(handle, 'a', 'new'), () =>
          scene.fixture.write(handle, 'b', 'new'),
        ),
      );
      for (const [name, grant] of Object.entries(older)) {
        await assert.rejects(scene.write(grant, 'rejected', name), { code: 'stale-token' });
        assert.equal(await scene.value(name), 'new');
      }
    },
  },
  {
    name: "a callback that lost its lock can't write or block the next holder",
    needs: ['withLock', 'asyncCallback'],
    async run(scene) {
      const [hasLost, wake] = [Promise.withResolvers<void>(), Promise.withResolvers<void>()];
      const older = scene.guard.withLock(LOCK, (handle) =>
        scene.append(handle, '0', async () => {
          await scene.locks.forceRelease(LOCK, { reason: 'a test of the guard' });
          hasLost.resolve();
          await wake.promise;
        }),
      );
      await Promise.race([older, hasLost.promise]);
      await scene.guard.withLock(LOCK, (handle) => scene.append(handle, '1')).finally(wake.resolve);
      await assert.rejects(older, { code: /^(lock-lost|stale-token)$/ });
      assert.equal(await scene.value(), '1');
    },
  },
  {
    name: 'writes are rolled back if the callback throws',
    needs: ['rollback'],
    async run(scene) {
      const callback = (handle: unknown) => andThen(scene.append(handle, 'x'), fail);
      await assert.rejects(
        scene.guard.withFence(await scene.grant(), callback, { lock: LOCK }),
        FAILURE,
      );
      assert.equal(await scene.value(), undefined);
    },
  },
  {
    name: "a handle can't be used after its callback finishes",
    needs: ['lifetime'],
    async run(scene) {
      const [handle] = await scene.guard.withFence(await scene.grant(), (given) => [given], {
        lock: LOCK,
      });
      await assert.rejects(async () => scene.fixture.write(handle, 'a', 'late'));
      assert.equal(await scene.value(), undefined);
    },
  },
  {
    name: "a closed guard doesn't run the callback",
    needs: ['lifetime'],
    async run(scene) {
      const { guard } = scene;
      await scene.closeGuards();
      const call = guard.withFence(
        await scene.grant(),
        () => assert.fail("The callback shouldn't have run."),
        {
          lock: LOCK,
        },
      );
      await assert.rejects(call, { code: 'closed' });
    },
  },
  {
    name: "an aborted call doesn't run the callback",
    needs: ['signal'],
    async run(scene) {
      const options = { lock: LOCK, signal: AbortSignal.abort() };
      const call = scene.guard.withFence(
        await scene.grant(),
        () => assert.fail("The callback shouldn't have run."),
        options,
      );
      await assert.rejects(call, { code: 'cancelled', outcome: 'rejected' });
    },
  },
  {
    name: "a call that's aborted midway blocks further writes and waits for its callback",
    needs: ['signal', 'interruption', 'asyncCallback'],
    async run(scene) {
      const controller = new AbortController();
      let hasWoken = false;
      const pause = async (): Promise<void> => {
        controller.abort();
        await allowTimeFor(call);
        hasWoken = true;
      };
      const options = { lock: LOCK, signal: controller.signal };
      const call: Promise<unknown> = scene.guard.withFence(
        await scene.grant(),
        (handle) => scene.append(handle, 'x', pause),
        options,
      );
      await assert.rejects(call, { code: 'cancelled' });
      assert.ok(hasWoken, 'The call settled before its callback finished.');
      assert.equal(await scene.value(), undefined);
    },
  },
  {
    name: 'accepted and rejected tokens are reported',
    needs: ['reports', 'grantData'],
    async run(scene) {
      const grant = await scene.variants();
      await scene.write(grant({ token: 34 }), 'new');
      await scene.expectRejection(grant({ token: 33 }));
      assert.deepEqual([...new Set(scene.acceptances.map(({ token }) => token))], [34]);
      const rejections = scene.rejections.map(({ token, mark, error }) => [
        token,
        mark,
        error.code,
        error.outcome,
      ]);
      assert.deepEqual(rejections, [[33, 34, 'stale-token', 'rejected']]);
    },
  },
];
