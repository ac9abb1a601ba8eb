import { expect, test, vi } from 'vitest';
import { readBody } from './read-body.ts';

test('a body is read up to its limit', async () => {
  expect((await readBody(new Response('abc'), undefined, 3))?.toString()).toBe('abc');
  expect(await readBody(new Response('abcd'), undefined, 3)).toBeUndefined();
  expect((await readBody(new Response(null), undefined))?.length).toBe(0);
});

test('aborting cancels a stalled body, even if the request ignores the signal', async () => {
  const cancel = vi.fn();
  const stop = new AbortController();
  const reading = readBody(new Response(new ReadableStream({ cancel })), stop.signal);
  stop.abort(new Error('too late'));
  await expect(reading).rejects.toThrow('too late');
  expect(cancel).toHaveBeenCalled();
});
