/** Tests the faults that `faultyBackend` injects into requests and streams. */

import { expect, it } from 'vitest';
import { turn } from '#support/waiting.ts';
import {
  delay,
  dropRequest,
  dropResponse,
  failWith,
  faultyBackend,
  ManualClock,
  onMethod,
  openMemoryBackend,
  PausableClock,
  type Verdict,
} from './index.ts';
import { arriveLate, delayResponse, duplicate, pass, repeatLate } from './verdicts.ts';

function setUp() {
  const clock = new ManualClock();
  const holder = new PausableClock(clock);
  const arrived = faultyBackend(openMemoryBackend({ clock }));
  const backend = faultyBackend(arrived, { clock, holder });
  const seen: string[] = [];
  const onError = ({ code, outcome }: Record<string, string>) => seen.push(`${code} ${outcome}`);
  const read = async (signal: AbortSignal): Promise<void> => {
    for await (const _ of backend.followHolders('a', signal)) seen.push('item');
    seen.push('end');
  };
  return {
    backend,
    holder,
    ask: () => void backend.status().then(() => seen.push('answer'), onError),
    follow: (signal = new AbortController().signal) => void read(signal).catch(onError),
    /** The number of requests that have arrived, and what the caller has seen. */
    async after(ms: number): Promise<string> {
      clock.advance(ms);
      await turn();
      return [arrived.calls('status'), ...seen].join(', ');
    },
  };
}

it.each<[string, Verdict, string, string]>([
  ['passes', pass, '1, answer', '1, answer'],
  ['is delayed', delay(10), '0', '1, answer'],
  ['is answered late', delayResponse(10), '1', '1, answer'],
  ['is lost', dropRequest(10), '0', '0, unavailable unknown'],
  ['loses its answer', dropResponse(10), '1', '1, unavailable unknown'],
  ['arrives twice', duplicate(), '2, answer', '2, answer'],
  ['arrives again later', repeatLate(10), '1, answer', '2, answer'],
  [
    'arrives after its caller has seen an error',
    arriveLate(10),
    '0, unavailable unknown',
    '1, unavailable unknown',
  ],
  ['is refused', failWith('no-space'), '0, no-space rejected', '0, no-space rejected'],
])('a request %s', async (_, verdict, first, later) => {
  const { backend, ask, after } = setUp();
  backend.inject(onMethod('status', verdict));
  ask();
  expect([await after(0), await after(10)]).toEqual([first, later]);
});

it.each<[string, Verdict, string, string]>([
  ['is late', delay(10), '0', '0, item'],
  ['is repeated', duplicate(), '0, item, item', '0, item, item'],
  ['is lost with its stream', dropResponse(10), '0', '0, unavailable unknown'],
])('an item %s', async (_, verdict, first, later) => {
  const { backend, follow, after } = setUp();
  const fault = backend.inject(onMethod('followHolders', verdict, 2));
  follow();
  expect([await after(0), await after(10), fault.hits]).toEqual([first, later, 1]);
});

it("a partition breaks streams and loses requests until it's uninstalled", async () => {
  const { backend, ask, follow, after } = setUp();
  follow();
  await after(0);
  const partition = backend.partition();
  ask();
  await after(0);
  partition.uninstall();
  ask();
  expect(await after(0)).toBe('1, item, unavailable unknown, unavailable unknown, answer');
});

it('a stream ends without an error when its signal aborts', async () => {
  const { follow, after } = setUp();
  const controller = new AbortController();
  follow(controller.signal);
  await after(0);
  controller.abort();
  expect(await after(0)).toBe('0, item, end');
});

it('a paused holder sends and receives nothing', async () => {
  const { holder, ask, follow, after } = setUp();
  holder.pause();
  ask();
  follow();
  expect(await after(10)).toBe('0');
  holder.resume();
  expect(await after(0)).toBe('1, answer, item');
});
