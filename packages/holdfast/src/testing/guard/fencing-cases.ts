/** Test cases for which lock holders a guard accepts, both sequentially and concurrently. */
import assert from 'node:assert/strict';
import { sleep } from '../../base/clock.ts';
import { systemClock } from '../../base/node/system.ts';
import { TOKEN_MAX } from '../../model/token.ts';
import { allowTimeFor, type Case, LOCK, OTHER_LOCK, type Scene } from './scene.ts';
import type { GuardUnderTest } from './subject.ts';

/** How many different delays to try, in microtasks. It's more than one write takes in memory. */
const OFFSETS = 16;
/**
 * Repetition limits. A slow resource runs `min` times, and a fast one runs up to `max` times within
 * `ms`.
 */
const TAKEOVERS = { min: 4, max: 2 * OFFSETS ** 2, ms: 1_500 };
const WRITES = { min: 6, max: 50, ms: 20 };

export const FENCING_CASES: readonly Case[] = [
  {
    name: 'a holder can write repeatedly, and the next holder reads the last value',
    async run(scene) {
      const grant = await scene.grant();
      assert.equal(await scene.read(grant), undefined);
      for (const value of ['one', 'two']) await scene.write(grant, value);
      assert.equal(await scene.value(), 'two');
    },
  },
  {
    name: 'older holders are rejected after a newer holder writes',
    async run(scene) {
      const oldest = await scene.grant();
      const [older, newer] = await scene.olderAndNewer();
      await scene.write(oldest, 'old');
      await scene.write(newer, 'new');
      await scene.expectRejection(oldest);
      await scene.expectRejection(older);
      assert.equal(await scene.value(), 'new');
    },
  },
  {
    name: 'an older holder is rejected even if the newer holder has only read',
    async run(scene) {
      const [older, newer] = await scene.olderAndNewer();
      await scene.read(newer);
      await scene.expectRejection(older);
      assert.equal(await scene.value(), undefined);
    },
  },
  {
    name: 'the high-water mark survives reopening the guard',
    async run(scene) {
      const [older, newer] = await scene.olderAndNewer();
      await scene.write(newer, 'new');
      await scene.closeGuards();
      await scene.open();
      await scene.expectRejection(older);
      assert.equal(await scene.value(), 'new');
    },
  },
  {
    name: 'a guard sees a high-water mark that another guard raised',
    needs: ['sharing'],
    async run(scene) {
      const [older, newer] = await scene.olderAndNewer();
      await scene.write(older, 'old');
      const other = await scene.open();
      await other.withFence(newer, (handle) => scene.fixture.write(handle, 'a', 'new'), {
        lock: LOCK,
      });
      await scene.expectRejection(older);
      assert.equal(await scene.value(), 'new');
    },
  },
  {
    name: 'each lock has its own high-water mark',
    needs: ['names'],
    async run(scene) {
      const older = await scene.grant(OTHER_LOCK);
      await scene.write(await scene.grant(), 'one');
      await scene.write(older, 'two', 'b');
      assert.deepEqual([await scene.value('a'), await scene.value('b')], ['one', 'two']);
    },
  },
  {
    name: 'malformed grants and grants for a different lock are rejected',
    needs: ['verification'],
    async run(scene) {
      await scene.expectRejection(await scene.grant(OTHER_LOCK), 'wrong-lock');
      await scene.expectRejection('nonsense', 'invalid-token');
      assert.equal(await scene.value(), undefined);
    },
  },
  {
    name: 'tokens are compared numerically, without losing precision up to the maximum',
    needs: ['grantData'],
    async run(scene) {
      const grant = await scene.variants();
      for (const token of [9, 10, TOKEN_MAX]) await scene.write(grant({ token }), 'new');
      await scene.expectRejection(grant({ token: TOKEN_MAX - 1 }));
    },
  },
  {
    name: 'the same token from another session and any token from another backend are rejected',
    needs: ['grantData'],
    async run(scene) {
      const grant = await scene.variants();
      await scene.write(grant(), 'first');
      await scene.expectRejection(grant({ sessionId: 'other' }));
      await scene.expectRejection(
        grant({ backendId: 'other', token: TOKEN_MAX }),
        'backend-mismatch',
      );
      assert.equal(await scene.value(), 'first');
    },
  },
  ...(['older', 'newer'] as const).flatMap((first) =>
    [false, true].map(
      (hasMark): Case => ({
        name: `no update is lost if the ${first} holder pauses after its read, ${hasMark ? 'with' : 'without'} an existing high-water mark`,
        needs: ['ordering', 'asyncCallback'],
        run: (scene) => overlap(scene, first, hasMark),
      }),
    ),
  ),
  {
    name: 'racing holders take effect in token order',
    needs: ['ordering'],
    async run(scene) {
      const guards = [scene.guard, await scene.open()];
      const grants = [...(await scene.olderAndNewer()), ...(await scene.olderAndNewer())];
      const calls = grants.map((grant, index) =>
        guards[index % 2]!.withFence(grant, (handle) => scene.append(handle, `${index}`), {
          lock: LOCK,
        }),
      );
      await expectOrder(scene, calls);
    },
  },
  {
    name: "a newer holder's reads are stable while an older holder writes continuously",
    needs: ['ordering', 'asyncCallback'],
    async run(scene) {
      const other = await scene.open();
      await repeat(TAKEOVERS, (round) => takeOver(scene, other, round));
    },
  },
  {
    name: 'no update is lost if the callback tries to commit by itself',
    needs: ['ordering', 'rollback', 'transactionControl', 'asyncCallback'],
    async run(scene) {
      const { fixture } = scene;
      assert.ok(
        fixture.commit,
        'The fixture has no `commit` method. Add one, or give a reason in `lacks.transactionControl`.',
      );
      const commit = async (handle: unknown) => fixture.commit?.(handle);
      const [older, newer] = await scene.olderAndNewer();
      const other = await scene.open();
      const hasRead = Promise.withResolvers<void>();
      const second = hasRead.promise.then(() =>
        other.withFence(newer, (handle) => scene.append(handle, '1'), { lock: LOCK }),
      );
      const callback = async (handle: unknown): Promise<void> => {
        await commit(handle).catch(() => {});
        await scene.append(handle, '0', () => {
          hasRead.resolve();
          return allowTimeFor(second);
        });
      };
      const first = scene.guard.withFence(older, callback, { lock: LOCK }).finally(hasRead.resolve);
      await expectOrder(scene, [first, second]);
    },
  },
];

