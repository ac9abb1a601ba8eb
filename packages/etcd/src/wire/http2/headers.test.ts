import { describe, expect, test } from 'vitest';
import { REQUEST, RESPONSE, Script } from '../../../test/http2/script.ts';
import { checkRequest, checkResponse, type Header, outgoingProblem } from './headers.ts';

describe('an outgoing header', () => {
  test.each<Header>([
    ['Upper', 'a'],
    ['x', 'a\r\ny: b'],
    ['x', ' a'],
    ['x', '\ta'],
    ['x', 'a '],
    ['x', 'a\t'],
    ['x', '\u0100'],
    ['te', 'gzip'],
    ['upgrade', 'h2c'],
    ['connection', 'close'],
    ['keep-alive', '1'],
    ['proxy-connection', 'close'],
    ['transfer-encoding', 'chunked'],
  ])('%j: %j is refused before anything is sent', (name, value) => {
    const script = new Script('client');
    expect(() => script.connection.request([...REQUEST, [name, value]], true)).toThrow(
      expect.objectContaining({ code: 'invalid-argument', message: expect.stringContaining(name) }),
    );
    expect([script.output(), script.connection.streams.size]).toEqual([[], 0]);
  });

  test.each<Header>([
    ['x', ''],
    ['x', 'a \tb\u00ff'],
    ['te', 'trailers'],
    ['user-agent', 'a'],
  ])('%j: %j is allowed', (name, value) => {
    expect(outgoingProblem([[name, value]])).toBeUndefined();
  });
});

test('CONNECT needs an authority', () => {
  const connect: Header = [':method', 'CONNECT'];
  expect(checkRequest([connect]).problem).toBeDefined();
  expect(checkRequest([connect, [':authority', 'a:1']]).problem).toBeUndefined();
});

test('the content-length of a response without content is ignored', () => {
  const lengthOf = (status: string): number =>
    checkResponse([
      [':status', status],
      ['content-length', '5'],
    ]).contentLength;
  expect(['200', '204', '304'].map(lengthOf)).toEqual([5, -1, -1]);
});

test.each(['headers', 'trailers'])('a response with too large %s loses only its stream', (part) => {
  const script = new Script('client', { limits: { headerListBytes: 500 } });
  const large: Header = ['x', 'a'.repeat(500)];
  script.connection.request(REQUEST, true);
  script.output();
  if (part === 'headers') script.headers(1, [...RESPONSE, large]);
  else script.headers(1, RESPONSE).headers(1, [large], true);
  expect(script.events.at(-1)).toBe('reset 1 ENHANCE_YOUR_CALM');
  expect(script.output()).toEqual(['rst 1 ENHANCE_YOUR_CALM']);
});
