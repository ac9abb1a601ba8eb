import { describe, expect, it } from 'vitest';
import { rawFrame } from '../../../test/http2/frame-codec.ts';
import { REQUEST, RESPONSE, Script, type ScriptOptions } from '../../../test/http2/script.ts';
import type { Header } from './headers.ts';
import { DEFAULT_LIMITS, type Limits } from './limits.ts';

/**
 * A limit under test, usually set to 5, and a function that causes `count` of the events it counts.
 */
interface LimitCase {
  readonly limit: keyof Limits;
  readonly limits: Partial<Limits>;
  /** The highest allowed count. One more exceeds the limit. */
  readonly most: number;
  readonly reach: (script: Script, count: number) => void;
  readonly options?: ScriptOptions;
  /** What is closed when the limit is exceeded. */
  readonly price: 'connection' | 'stream';
}

const five = { burst: 5, perSecond: 0 };
const times = (count: number, act: (i: number) => unknown): void => {
  for (let i = 0; i < count; i++) act(i);
};
const ping = { type: 'ping', ack: false, data: new Uint8Array(8) } as const;
const settings = { type: 'settings', ack: false, entries: [] } as const;
const padded = (length: number): Header[] => [...REQUEST, ['x-pad', 'x'.repeat(length)]];
const listSize = (list: readonly Header[]): number =>
  list.reduce((sum, [name, value]) => sum + name.length + value.length + 32, 0);
const BASE = listSize(padded(0));

const CASES: readonly LimitCase[] = [
  {
    limit: 'frameBytes',
    limits: { frameBytes: 20_000 },
    most: 20_000,
    reach: (s, bytes) => s.headers(1, REQUEST).data(1, new Uint8Array(bytes)),
    price: 'connection',
  },
  {
    limit: 'headerListBytes',
    limits: { headerListBytes: 1_000 },
    most: 1_000 - BASE,
    reach: (s, length) => s.headers(1, padded(length), true),
    price: 'stream',
  },
  {
    limit: 'headerBombBytes',
    limits: { headerListBytes: 500, headerBombBytes: 1_000 },
    most: 1_000 - BASE,
    reach: (s, length) => s.headers(1, padded(length), true),
    price: 'connection',
  },
  {
    limit: 'headers',
    limits: { headers: 10 },
    most: 10 - REQUEST.length,
    reach: (s, count) =>
      s.headers(
        1,
        [...REQUEST, ...Array.from({ length: count }, (_, i): Header => ['x', `${i}`])],
        true,
      ),
    price: 'stream',
  },
  {
    limit: 'headerBlockBytes',
    limits: { headerBlockBytes: 1_000, headerListBytes: 100_000 },
    most: 1_000,
    reach: (s, bytes) => {
      const block = s.block(REQUEST);
      const pieces = new Uint8Array(bytes);
      pieces.fill(0x82);
      pieces.set(block);
      s.bytes(rawFrame(1, 0x1, 1, pieces.subarray(0, 500))).bytes(
        rawFrame(9, 0, 1, pieces.subarray(500)),
      );
    },
    price: 'connection',
  },
  {
    limit: 'continuations',
    limits: { continuations: 5 },
    most: 5,
    reach: (s, count) => {
      const block = s.block(REQUEST);
      s.bytes(rawFrame(1, 0x1, 1, block.subarray(0, 2)));
      times(count, (i) => s.bytes(rawFrame(9, 0, 1, block.subarray(2 + i, 3 + i))));
    },
    price: 'connection',
  },
  {
    limit: 'concurrentStreams',
    limits: { concurrentStreams: 5 },
    most: 5,
    reach: (s, count) => times(count, (i) => s.headers(i * 2 + 1, REQUEST)),
    price: 'stream',
  },
  {
    limit: 'settingsEntries',
    limits: { settingsEntries: 5 },
    most: 5,
    reach: (s, count) =>
      s.send({ ...settings, entries: Array.from({ length: count }, () => [0x99, 1] as const) }),
    price: 'connection',
  },
  {
    limit: 'bufferedBytes',
    limits: { bufferedBytes: 17 * 50 },
    most: 50,
    // The client does not read the responses.
    reach: (s, count) => times(count, () => s.send(ping)),
    price: 'connection',
  },
  {
    limit: 'resets',
    limits: { resets: five },
    most: 5,
    reach: (s, count) =>
      times(count, (i) =>
        s.headers(i * 2 + 1, REQUEST).send({ type: 'rst-stream', stream: i * 2 + 1, code: 8 }),
      ),
    price: 'connection',
  },
  {
    limit: 'resets',
    limits: { resets: five, concurrentStreams: 0 },
    most: 5,
    reach: (s, count) => times(count, (i) => s.headers(i * 2 + 1, REQUEST)),
    price: 'connection',
  },
  {
    limit: 'resets',
    limits: { resets: five },
    most: 5,
    // The peer provokes resets by invalid window updates.
    reach: (s, count) =>
      times(count, (i) =>
        s
          .headers(i * 2 + 1, REQUEST)
          .send({ type: 'window-update', stream: i * 2 + 1, increment: 0 }),
      ),
    price: 'connection',
  },
  {
    limit: 'pings',
    limits: { pings: five },
    most: 5,
    reach: (s, count) => times(count, () => s.send(ping)),
    price: 'connection',
  },
  {
    limit: 'settings',
    limits: { settings: { burst: 6, perSecond: 0 } },
    most: 5, // the initial SETTINGS frame has used one of the six
    reach: (s, count) => times(count, () => s.send(settings)),
    price: 'connection',
  },
  {
    limit: 'emptyFrames',
    limits: { emptyFrames: five },
    most: 5,
    reach: (s, count) => {
      s.headers(1, REQUEST);
      times(count, () => s.data(1, ''));
    },
    price: 'connection',
  },
  {
    limit: 'emptyFrames',
    limits: { emptyFrames: five },
    most: 5,
    reach: (s, count) => {
      s.headers(1, REQUEST);
      times(count, () =>
        s.send({ type: 'data', stream: 1, endStream: false, data: new Uint8Array(0), padding: 99 }),
      );
    },
    price: 'connection',
  },
  {
    limit: 'emptyFrames',
    limits: { emptyFrames: five, continuations: 100 },
    most: 5,
    reach: (s, count) => {
      s.bytes(rawFrame(1, 0x1, 1, s.block(REQUEST)));
      times(count, () => s.bytes(rawFrame(9, 0, 1, new Uint8Array(0))));
    },
    price: 'connection',
  },
  {
    limit: 'windowUpdates',
    limits: { windowUpdates: five },
    most: 5,
    reach: (s, count) =>
      times(count, () => s.send({ type: 'window-update', stream: 0, increment: 1 })),
    price: 'connection',
  },
  {
    limit: 'uselessFrames',
    limits: { uselessFrames: five },
    most: 5,
    reach: (s, count) => times(count, () => s.bytes(rawFrame(0xaa, 0, 0, new Uint8Array(3)))),
    price: 'connection',
  },
  {
    limit: 'uselessFrames',
    limits: { uselessFrames: five },
    most: 5,
    reach: (s, count) => times(count, () => s.bytes(rawFrame(2, 0, 1, new Uint8Array(5)))),
    price: 'connection',
  },
];

