/** No call outlasts its `wait`, its signal or its client. */

import { once } from 'node:events';
import { describe, expect, it, vi } from 'vitest';
import { trackSettlement } from '../../../../test/suites/recipes/world.ts';
import { GRANTS, NEVER_ARRIVES, setUp, TTL_MS } from '../../../../test/support/clients.ts';
import { delay, dropRequest, onMethod } from '../testing/verdicts.ts';
import type { Client } from './client.ts';
import type { WaitOptions } from './limits.ts';

const CALLS: [string, (hf: Client, options: WaitOptions) => Promise<unknown>][] = [
  ...GRANTS,
  ['a lock on a new session', (hf, options) => hf.lock('a', { ttl: '1m' }).acquire(options)],
  ['a cell', (hf, options) => hf.cell('x').compareAndSet(0, 'a', options)],
  ['a transaction', (hf, options) => hf.transact((one) => one.put('x', 'a'), options)],
  ['a counter', (hf, options) => hf.counter('x').add(1, options)],
  ['a barrier', (hf, options) => hf.barrier('x').wait(options)],
  ['the leader', (hf, options) => hf.election('x').leader(options)],
  ['a view', (hf, options) => hf.view('x').refresh(options)],
];

describe.each(CALLS)('while the engine is silent, a call for %s', (_, call) => {
  it.each([100, 2 * TTL_MS])('ends after a `wait` of %d ms', async (wait) => {
    const { hf, link, finish } = await setUp();
    link.inject(() => NEVER_ARRIVES);
    await expect(finish(call(hf, { wait }), wait + 75)).rejects.toMatchObject({
      code: 'unavailable',
    });
  });

  it('ends with its signal, and with its client', async () => {
    const { hf, link, pass, finish } = await setUp();
    link.inject(() => NEVER_ARRIVES);
    const caller = new AbortController();
    const [aborted, pending] = [call(hf, { signal: caller.signal }), trackSettlement(call(hf, {}))];
    await pass();
    caller.abort();
    await expect(finish(aborted, 75)).rejects.toMatchObject({ code: 'cancelled' });
    await finish(hf.close(), 2_000);
    await pass();
    expect(pending.error).toMatchObject({ code: 'closed' });
  });
});

it('`close` frees what the client holds, and resolves, before the calls end', async () => {
  const { hf, link, pass, finish, queues } = await setUp();
  link.inject(onMethod('end', delay(50)));
  await hf.lock('held').acquire();
  await hf.barrier('held').hold();
  const calls = [
    hf.lock('run').run(({ signal }) => once(signal, 'abort')),
    hf.lock('held').acquire(),
    hf.lock('held').acquire({ wait: '5m' }),
    hf.barrier('held').wait(),
  ];
  await pass();
  const closing = trackSettlement(Promise.all([hf.close()]));
  calls.push(hf.lock('late').acquire());
  const ends = calls.map((call) => call.catch(async () => [closing.settled, await queues()]));
  expect(await finish(Promise.all(ends))).toEqual(calls.map(() => [true, []]));
});

it.each<[string, (hf: Client) => AsyncGenerator<unknown>]>([
  ['observers of an election', (hf) => hf.election('a').observe()],
  ['events of a group', (hf) => hf.group('a').events()],
  ['changes of a view', (hf) => hf.view('a').changes()],
])('%s end without an error when the client closes', async (_, read) => {
  const { hf, other } = await setUp();
  await other.group('a').join();
  const [waiting, busy] = [read(hf), read(hf)];
  await Promise.all([waiting.next(), busy.next()]);
  const next = waiting.next();
  await hf.close();
  expect([await next, await busy.next()]).toMatchObject([{ done: true }, { done: true }]);
});

it('a call that was not awaited before `close` names its lock', async () => {
  const { hf, pass } = await setUp();
  const running = trackSettlement(hf.lock('orders/42').run(() => {}));
  await hf.close();
  await pass();
  expect(running.error).toMatchObject({
    code: 'closed',
    message: expect.stringMatching(/"orders\/42".*`await`/),
  });
});

it('many calls can share one signal without a warning about leaks', async () => {
  const { hf } = await setUp();
  using warn = vi.spyOn(process, 'emitWarning');
  const { signal } = new AbortController();
  await Promise.all(
    Array.from({ length: 30 }, (_, i) => hf.lock(`l${i % 3}`).run(() => {}, { signal })),
  );
  expect(warn).not.toHaveBeenCalled();
});

it('`run` passes its signal on to the work, and ends with it even if the engine is silent', async () => {
  const { hf, link, finish } = await setUp();
  const caller = new AbortController();
  const running = hf.lock('a').run(
    ({ signal }) => {
      link.inject(() => NEVER_ARRIVES);
      caller.abort(new Error('enough'));
      signal.throwIfAborted();
    },
    { signal: caller.signal },
  );
  await expect(finish(running, 75)).rejects.toThrow('enough');
});

it('a proclamation ends with its limit, and when the client closes', async () => {
  const { hf, link, finish } = await setUp();
  const leader = await hf.election('e').campaign();
  link.inject(onMethod('apply', dropRequest()));
  const [limited, pending] = [leader.proclaim('x', { wait: 50 }), leader.proclaim('y')];
  await expect(finish(limited, 125)).rejects.toMatchObject({
    code: 'unavailable',
    outcome: 'unknown',
  });
  void hf.close();
  await expect(finish(pending, 2_000)).rejects.toMatchObject({ outcome: 'unknown' });
});
