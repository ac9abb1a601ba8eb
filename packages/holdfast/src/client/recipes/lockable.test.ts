import { expect, test, vi } from 'vitest';
import { setUp } from '../../../../../test/support/clients.ts';
import { deferred } from '../../base/deferred.ts';
import { HoldfastError } from '../../model/errors.ts';
import type { Fenceable } from '../../model/grant.ts';
import { type Client, connect } from '../client.ts';
import type { Grant } from '../grant.ts';
import type { Lockable, TtlOptions } from './lockable.ts';

const QUIET = { log: () => {} };
const KINDS: [string, (hf: Client, options?: TtlOptions) => Lockable<Grant>][] = [
  ['lock', (hf, options) => hf.lock('a', options)],
  ['locks', (hf, options) => hf.locks(['a', 'b'], options)],
  ['semaphore', (hf, options) => hf.semaphore('a', 1, options)],
];

const fenceMock = () => vi.fn<Fenceable['fence']>().mockResolvedValue();

test.each(KINDS)('tryRun runs the work only if the %s is free', async (_, lockOf) => {
  await using hf = await connect('memory:');
  const inner = vi.fn();
  const outer = await lockOf(hf).tryRun(() => lockOf(hf).tryRun(inner));
  expect(outer).toEqual({ ran: true, value: { ran: false } });
  expect(inner).not.toHaveBeenCalled();
  expect(await lockOf(hf).tryRun(inner)).toMatchObject({ ran: true });
});

test.each(KINDS)('a %s has its own ttl, unless the call names one', async (_, lockOf) => {
  await using hf = await connect('memory:');
  const lock = lockOf(hf, { ttl: '30s' });
  expect(await lock.run(({ session }) => session.ttlMs)).toBe(30_000);
  expect(await lock.run(({ session }) => session.ttlMs, { ttl: '20s' })).toBe(20_000);
});

test('elections, groups and read-write locks have their own ttl', async () => {
  await using hf = await connect('memory:');
  const options = { ttl: '30s' };
  const grants = [
    await hf.election('e', options).campaign(),
    await hf.group('g', options).join(),
    await hf.readWriteLock('r', options).acquire('read'),
  ];
  expect(grants.map(({ session }) => session.ttlMs)).toEqual([30_000, 30_000, 30_000]);
});

test('the work starts when all guards have raised their marks', async () => {
  await using hf = await connect('memory:');
  const raised = deferred<void>();
  const guards = [{ fence: fenceMock() }, { fence: fenceMock().mockReturnValue(raised.promise) }];
  const work = vi.fn((grant: Grant) => grant);
  const running = hf.lock('a').run(work, { guards });
  await expect.poll(() => guards[1]!.fence).toHaveBeenCalled();
  expect(work).not.toHaveBeenCalled();
  raised.resolve();
  for (const { fence } of guards) expect(fence.mock.calls[0]![0]).toBe(await running);
});

test('if a guard fails, the work does not run, and the lock is free', async () => {
  await using hf = await connect('memory:');
  const error = new HoldfastError('unavailable', 'down', { outcome: 'unknown' });
  const work = vi.fn();
  const running = hf.lock('a').run(work, { guards: [{ fence: () => Promise.reject(error) }] });
  await expect(running).rejects.toMatchObject({ code: 'unavailable', outcome: 'rejected' });
  expect(work).not.toHaveBeenCalled();
  expect(await hf.lock('a').tryAcquire()).toBeDefined();
});

test.each([
  ['signal', () => ({ signal: AbortSignal.timeout(200) })],
  ['wait', () => ({ wait: 200 })],
])('%s ends the wait for a guard that does not answer', async (_, limit) => {
  await using hf = await connect('memory:');
  const guards = [{ fence: () => new Promise<void>(() => {}) }];
  const running = hf.lock('a').run(() => {}, { guards, ...limit() });
  await expect(running).rejects.toMatchObject({ code: 'deadline-exceeded', outcome: 'rejected' });
  expect(await hf.lock('a').tryAcquire()).toBeDefined();
});

test('a token that is too old is replaced, but not for ever', async () => {
  await using hf = await connect('memory:');
  const tooOld = new HoldfastError('too-old', 'forgotten');
  const fence = fenceMock().mockRejectedValueOnce(tooOld);
  const run = () => hf.lock('a').run(({ token }) => token, { guards: [{ fence }] });
  expect(await run()).toBeGreaterThan(Number(fence.mock.calls[0]![0].token));
  fence.mockRejectedValue(tooOld);
  await expect(run()).rejects.toBe(tooOld);
});

test('a candidate campaigns again while a guard is down, but not if it is the wrong one', async () => {
  await using hf = await connect('memory:', QUIET);
  const fence = fenceMock().mockRejectedValueOnce(new HoldfastError('unavailable', 'down'));
  const work = vi.fn();
  const lead = () => hf.election('e').lead(work, { guards: [{ fence }] });
  await lead();
  expect(fence).toHaveBeenCalledTimes(2);
  fence.mockRejectedValue(new HoldfastError('wrong-lock', 'another'));
  await expect(lead()).rejects.toMatchObject({ code: 'wrong-lock' });
  expect(work).toHaveBeenCalledOnce();
});

test('a guard that was not awaited is refused', async () => {
  await using hf = await connect('memory:');
  const guards = [Promise.resolve({ fence: fenceMock() }) as never];
  await expect(hf.lock('a').run(() => {}, { guards })).rejects.toThrow('a list of open guards');
});

test('`tryRun` gives up on a guard that does not answer, and releases the lock', async () => {
  const { hf, pass } = await setUp();
  const guards = [{ fence: () => new Promise<void>(() => {}) }];
  const failed = vi.fn();
  hf.lock('a')
    .tryRun(() => {}, { guards })
    .catch(failed);
  await pass(11_000);
  expect(failed.mock.calls).toMatchObject([[{ code: 'deadline-exceeded' }]]);
  expect(hf.stats().grants).toBe(0);
});
