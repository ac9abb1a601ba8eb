/** Tests how `lead` carries on after an error, and when it gives up. */
import { expect, onTestFinished, test, vi } from 'vitest';
import { eventually, turn } from '#support/waiting.ts';
import { openMemoryBackend } from '../../backend/memory.ts';
import { ManualClock } from '../../base/clock.ts';
import { HoldfastError } from '../../model/errors.ts';
import { NonRetryableError } from '../../model/non-retryable.ts';
import { survey } from '../../operator/diagnosis/locks.ts';
import { LockClient } from '../client.ts';
import type { Leadership } from './election.ts';

function setUp(ttl = '10s') {
  const clock = new ManualClock();
  const backend = openMemoryBackend({ clock });
  const errors: string[] = [];
  const log = (level: string, message: string) => level === 'error' && errors.push(message);
  const locks = new LockClient(backend, { clock, log, ttl, holder: 'ada', namespace: 'shop/' });
  onTestFinished(() => locks.close().then(() => backend.close()));
  return {
    backend,
    clock,
    errors,
    locks,
    election: locks.election('e'),
    untilFailures: (count: number) => eventually(() => errors.length >= count, 'the failures'),
    /** Advances the clock in small steps, so that sessions get renewed along the way. */
    async elapse(seconds: number): Promise<void> {
      for (let step = 0; step < seconds * 2; step++) {
        await turn();
        clock.advance(500);
      }
      await turn();
    },
  };
}

function fail(): never {
  throw new Error('no feed');
}

function untilAborted({ signal }: Leadership): Promise<unknown> {
  return new Promise((resolve) => signal.addEventListener('abort', resolve));
}

test.each([
  new Error('no feed'),
  new HoldfastError('unavailable', 'The database is restarting.'),
  new HoldfastError('lock-lost', 'Another lock was lost.'),
  new HoldfastError('closed', 'Another client was closed.'),
  new HoldfastError('invalid-argument', 'Another call was invalid.'),
])('`lead` campaigns again after its callback throws %s', async (error) => {
  const { election, errors, untilFailures, elapse } = setUp();
  const callback = vi.fn().mockRejectedValueOnce(error);
  const leading = election.lead(callback);
  await untilFailures(1);
  expect(errors).toEqual([expect.stringContaining(error.message)]);
  expect(await election.leader()).toBeUndefined();
  expect(callback).toHaveBeenCalledOnce();

  await elapse(1);
  await leading;
  expect(callback).toHaveBeenCalledTimes(2);
});

test('`lead` campaigns again after its callback resigns and then throws', async () => {
  const { election, elapse } = setUp();
  const callback = vi.fn().mockImplementationOnce(({ resign }) => resign().then(fail));
  await Promise.all([election.lead(callback), elapse(1)]);
  expect(callback).toHaveBeenCalledTimes(2);
});

test("`lead` resigns and tries again if a guard doesn't respond", async () => {
  const { election, errors, elapse } = setUp();
  const fence = vi.fn(async () => {}).mockReturnValueOnce(new Promise(() => {}));
  const callback = vi.fn();
  await Promise.all([election.lead(callback, { guards: [{ fence }] }), elapse(12)]);
  expect(errors).toEqual([expect.stringContaining('Timed out waiting for a guard')]);
  expect(callback).toHaveBeenCalledOnce();
});

test('`lead` rejects if one of its guards has been closed', async () => {
  const { election } = setUp();
  const fence = () => Promise.reject(new HoldfastError('closed', 'The guard has been closed.'));
  await expect(election.lead(fail, { guards: [{ fence }] })).rejects.toThrow('has been closed');
});

const DENIED = new HoldfastError('unauthenticated', 'The password is wrong.');

test('`lead` rejects if the backend has never accepted its login', async () => {
  const { backend, election } = setUp();
  vi.spyOn(backend, 'open').mockRejectedValue(DENIED);
  await expect(election.lead(fail)).rejects.toMatchObject({ code: 'unauthenticated' });
});

test.each(['leader', 'standby'])('`lead` survives rejected logins as the %s', async (role) => {
  const { backend, election, locks, errors, elapse } = setUp();
  if (role === 'standby') await election.campaign();
  const callback = vi.fn(untilAborted);
  const leading = election.lead(callback);
  await elapse(1);
  const open = vi.spyOn(backend, 'open').mockRejectedValue(DENIED);
  for (const session of locks.context.sessions.live) session.lose('revoked', 'A test ended it.');
  await elapse(4);
  expect(errors).toContainEqual(expect.stringContaining(DENIED.message));

  callback.mockClear();
  open.mockRestore();
  await elapse(15);
  expect(callback).toHaveBeenCalledOnce();
  await locks.close();
  await leading;
});

test('`lead` retries any error from a guard once its callback has run', async () => {
  const revoked = new HoldfastError('permission-denied', 'A privilege was revoked.');
  const { election, errors, elapse } = setUp();
  const fence = vi
    .fn(async () => {})
    .mockResolvedValueOnce()
    .mockRejectedValueOnce(revoked);
  const callback = vi.fn().mockImplementationOnce(fail);
  await Promise.all([election.lead(callback, { guards: [{ fence }] }), elapse(4)]);
  expect(errors.at(-1)).toContain(revoked.message);
  expect(callback).toHaveBeenCalledTimes(2);
});

