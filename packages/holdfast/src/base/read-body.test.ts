/** Tests reading an HTTP body with a size limit. */

import { expect, test, vi } from 'vitest';
import { text } from './bytes.ts';
import { readBody } from './read-body.ts';

test('a body is read up to its limit', async () => {
  expect(text((await readBody(new Response('abc'), undefined, 3))!)).toBe('abc');
  expect(await readBody(new Response('abcd'), undefined, 3)).toBeUndefined();
  expect((await readBody(new Response(null), undefined))?.length).toBe(0);
});

test('a body that arrives in several chunks gets its own buffer', async () => {
  const parts = new ReadableStream({
    start(controller) {
      for (const part of ['ab', 'c', 'de']) controller.enqueue(Buffer.from(part));
      controller.close();
    },
  });
  const body = await readBody(new Response(parts), undefined);
  expect(Buffer.from(body!.buffer).toString()).toBe('abcde');
});

test('aborting cancels a stalled body, even if the request ignores the signal', async () => {
  const cancel = vi.fn();
  const stop = new AbortController();
  const reading = readBody(new Response(new ReadableStream({ cancel })), stop.signal);
  stop.abort(new Error('too late'));
  await expect(reading).rejects.toThrow('too late');
  expect(cancel).toHaveBeenCalled();
});
