import fc from 'fast-check';
import { describe, expect, test } from 'vitest';
import { HoldfastError } from '../../../../holdfast/src/model/errors.ts';
import { metadataFields } from './metadata.ts';
import { clientHeaders, isGrpcContentType, readRequest } from './request.ts';
import { readResponse, readTrailers } from './response.ts';
import { decodeMessage, encodeMessage, receivedStatus, statusFields } from './status.ts';
import { formatTimeout, parseTimeout } from './timeout.ts';

describe('a timeout', () => {
  test.each([
    ['1H', 3_600_000],
    ['2M', 120_000],
    ['3S', 3_000],
    ['4m', 4],
    ['5u', 0.005],
    ['6n', 0.000006],
    ['99999999S', 99_999_999_000],
    ['0m', 0],
  ])('%s is %d ms', (value, ms) => {
    expect(parseTimeout(value)).toBeCloseTo(ms, 9);
  });

  test.each(['', '1', 'S', '1s', '-1S', '1.5S', ' 1S', '123456789S', '1SS'])(
    '%j is none',
    (value) => {
      expect(parseTimeout(value)).toBeUndefined();
    },
  );

  test('is formatted in at most nine characters and never rounded down', () => {
    fc.assert(
      fc.property(fc.double({ min: 0, max: 3e14, noNaN: true }), (ms) => {
        const value = formatTimeout(ms);
        expect(value).toMatch(/^[0-9]{1,8}[HMSm]$/);
        expect(parseTimeout(value)!).toBeGreaterThanOrEqual(ms);
      }),
    );
    expect([5_000, 0.2, -1, 1_500].map(formatTimeout)).toEqual(['5S', '1m', '0m', '1500m']);
  });

  test('beyond the range of the header is formatted as the longest one', () => {
    expect(formatTimeout(Number.MAX_SAFE_INTEGER)).toBe('99999999H');
  });
});

describe('a status message', () => {
  test('is encoded as printable ASCII and decoded to the same text', () => {
    fc.assert(
      fc.property(fc.string({ unit: 'grapheme', maxLength: 100 }), (message) => {
        const encoded = encodeMessage(message);
        expect(encoded).toMatch(/^[\x20-\x7e]*$/);
        expect(decodeMessage(encoded)).toBe(message.trim());
      }),
    );
    expect(encodeMessage('100% \u20ac\n!')).toBe('100%25 %E2%82%AC%0A!');
  });

  test('with invalid escapes is decoded as far as possible', () => {
    expect(decodeMessage('a%zz%4')).toBe('a%zz%4');
    expect(decodeMessage('%ff')).toBe('\ufffd');
  });

  test('is truncated when it is very long', () => {
    expect(encodeMessage('x'.repeat(100_000))).toHaveLength(4_096);
  });
});

describe('trailers', () => {
  test('contain code and message', () => {
    const fields = statusFields({ code: 9, message: 'n\u00f6' });
    expect(receivedStatus(fields)).toEqual({ code: 9, message: 'n\u00f6' });
    expect(receivedStatus([['x', 'y']])).toBeUndefined();
    expect(receivedStatus([['grpc-status', 'x']])?.code).toBe(2);
  });

  test('without a status end the call with an error, and so does a response that is not gRPC', () => {
    expect(readTrailers([]).code).toBe(2);
    const status = (headers: [string, string][], end = true) => {
      const head = readResponse(headers, end);
      return head.type === 'ended' ? head.status.code : head.type;
    };
    for (const code of ['200', '404', '500', '502']) {
      const html: [string, string][] = [
        [':status', code],
        ['content-type', 'text/html'],
      ];
      expect(status(html, false)).toBe(14);
    }
    expect(status([[':status', '404']])).toBe(14);
    expect(status([[':status', '502']])).toBe(14);
    expect(status([[':status', '400']])).toBe(13);
    expect(status([[':status', '401']])).toBe(16);
    expect(status([[':status', '403']])).toBe(7);
    expect(status([[':status', '200']])).toBe(2);
    expect(
      status(
        [
          [':status', '200'],
          ['content-type', 'application/grpc'],
        ],
        false,
      ),
    ).toBe('open');
    const snappy: [string, string][] = [
      [':status', '200'],
      ['content-type', 'application/grpc'],
      ['grpc-encoding', 'snappy'],
    ];
    expect(status(snappy, false)).toBe(12);
    expect(
      status([
        [':status', '200'],
        ['grpc-status', '7'],
      ]),
    ).toBe(7);
  });
});

describe('metadata', () => {
  test.each([
    [[['grpc-x', 'a']]],
    [[[':path', 'a']]],
    [[['Upper', 'a']]],
    [[['x', '\u20ac']]],
    [[['x', 'a\nb']]],
    [[['x-bin', 'text']]],
  ] as const)('that is invalid is refused: %j', (metadata) => {
    expect(() => metadataFields(metadata)).toThrow(HoldfastError);
  });
});

describe('a request', () => {
  test('of the client is accepted by the server', () => {
    const headers = clientHeaders({
      path: '/etcdserverpb.KV/Range',
      scheme: 'http',
      authority: 'h:1',
      timeout: '5S',
      metadata: [['token', 't']],
    });
    expect(readRequest(headers)).toMatchObject({
      type: 'call',
      path: '/etcdserverpb.KV/Range',
      timeoutMs: 5_000,
    });
  });

  test('must have the content type of gRPC', () => {
    const types = ['application/grpc', 'application/grpc+proto', 'application/grpc;x=1'];
    expect(types.every(isGrpcContentType)).toBe(true);
    const others = ['application/grpc-web', 'application/grpc+json', 'application/json', undefined];
    expect(others.some(isGrpcContentType)).toBe(false);
  });
});
