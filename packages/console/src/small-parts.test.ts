/** Tests the console's helpers for routes, streamed responses, and shell commands. */
import { expect, test } from 'vitest';
import { utf8 } from '../../holdfast/src/base/bytes.ts';
import { quoteForShell } from '../../holdfast/src/base/shell.ts';
import { readLines } from './network.ts';
import { formatRoute, parseRoute } from './route.ts';

test('a route survives formatting and parsing, whatever its names contain', () => {
  for (const subject of ['', 'orders/42/', 'a?b&c#d', '100 %', 'ключ/é']) {
    const route = { page: 'queue', subject, query: { name: `job ${subject}` } } as const;
    expect(parseRoute(formatRoute(route))).toEqual(route);
  }
});

test('parseRoute returns a usable route for an unknown or malformed URL', () => {
  expect(parseRoute('')).toEqual({ page: 'overview', subject: '' });
  expect(parseRoute('#/nowhere/x')).toMatchObject({ page: 'overview' });
  expect(parseRoute('#/queue/100%')).toMatchObject({ page: 'queue', subject: '100%' });
});

test('readLines yields only complete lines, wherever the stream is split into chunks', async () => {
  const bytes = utf8('{"a":"é"}\n\n{"b":2}\n{"rest"');
  for (let cut = 0; cut <= bytes.length; cut++) {
    const body = new ReadableStream<Uint8Array>({
      start(controller) {
        controller.enqueue(bytes.subarray(0, cut));
        controller.enqueue(bytes.subarray(cut));
        controller.close();
      },
    });
    const found: string[] = [];
    for await (const line of readLines(body)) found.push(line);
    expect(found).toEqual(['{"a":"é"}', '{"b":2}']);
  }
});

test('quoteForShell escapes quotes and control characters', () => {
  expect(quoteForShell('orders/42')).toBe('orders/42');
  expect(quoteForShell("it's")).toBe(`'it'\\''s'`);
  expect(quoteForShell("a\x03b\n'\\\u0085")).toBe(`$'a\\x03b\\x0a\\'\\\\\\xc2\\x85'`);
});