/**
 * Looks for a race between the token check and the write. The number of writes is capped, because a
 * guard may wait for them to finish.
 */
async function takeOver(
  scene: Scene,
  other: GuardUnderTest<unknown>,
  round: number,
): Promise<void> {
  const { fixture } = scene;
  const [older, newer] = await scene.olderAndNewer();
  const writeMs = Promise.withResolvers<number>();
  const keepWriting = (handle: unknown) =>
    repeat(WRITES, async (index) => {
      const startMs = systemClock.now();
      await fixture.write(handle, 'a', `${round}.${index}`);
      writeMs.resolve(systemClock.now() - startMs);
    });
  const writing = scene.guard.withFence(older, keepWriting, { lock: LOCK });
  await Promise.race([writing, writeMs.promise]);
  await waitForOffset(round, await writeMs.promise);
  const readTwice = async (handle: unknown) => {
    // The token check and the first read may both have to land inside a write, so we vary them separately.
    await waitForMicrotasks(Math.floor(round / 2 / OFFSETS));
    const first = await fixture.read(handle, 'a');
    await allowTimeFor(writing);
    return [first, await fixture.read(handle, 'a')];
  };
  const [first, second] = await other.withFence(newer, readTwice, { lock: LOCK });
  await Promise.allSettled([writing]);
  assert.equal(second, first, 'An older holder wrote after a newer holder had read.');
}

/**
 * Varies when the newer holder arrives. Odd rounds wait for a fraction of a write's duration. Even
 * rounds wait for microtasks instead, because an in-memory store never yields to timers.
 */
async function waitForOffset(round: number, writeMs: number): Promise<void> {
  if (round % 2 === 1) await sleep(systemClock, (writeMs * (round % 5)) / 5);
  else await waitForMicrotasks((round / 2) % OFFSETS);
}

async function waitForMicrotasks(count: number): Promise<void> {
  for (let turn = 0; turn < count; turn++) await Promise.resolve();
}

async function repeat(
  { min, max, ms }: typeof WRITES,
  step: (index: number) => Promise<void>,
): Promise<void> {
  const endMs = systemClock.now() + ms;
  for (let index = 0; index < (systemClock.now() < endMs ? max : min); index++) await step(index);
}

/**
 * Both holders try to read before either writes. A guard may reject the older holder or make one of
 * them wait. With `hasMark`, the older holder doesn't need to update the high-water mark, which
 * catches guards that only lock the mark when they update it.
 */
async function overlap(scene: Scene, first: 'older' | 'newer', hasMark: boolean): Promise<void> {
  const [older, newer] = await scene.olderAndNewer();
  const other = await scene.open();
  if (hasMark) await scene.write(older, '-');
  const hasRead = { older: Promise.withResolvers<void>(), newer: Promise.withResolvers<void>() };
  const calls: Promise<unknown>[] = [];
  const start = (holder: 'older' | 'newer'): Promise<unknown> => {
    const [index, guard, grant] = holder === 'older' ? [0, scene.guard, older] : [1, other, newer];
    const pause = (): Promise<void> => {
      hasRead[holder].resolve();
      return allowTimeFor(hasRead[holder === 'older' ? 'newer' : 'older'].promise);
    };
    calls[index] = guard.withFence(grant, (handle) => scene.append(handle, `${index}`, pause), {
      lock: LOCK,
    });
    return calls[index];
  };
  await Promise.race([start(first), hasRead[first].promise]);
  void start(first === 'older' ? 'newer' : 'older');
  await expectOrder(scene, calls);
  await scene.expectRejection(older);
}

/**
 * Checks that the calls took effect in token order and that none was lost. Each call appends its
 * index, and has a newer token than the calls before it.
 */
async function expectOrder(scene: Scene, calls: readonly Promise<unknown>[]): Promise<void> {
  const results = await Promise.allSettled(calls);
  await calls.at(-1);
  const value = (await scene.value()) ?? '';
  assert.equal(value, [...value].sort().join(''), 'An older holder wrote after a newer holder.');
  for (const [index, { status }] of results.entries()) {
    assert.ok(
      status === 'rejected' || value.includes(`${index}`),
      `Update ${index} was lost: the final value is "${value}".`,
    );
  }
}
