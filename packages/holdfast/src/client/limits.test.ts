/** Tests that calls stop when `waitTimeout` runs out, their signal aborts, or the client closes. */

import { once } from 'node:events';
import { describe, expect, it, vi } from 'vitest';
import { GRANTS, NEVER_ARRIVES, setUp, TTL_MS } from '#support/clients.ts';
import { trackSettlement } from '../../../../test/suites/primitives/world.ts';
import { delay, dropRequest, onMethod } from '../testing/verdicts.ts';
import type { LockClient } from './client.ts';
import type { WaitOptions } from './limits.ts';

const CALLS: [string, (locks: LockClient, options: WaitOptions) => Promise<unknown>][] = [
  ...GRANTS,
  ['a lock on a new session', (locks, options) => locks.acquire('a', { ttl: '1m', ...options })],
  ['a cell', (locks, options) => locks.cell('x').compareAndSet(0, 'a', options)],
  ['a transaction', (locks, options) => locks.transact((one) => one.put('x', 'a'), options)],
  ['a counter', (locks, options) => locks.counter('x').add(1, options)],
  ['a barrier', (locks, options) => locks.barrier('x').wait(options)],
  ['the leader', (locks, options) => locks.election('x').leader(options)],
  ['a view', (locks, options) => locks.view('x').refresh(options)],
];

describe.each(CALLS)('while the backend is unresponsive, a call for %s', (_, call) => {
  it.each([100, 2 * TTL_MS])('fails after a `waitTimeout` of %d ms', async (waitTimeout) => {
    const { locks, link, finish } = await setUp();
    link.inject(() => NEVER_ARRIVES);
    await expect(finish(call(locks, { waitTimeout }), waitTimeout + 75)).rejects.toMatchObject({
      code: 'unavailable',
    });
  });

  it('fails when its signal aborts or its client closes', async () => {
    const { locks, link, pass, finish } = await setUp();
    link.inject(() => NEVER_ARRIVES);
    const caller = new AbortController();
    const [aborted, pending] = [
      call(locks, { signal: caller.signal }),
      trackSettlement(call(locks, {})),
    ];
    await pass();
    caller.abort();
    await expect(finish(aborted, 75)).rejects.toMatchObject({ code: 'cancelled' });
    await finish(locks.close(), 2_000);
    await pass();
    expect(pending.error).toMatchObject({ code: 'closed' });
  });
});

it("`close` releases the client's locks and resolves before the interrupted calls reject", async () => {
  const { locks, link, pass, finish, queues } = await setUp();
  link.inject(onMethod('end', delay(50)));
  await locks.acquire('held');
  await locks.barrier('held').hold();
  const calls = [
    locks.withLock('run', ({ signal }) => once(signal, 'abort')),
    locks.acquire('held'),
    locks.acquire('held', { waitTimeout: '5m' }),
    locks.barrier('held').wait(),
  ];
  await pass();
  const closing = trackSettlement(Promise.all([locks.close()]));
  calls.push(locks.acquire('late'));
  const ends = calls.map((call) => call.catch(async () => [closing.settled, await queues()]));
  expect(await finish(Promise.all(ends))).toEqual(calls.map(() => [true, []]));
});

it.each<[string, (locks: LockClient) => AsyncGenerator<unknown>]>([
  ['observers of an election', (locks) => locks.election('a').observe()],
  ['events of a group', (locks) => locks.group('a').events()],
  ['changes of a view', (locks) => locks.view('a').changes()],
])('%s finish without an error when the client closes', async (_, read) => {
  const { locks, other } = await setUp();
  await other.group('a').join();
  const [waiting, busy] = [read(locks), read(locks)];
  await Promise.all([waiting.next(), busy.next()]);
  const next = waiting.next();
  await locks.close();
  expect([await next, await busy.next()]).toMatchObject([{ done: true }, { done: true }]);
});

it("a call that wasn't awaited before `close` fails with an error that names its lock", async () => {
  const { locks, pass } = await setUp();
  const running = trackSettlement(locks.withLock('orders/42', () => {}));
  await locks.close();
  await pass();
  expect(running.error).toMatchObject({
    code: 'closed',
    message: expect.stringMatching(/"orders\/42".*`await`/),
  });
});

it('many calls can share one signal without a warning about leaks', async () => {
  const { locks } = await setUp();
  using warn = vi.spyOn(process, 'emitWarning');
  const { signal } = new AbortController();
  await Promise.all(
    Array.from({ length: 30 }, (_, i) => locks.withLock(`l${i % 3}`, () => {}, { signal })),
  );
  expect(warn).not.toHaveBeenCalled();
});

it('`withLock` passes an abort on to its callback, and rejects even if the backend is unresponsive', async () => {
  const { locks, link, finish } = await setUp();
  const caller = new AbortController();
  const running = locks.withLock(
    'a',
    ({ signal }) => {
      link.inject(() => NEVER_ARRIVES);
      caller.abort(new Error('enough'));
      signal.throwIfAborted();
    },
    { signal: caller.signal },
  );
  await expect(finish(running, 75)).rejects.toThrow('enough');
});

it('`proclaim` fails when it times out or the client closes', async () => {
  const { locks, link, finish } = await setUp();
  const leader = await locks.election('e').campaign();
  link.inject(onMethod('apply', dropRequest()));
  const [limited, pending] = [leader.proclaim('x', { waitTimeout: 50 }), leader.proclaim('y')];
  await expect(finish(limited, 125)).rejects.toMatchObject({
    code: 'unavailable',
    outcome: 'unknown',
  });
  void locks.close();
  await expect(finish(pending, 2_000)).rejects.toMatchObject({ outcome: 'unknown' });
});