test.each(['unavailable', 'unauthenticated', 'stale-token', 'conflict'] as const)(
  '`lead` retries if a guard fails with `%s` before the first term',
  async (code) => {
    const { election, elapse } = setUp();
    const fence = vi.fn().mockRejectedValueOnce(new HoldfastError(code, 'Not now.'));
    const callback = vi.fn();
    await Promise.all([election.lead(callback, { guards: [{ fence }] }), elapse(1)]);
    expect(callback).toHaveBeenCalledOnce();
  },
);

test('`lead` doubles its backoff after each failure, up to one TTL', async () => {
  const { election, clock, elapse } = setUp('5s');
  const startsMs: number[] = [];
  const leading = election.lead(async () => {
    const term = startsMs.push(clock.now());
    if (term === 6) await new Promise<void>((wake) => clock.wakeAt(clock.now() + 60_000, wake));
    if (term < 7) fail();
  });
  await Promise.all([leading, elapse(80)]);
  const gapsMs = startsMs.slice(1).map((startMs, index) => startMs - startsMs[index]!);
  expect(gapsMs).toEqual([1_000, 2_000, 4_000, 5_000, 5_000, 61_000]);
});

test("`lead` doesn't campaign again until its callback has settled", async () => {
  const { election, locks, elapse } = setUp();
  let finish = (): void => {};
  const callback = vi.fn().mockImplementationOnce(async () => {
    await locks.forceRelease('e', { reason: 'a test' });
    await new Promise<void>((resolve) => (finish = resolve));
    fail();
  });
  const leading = election.lead(callback);
  await elapse(30);
  expect(await election.leader()).toBeUndefined();
  finish();
  await leading;
  expect(callback).toHaveBeenCalledTimes(2);
});

test('`lead` rejects when its callback throws NonRetryableError', async () => {
  const { election } = setUp();
  const error = new NonRetryableError('The feed is gone.');
  await expect(election.lead(() => Promise.reject(error))).rejects.toBe(error);
  expect(await election.leader()).toBeUndefined();
});

test('`lead` campaigns again after a guard throws a plain error', async () => {
  const { election, elapse } = setUp();
  const fence = vi.fn().mockRejectedValueOnce(new Error('connection refused'));
  const callback = vi.fn();
  await Promise.all([election.lead(callback, { guards: [{ fence }] }), elapse(1)]);
  expect(callback).toHaveBeenCalledOnce();
});

test.each([{ waitTimeout: '1s' }, { guards: ['none'] }, { within: 'none' }, { value: 1 }])(
  '`lead` rejects the invalid options %j instead of retrying',
  async (options) => {
    const leading = setUp().election.lead(() => {}, options as never);
    await expect(leading).rejects.toMatchObject({ code: 'invalid-argument' });
  },
);

test.each(['signal', 'close', 'drain'])('`lead` resolves during a backoff on %s', async (how) => {
  const { election, locks, untilFailures, errors } = setUp();
  const stop = new AbortController();
  const leading = election.lead(fail, { signal: stop.signal });
  await untilFailures(1);
  if (how === 'signal') stop.abort();
  else await locks.close(how === 'drain' ? { drain: '5s' } : {});
  await leading;
  expect(errors).toHaveLength(1);
});

test('`lead` rejects during a backoff if the enclosing lock is lost', async () => {
  const { election, locks, untilFailures } = setUp();
  const leading = election.lead(fail, { within: await locks.acquire('outer') });
  const rejection = expect(leading).rejects.toMatchObject({ code: 'lock-lost' });
  await untilFailures(1);
  await locks.forceRelease('outer', { reason: 'a test' });
  await rejection;
});

test('`lead` resolves when the call that holds the enclosing lock is canceled', async () => {
  const { election, locks } = setUp();
  const stop = new AbortController();
  const callback = vi.fn(({ signal }: Leadership) => {
    stop.abort();
    signal.throwIfAborted();
  });
  await locks.withLock('outer', (within) => election.lead(callback, { within }), {
    signal: stop.signal,
  });
  expect(callback).toHaveBeenCalledOnce();
});

test('a leader that keeps failing is reported as a problem until it recovers', async () => {
  const { election, locks, elapse } = setUp();
  const findings = async () => (await survey(locks.context)).findings;
  const callback = vi.fn<(leadership: Leadership) => unknown>(fail);
  const leading = election.lead(callback);
  await elapse(2);
  expect(await findings()).toEqual([]);

  await elapse(100);
  const text = 'ada has failed 13 times in a row as the leader of "shop/e": Error: no feed';
  expect(await findings()).toEqual([{ kind: 'failing-leader', name: 'shop/e', text }]);

  callback.mockImplementation(untilAborted);
  await elapse(70);
  expect(await findings()).toEqual([]);
  await locks.close();
  await leading;
});

test("`lead` doesn't leak a session if the backend can't record the leader's failures", async () => {
  const { backend, election, locks, elapse } = setUp();
  const apply = backend.apply.bind(backend);
  const rejected: string[] = [];
  vi.spyOn(backend, 'apply').mockImplementation(async (batch, signal) => {
    if (batch.operations.every(({ type }) => type !== 'write')) return await apply(batch, signal);
    rejected.push(batch.session);
    return [{ type: 'rejected', code: 'unsupported', message: "Records aren't supported." }];
  });
  const end = vi.spyOn(backend, 'end');
  const leading = election.lead(fail);
  await elapse(10);
  expect(rejected).toHaveLength(2);
  expect(end.mock.calls.map(([session]) => session)).toEqual(expect.arrayContaining(rejected));
  await locks.close();
  await leading;
});
