import { expect, test } from 'vitest';
import { utf8 } from '../../holdfast/src/base/bytes.ts';
import { quoteForShell } from '../../holdfast/src/base/shell.ts';
import { parseError, readLines } from './gateway.ts';
import { parseSamples } from './metrics.ts';
import { formatRoute, parseRoute } from './route.ts';
import { formatValue } from './value.ts';

test('a route survives formatting and parsing, whatever its names contain', () => {
  for (const subject of ['', 'orders/42/', 'a?b&c#d', '100 %', 'ключ/é']) {
    const route = { page: 'queue', subject, below: subject } as const;
    expect(parseRoute(formatRoute(route))).toEqual(route);
  }
});

test('an unknown or malformed address is still a route', () => {
  expect(parseRoute('')).toEqual({ page: 'overview', subject: '', below: '' });
  expect(parseRoute('#/nowhere/x')).toMatchObject({ page: 'overview' });
  expect(parseRoute('#/queue/100%')).toMatchObject({ page: 'queue', subject: '100%' });
});

test('lines of a stream are complete, wherever the chunks end', async () => {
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

test('an error keeps its code, in both a response and a stream', () => {
  const status = { code: 7, message: 'etcdserver: permission denied' };
  const whole = JSON.stringify({ error: status.message, ...status });
  const inStream = JSON.stringify({ error: { grpc_code: 7, ...status } });
  for (const body of [whole, inStream]) {
    expect(parseError(body)).toMatchObject({ code: 'permission-denied', message: status.message });
  }
  expect(parseError('<html>502')).toMatchObject({ code: 'unavailable' });
});

test('values: JSON indented, text unchanged, binary data in hexadecimal, long ones shortened', () => {
  expect(formatValue(utf8('{"a":1}'))).toBe('{\n  "a": 1\n}');
  expect(formatValue(utf8('[2233887368722057299]'))).toBe('[2233887368722057299]');
  expect(formatValue(utf8('{not json'))).toBe('{not json');
  expect(formatValue(Uint8Array.of(255, 0, 1))).toBe('ff 00 01');
  expect(formatValue(utf8('x'.repeat(20_005)))).toMatch(/x\n… 5 more bytes$/);
  const nested = '['.repeat(2_000) + ']'.repeat(2_000);
  expect(formatValue(utf8(nested))).toBe(nested);
});

test('metrics become rows, without the buckets of histograms', () => {
  const page = [
    '# HELP wait_seconds How long.',
    '# TYPE wait_seconds histogram',
    'wait_seconds_bucket{le="+Inf"} 3',
    'wait_seconds_sum 1.5',
    'calls_total{method="Put",code="OK"} 7',
    '',
  ].join('\n');
  expect(parseSamples(page)).toEqual([
    { name: 'wait_seconds_sum', labels: '', value: 1.5, help: 'How long.' },
    { name: 'calls_total', labels: 'method="Put",code="OK"', value: 7, help: '' },
  ]);
});

test('a quoted word contains no control character, which a terminal would execute', () => {
  expect(quoteForShell('orders/42')).toBe('orders/42');
  expect(quoteForShell("it's")).toBe(`'it'\\''s'`);
  expect(quoteForShell("a\x03b\n'\\\u0085")).toBe(`$'a\\x03b\\x0a\\'\\\\\\xc2\\x85'`);
});
