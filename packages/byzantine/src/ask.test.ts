/** Tests how requests to witnesses handle retries, timeouts, and bad responses. */

import { expect, test, vi } from 'vitest';
import { ManualClock } from '../../holdfast/src/base/clock.ts';
import { generateEd25519 } from '../../holdfast/src/base/node/ed25519.ts';
import { askWitnesses } from './ask.ts';
import { signerKey, WITNESS_KEY } from './note.ts';
import { parsePolicy } from './policy.ts';

function start(url = 'http://one') {
  const policy = parsePolicy(
    `witness one ${signerKey('one', WITNESS_KEY, generateEd25519()).text} ${url}\nquorum one`,
  );
  const clock = new ManualClock();
  const fetch = vi.fn<typeof globalThis.fetch>(async () => new Response('signed'));
  const ask = (signal?: AbortSignal) =>
    askWitnesses(policy, (_, post) => post('sign', ''), { clock, fetch, signal });
  return { clock, fetch, ask };
}

test('retries a request once after a broken connection', async () => {
  const { fetch, ask } = start();
  const failure = new TypeError('fetch failed', { cause: new Error('ECONNRESET') });
  for (let i = 0; i < 3; i++) fetch.mockRejectedValueOnce(failure);
  await expect(ask()).rejects.toThrow('one: ECONNRESET');
  expect(await ask()).toEqual(['signed']);
});

test("explains the failure if a witness's response is too long or its URL is missing", async () => {
  const { fetch, ask } = start();
  fetch.mockResolvedValue(new Response('x'.repeat(65_537)));
  await expect(ask()).rejects.toThrow('too long');
  await expect(start('').ask()).rejects.toThrow("doesn't list a URL for one");
});

test.each(['The request timed out', 'shutdown'])(
  'stops waiting for an unresponsive witness with the error "%s"',
  async (end) => {
    const { clock, fetch, ask } = start();
    const controller = new AbortController();
    fetch.mockReturnValue(new Promise(() => {}));
    const asking = ask(controller.signal);
    clock.advance(4_999);
    expect(fetch.mock.calls[0]![1]!.signal!.aborted).toBe(false);
    if (end === 'shutdown') controller.abort(new Error(end));
    else clock.advance(1);
    await expect(asking).rejects.toThrow(end);
    await expect.poll(() => clock.pending).toBe(0);
  },
);
