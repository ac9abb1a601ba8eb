/**
 * Injects faults at each step of an `ownedLocks` call. The primitives suite has the cases that run
 * on every backend.
 */
import { expect, test } from 'vitest';
import { beginEpoch, NEVER_ANSWERED, NEVER_ARRIVES, setUp, TTL_MS } from '#support/clients.ts';
import {
  arriveLate,
  delay,
  dropResponse,
  repeatLate,
  type Verdict,
} from '../../../testing/verdicts.ts';

const FIRST = { owner: 'first', ttl: null };
const SECOND = { owner: 'second', ttl: null, waitTimeout: 0 };
const NAMES = ['a', 'b'];

type Scene = Awaited<ReturnType<typeof setUp>>;

/** Runs `check` with the fault at the first request, then at the second, and so on until none is left. */
async function atEachStep(verdict: Verdict, check: (scene: Scene) => Promise<void>): Promise<void> {
  for (let step = 1; ; step++) {
    const scene = await setUp();
    let requests = 0;
    scene.link.inject(() => (++requests === step ? verdict : undefined));
    await check(scene);
    if (requests < step) return;
  }
}

test.each([
  ['a lost response', dropResponse()],
  ['a late request', arriveLate(60_000)],
  ['a delayed duplicate', repeatLate(60_000)],
])('owned locks can be acquired, renewed, and released despite %s at any point', (_, verdict) =>
  atEachStep(verdict, async ({ locks, other, finish, pass }) => {
    const grants = await finish(locks.ownedLocks.acquire(NAMES, FIRST));
    expect(await finish(locks.ownedLocks.renew(NAMES, { ...FIRST, ttl: '30s' }))).toEqual(grants);
    expect(await finish(locks.ownedLocks.release(NAMES, { owner: 'first' }))).toBe(true);
    const later = await finish(other.ownedLocks.acquire(NAMES, FIRST));
    await pass(120_000);
    expect(await finish(other.ownedLocks.renew(NAMES, FIRST))).toEqual(later);
  }),
);

test.each([
  ['a response that never arrives', NEVER_ANSWERED],
  ['a request that never arrives', NEVER_ARRIVES],
  ['a request that arrives after the timeout', delay(2_000)],
])('acquiring several owned locks is all or nothing, despite %s at any point', (_, verdict) =>
  atEachStep(verdict, async ({ locks, other, finish, pass, queues }) => {
    await other.ownedLocks.acquire('b', FIRST);
    const acquiring = locks.ownedLocks.acquire(['a', 'b', 'c'], {
      ...FIRST,
      reentrant: true,
      waitTimeout: '1s',
    });
    const grants = await finish(
      acquiring.catch(() => undefined),
      1_300,
    );
    await pass(TTL_MS);
    expect((await queues()).map(({ name }) => name)).toEqual(grants ? ['a', 'b', 'c'] : ['b']);
  }),
);

test.each(['acquire', 'renew'] as const)(
  '%s fails if the first lock expires before the last one is ready',
  async (method) => {
    const { locks, link, finish, queues } = await setUp();
    const names = Array.from({ length: 20 }, (_, at) => `seats/${at}`);
    if (method === 'renew') await finish(locks.ownedLocks.acquire(names, FIRST));
    link.inject(() => delay(50));
    await expect(
      finish(locks.ownedLocks[method](names, { ...FIRST, ttl: '1s' })),
    ).rejects.toMatchObject({
      code: 'lock-lost',
      message: expect.stringMatching(/"seats\/0".*longer ttl/),
    });
    if (method === 'acquire') expect(await queues()).toEqual([]);
    // Control: the same calls succeed with a longer TTL.
    await finish(locks.ownedLocks.acquire(names, { ...FIRST, ttl: '1m', reentrant: true }));
    expect(await finish(locks.ownedLocks.renew(names, { ...FIRST, ttl: '1m' }))).toHaveLength(20);
  },
);

test('a lock from an earlier epoch can be released, but not renewed', async () => {
  const { locks, backend, finish } = await setUp();
  await locks.ownedLocks.acquire('a', FIRST);
  await beginEpoch(backend);
  const lost = { code: 'lock-lost', message: expect.stringContaining('Release it') };
  await expect(finish(locks.ownedLocks.renew('a', FIRST))).rejects.toMatchObject(lost);
  await expect(
    finish(locks.ownedLocks.acquire('a', { ...FIRST, reentrant: true })),
  ).rejects.toMatchObject(lost);
  expect(await finish(locks.ownedLocks.release('a', { owner: 'first' }))).toBe(true);
  await finish(locks.ownedLocks.acquire('a', SECOND));
});

test.each(['cancelled', 'closed'])('a wait that is %s leaves no lock request', async (code) => {
  const { locks, other, finish, pass, queues } = await setUp();
  await other.ownedLocks.acquire('b', SECOND);
  const controller = new AbortController();
  const options = { ...FIRST, reentrant: true, signal: controller.signal };
  const failure = locks.ownedLocks.acquire(NAMES, options).catch((error) => error);
  await pass(1_000);
  if (code === 'closed') void locks.close();
  else controller.abort();
  expect(await finish(failure)).toMatchObject({ code });
  expect(await queues()).toMatchObject([{ name: 'b', waiters: [] }]);
});

test('renewing and releasing a lock leaves no session behind', async () => {
  const { locks, backend } = await setUp();
  const sessions: string[] = [];
  for (const method of ['acquire', 'renew'] as const) {
    await locks.ownedLocks[method]('a', FIRST);
    sessions.push((await locks.inspect('a')).holder!.session);
  }
  await locks.ownedLocks.release('a', { owner: 'first' });
  for (const id of sessions)
    await expect(backend.renew(id)).rejects.toMatchObject({ code: 'session-lost' });
});

test.each([
  ['a', undefined],
  ['a', { ttl: null }],
  ['a', { owner: 'first' }],
  ['a', { ...FIRST, owner: '' }],
  ['a', { ...FIRST, ttl: 30 }],
  ['a', { ...FIRST, signal: 'stop' }],
  [['a', 7], FIRST],
])('acquire rejects %j with %j', async (names, options) => {
  const { locks } = await setUp();
  await expect(locks.ownedLocks.acquire(names as never, options as never)).rejects.toMatchObject({
    code: 'invalid-argument',
  });
});
