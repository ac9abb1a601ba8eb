/**
 * Tests the database guard guarantees that the guard suite doesn't cover. These cases don't need a
 * test runner.
 */
import assert from 'node:assert/strict';
import { setTimeout as pause } from 'node:timers/promises';
import { openMemoryBackend } from '../../../packages/holdfast/src/backend/memory.ts';
import { ManualClock } from '../../../packages/holdfast/src/base/clock.ts';
import { connect, type LockClient } from '../../../packages/holdfast/src/index.ts';
import { guardSuite } from '../../../packages/holdfast/src/testing/guard/suite.ts';
import type { SuiteCase } from '../../../packages/holdfast/src/testing/suite-case.ts';
import { eventually } from '../waiting.ts';
import type { Notes } from './notes.ts';

/** An empty database. */
export interface Fixture<Tx> extends Notes<Tx> {
  commit(tx: Tx): Promise<unknown>;
  /** Lists the keys in the guard's table of high-water marks. */
  listKeys(): Promise<string[]>;
}

type Scene<F extends Fixture<unknown>> = F & {
  readonly locks: LockClient;
  readonly holdfast: Awaited<ReturnType<F['guard']>>;
};

export type Cases<F extends Fixture<unknown>> = Readonly<
  Record<string, (scene: Scene<F>) => Promise<void>>
>;

/** A grant whose holder never notices its loss. */
export function held(
  token: number,
  lock = 'a',
): { lock: string; token: number; ensureHeld(): void } {
  return { lock, token, ensureHeld() {} };
}

const nothing = (): void => {};

const COMMON: Cases<Fixture<unknown>> = {
  async 'nothing commits if a lock taken with { tx } is lost'({ holdfast, locks, write, readAll }) {
    const callback = async (tx: unknown) => {
      await holdfast.withLock('b', () => write(tx, 'b', 'credit'), { tx });
      await locks.forceRelease('b', { reason: 'a test' });
      await pause(50);
    };
    await assert.rejects(holdfast.withLock('a', callback), { code: 'lock-lost' });
    assert.deepEqual(await readAll(), {});
  },
  async "an application's fenced transaction blocks newer holders and rejects older ones"({
    holdfast,
    transaction,
    read,
    write,
  }) {
    await holdfast.withFence(held(2), nothing);
    const [ended, newer] = await transaction(async (outer) => {
      await holdfast.fence(held(2), { tx: outer });
      const reading = holdfast.withFence(held(3), (tx) => read(tx, 'a'));
      await pause(200);
      await write(outer, 'a', 'own');
      return [outer, reading];
    });
    assert.equal(await newer, 'own');
    await assert.rejects(
      transaction((outer) => holdfast.fence(held(2), { tx: outer })),
      { code: 'stale-token' },
    );
    for (const outer of [ended, {}, null])
      await assert.rejects(holdfast.fence(held(4), { tx: outer }), { code: 'invalid-argument' });
  },
  async "a rejected grant or a grant without a session doesn't weaken the high-water mark"({
    holdfast,
    transaction,
  }) {
    const inSession = (sessionId: string) => ({ ...held(5), sessionId });
    await holdfast.withFence(inSession('1'), nothing);
    await holdfast.withFence(held(5), nothing);
    await assert.rejects(holdfast.withFence(held(1), nothing), { code: 'stale-token' });
    await transaction((outer) =>
      assert.rejects(holdfast.fence(held(1), { tx: outer }), { code: 'stale-token' }),
    );
    await assert.rejects(holdfast.withFence(inSession('2'), nothing), { code: 'stale-token' });
  },
  async 'unused high-water marks are pruned, but their tokens are still rejected'({
    holdfast,
    guard,
    listKeys,
  }) {
    const clock = new ManualClock();
    await (await guard({ clock })).fence(held(7));
    await clock.advance(7_200_000);
    await (await guard({ clock, markRetention: '1h' })).fence(held(3, 'used'));
    await eventually(async () => (await listKeys()).includes('floor'), 'the sweep');
    await assert.rejects(holdfast.fence(held(6)), { code: 'token-too-old' });
    await assert.rejects(holdfast.withFence(held(6), nothing), { code: 'token-too-old' });
    await holdfast.fence(held(3, 'used'));
  },
};

/** Combines the guard suite, the common cases, and one client's own cases. */
export function storeSuite<F extends Fixture<unknown>>(
  create: () => Promise<F>,
  own: Cases<F>,
): SuiteCase[] {
  const suite = guardSuite({
    create: () => create().then((fixture) => ({ ...fixture, open: fixture.guard })),
  });
  const cases = Object.entries({ ...COMMON, ...own } as Cases<F>);
  return [
    ...suite,
    ...cases.map(([name, run]) => ({ name, run: async () => withScene(await create(), run) })),
  ];
}

export async function withScene<F extends Fixture<unknown>, T>(
  fixture: F,
  run: (scene: Scene<F>) => Promise<T>,
): Promise<T> {
  const backend = openMemoryBackend();
  const locks = await connect(backend, { log: nothing });
  const parts: { close(): Promise<unknown> }[] = [locks, backend];
  const guard: Notes['guard'] = async (options) => {
    const opened = await fixture.guard(options);
    parts.push(opened);
    return opened;
  };
  try {
    return await run({ ...fixture, locks, guard, holdfast: await guard({ locks }) } as Scene<F>);
  } finally {
    for (const part of [...parts, fixture]) await part.close();
  }
}