function lossOf(test: LimitCase, count: number): 'connection' | 'stream' | 'nothing' {
  const script = new Script('server', { ...test.options, limits: test.limits });
  test.reach(script, count);
  if (script.connection.closed) return 'connection';
  const refused = script.output().some((line) => /^rst/.test(line));
  return refused ? 'stream' : 'nothing';
}

describe('limits', () => {
  it.each(CASES.map((test, i) => [test.limit, test.price, i, test] as const))(
    'of %s: exceeding it closes the %s, reaching it does not (case %i)',
    (limit, price, _i, test) => {
      const below = lossOf(test, test.most);
      // Just below `headerBombBytes` or `resets`, another limit may already have reset the stream.
      expect(below).not.toBe(price);
      if (!['headerBombBytes', 'resets'].includes(limit)) expect(below).toBe('nothing');
      expect(lossOf(test, test.most + 1)).toBe(price);
    },
  );

  it('are all covered by a case', () => {
    const tested = new Set(CASES.map((test) => test.limit));
    expect([...tested].sort()).toEqual(Object.keys(DEFAULT_LIMITS).sort());
  });

  it('on rates refill with time', () => {
    const script = new Script('server', { limits: { pings: { burst: 5, perSecond: 1 } } });
    for (let i = 0; i < 50; i++) {
      script.send(ping);
      script.now += 1_000;
    }
    expect(script.connection.closed).toBe(false);
    for (let i = 0; i < 6; i++) script.send(ping);
    expect(script.connection.fault?.reason).toBe('too_many_pings');
  });

  it('on pings and window updates grow with the frames that we send', () => {
    const script = new Script('server', {
      limits: { pings: five, windowUpdates: five },
      above: { onHeaders: (stream) => stream.sendHeaders(RESPONSE, true) },
    });
    for (let i = 0; i < 100; i++) {
      script.headers(i * 2 + 1, REQUEST, true).send(ping);
      script.send({ type: 'window-update', stream: 0, increment: 1 });
      script.output();
    }
    expect(script.connection.closed).toBe(false);
  });

  it('on resets grow with the streams that end normally', () => {
    const script = new Script('server', {
      limits: { resets: five },
      above: { onHeaders: (stream, _headers, end) => end && stream.sendHeaders(RESPONSE, true) },
    });
    for (let i = 0; i < 200; i += 2) {
      script.headers(i * 2 + 1, REQUEST, true);
      script.headers(i * 2 + 3, REQUEST).send({ type: 'rst-stream', stream: i * 2 + 3, code: 8 });
    }
    expect(script.connection.closed).toBe(false);
  });

  it('on resets ignore streams that got data, but not those that got only headers', () => {
    const isClosed = (hasData: boolean): boolean => {
      const script = new Script('server', {
        limits: { resets: five },
        above: {
          onHeaders: (stream) => {
            stream.sendHeaders(RESPONSE);
            if (hasData) stream.sendData(new Uint8Array(5));
          },
        },
      });
      for (let id = 1; id < 100; id += 2) {
        script.headers(id, REQUEST).send({ type: 'rst-stream', stream: id, code: 8 });
      }
      return script.connection.closed;
    };
    expect([isClosed(true), isClosed(false)]).toEqual([false, true]);
  });

  it.each(['ended', 'reset'])(
    'on useless frames allow a late cancel of each stream that we have %s',
    (how) => {
      const script = new Script('server', {
        limits: { uselessFrames: five },
        above: {
          onHeaders: (stream) => {
            stream.sendHeaders(RESPONSE, true);
            if (how === 'reset') stream.reset(0);
          },
        },
      });
      for (let id = 1; id < 100; id += 2) {
        script
          .headers(id, REQUEST, how === 'ended')
          .send({ type: 'rst-stream', stream: id, code: 8 });
      }
      expect(script.connection.closed).toBe(false);
      for (let i = 0; i < 5; i++) script.send({ type: 'rst-stream', stream: 1, code: 8 });
      expect(script.connection.closed).toBe(true);
    },
  );

  it('on resets ignore streams that were open for a second, because one deadline can end many', () => {
    const gaveUpAfter = (ms: number): boolean => {
      const script = new Script('server', { limits: { resets: five } });
      for (let i = 0; i < 50; i++) script.headers(i * 2 + 1, REQUEST);
      script.now += ms;
      for (let i = 0; i < 50; i++) script.send({ type: 'rst-stream', stream: i * 2 + 1, code: 8 });
      return script.connection.closed;
    };
    expect([gaveUpAfter(1_000), gaveUpAfter(900)]).toEqual([false, true]);
  });

  it('on the queued data of one stream do not apply to the sum of all streams', () => {
    const script = new Script('server', {
      limits: { bufferedBytes: 100_000 },
      above: { onHeaders: (stream) => stream.sendHeaders(RESPONSE) },
    });
    for (let i = 0; i < 30; i++) script.headers(i * 2 + 1, REQUEST);
    for (const stream of script.streams.values()) {
      stream.sendData(new Uint8Array(50_000));
    }
    expect(script.connection.closed).toBe(false);
    expect(script.connection.queuedBytes).toBeGreaterThan(1_000_000);
  });

  it('on the queued data of one stream ignore its largest piece', () => {
    const script = new Script('server', {
      limits: { bufferedBytes: 100_000 },
      above: { onHeaders: (stream) => stream.sendHeaders(RESPONSE) },
    });
    script.headers(1, REQUEST);
    const stream = script.streams.get(1)!;
    for (const bytes of [90_000, 20_000, 900_000, 50_000, 20_000]) {
      expect(stream.sendData(new Uint8Array(bytes))).toBe(true);
    }
    expect(script.connection.closed).toBe(false);
    stream.sendData(new Uint8Array(20_000));
    stream.sendData(new Uint8Array(1));
    expect(script.connection.fault?.reason).toMatch(/slowly/);
  });

  it('on unwritten output include queued data, and close the connection of a slow reader', () => {
    const script = new Script('server', {
      limits: { bufferedBytes: 100_000 },
      above: { onHeaders: (stream) => stream.sendHeaders(RESPONSE) },
    });
    script.headers(1, REQUEST);
    const stream = script.streams.get(1)!;
    for (let i = 0; i < 300 && !script.connection.closed; i++)
      stream.sendData(new Uint8Array(1_000));
    expect(script.connection.fault?.reason).toMatch(/slowly/);
    expect(script.connection.buffered).toBeLessThan(1_000);
    expect(script.connection.queuedBytes).toBe(0);
  });
});
