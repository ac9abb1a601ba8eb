/** The attacks. Each runs until its connections are closed. */
import { type ClientHttp2Session, connect as connectHttp2 } from 'node:http2';
import { connect, type Socket } from 'node:net';
import { gzipSync } from 'node:zlib';
import { concatBytes, EMPTY, utf8 } from '../../../../../holdfast/src/base/bytes.ts';
import { SIGNING_KEYS_PATH } from '../../../../../holdfast/src/model/signing-keys.ts';
import { frameMessage } from '../../../../src/wire/grpc/message-reader.ts';
import { PREFACE } from '../../../../src/wire/http2/frame.ts';
import { encode, encodeFramed } from '../../../../src/wire/messages/codec.ts';
import {
  AuthenticateRequest,
  RangeRequest,
  WatchRequest,
} from '../../../../src/wire/messages/gen/rpc.ts';
import { rawFrame } from '../../../http2/frame-codec.ts';

interface Target {
  readonly port: number;
  /** The token of a user. Without one the server refuses long requests at once. */
  readonly token: string;
}

const MIB = 2 ** 20;
const ALL = { key: utf8('key/'), rangeEnd: utf8('key0') };
const PART_OF_MESSAGE = Buffer.alloc(1.5 * MIB);
PART_OF_MESSAGE.writeUInt32BE(2_000_000, 1);
const TINY_CHUNKS = Buffer.from('1\r\n \r\n'.repeat(10_000));
const LONG_CHUNK = Buffer.from(`10000\r\n${' '.repeat(65_536)}\r\n`);
/** Its first answer is sent while the rest of the input waits for its turn. */
const LONG_HEADERS = Buffer.from(
  `POST / HTTP/1.1\r\nhost: localhost\r\nexpect: 100-continue\r\ncontent-length: 2\r\n\r\n{}GET / HTTP/1.1\r\n${'a: b\r\n'.repeat(1_200)}\r\n`,
);
/** Short enough for a caller without a login, and slow to decode. */
const MANY_VALUES = Buffer.from(JSON.stringify({ compare: new Array(5_400).fill({}) }));
const PART_OF_OBJECT = Buffer.from(`{"key":"${'a'.repeat(1.5 * MIB)}`);

/** Requests of 18 bytes, each of which repeats a header of 3,900 bytes from the HPACK table. */
const REPEATED_HEADERS = concatBytes(
  PREFACE,
  rawFrame(4, 0, 0, EMPTY),
  rawFrame(
    1,
    5,
    1,
    Buffer.from(
      `\x83\x86\x84\x5f\x10application/grpc\x40\x0dgrpc-encoding\x7f\xbd\x1d${'\xff'.repeat(3_900)}`,
      'latin1',
    ),
  ),
  ...Array.from({ length: 2_000 }, (_, i) =>
    rawFrame(
      1,
      5,
      2 * i + 3,
      Uint8Array.of(0x83, 0x86, 0x84, 0xbf, 0xbe, 0x0f, 0x04, 1, 48 + (i % 70)),
    ),
  ),
);

interface Options {
  readonly headers?: object;
  /** The request is complete, and the attacker never reads the response. */
  readonly isComplete?: boolean;
}

export class Attacker {
  readonly #target: Target;
  readonly #connections: (Socket | ClientHttp2Session)[] = [];

  constructor(target: Target) {
    this.#target = target;
  }

  /** Connections that the server has not closed. */
  get connections(): number {
    return this.#connections.filter(({ destroyed }) => !destroyed).length;
  }

  stop(): void {
    for (const connection of this.#connections.splice(0)) connection.destroy();
  }

  #connect(): Socket {
    const socket = connect(this.#target.port, '127.0.0.1');
    this.#connections.push(socket);
    return socket.on('error', () => {});
  }

  /** Sends the body on `streams` streams of one connection. */
  #overHttp2(streams: number, path: string, body: Buffer, options: Options = {}): void {
    const { headers = {}, isComplete = false } = options;
    const session = connectHttp2(`http://127.0.0.1:${this.#target.port}`, {
      settings: { initialWindowSize: 0 },
    });
    this.#connections.push(session);
    session.on('error', () => {});
    session.once('connect', () => {
      for (let i = 0; i < streams && !session.destroyed; i++) {
        const stream = session.request({
          ':method': 'POST',
          ':path': path,
          'content-type': 'application/grpc',
          te: 'trailers',
          ...headers,
        });
        stream.on('error', () => {});
        if (isComplete) stream.end(body);
        else stream.write(body);
      }
    });
  }

  #overHttp1(path: string, body: Buffer, length = body.length): void {
    const socket = this.#connect();
    // The attacker never reads the response.
    socket.pause();
    const { token } = this.#target;
    socket.write(`POST ${path} HTTP/1.1\r\nhost: localhost\r\nauthorization: ${token}\r\n`);
    socket.write(`content-length: ${length}\r\n\r\n`);
    socket.write(body);
  }

  /** Sends a body that never ends, without a login. */
  #floodHttp1(path: string, part: Buffer): void {
    const socket = this.#connect();
    socket.resume();
    socket.write(`POST ${path} HTTP/1.1\r\nhost: localhost\r\ntransfer-encoding: chunked\r\n\r\n`);
    const send = (): void => {
      while (!socket.destroyed && socket.write(part));
    };
    socket.on('drain', send);
    send();
  }

  readonly attacks: Readonly<Record<string, () => void>> = {
    'made-up logins': () => {
      for (let i = 0; i < 400; i++) {
        const login = { name: `nobody-${i}-${performance.now()}`, password: 'guess' };
        const body = Buffer.from(encodeFramed(AuthenticateRequest, login));
        if (i % 40 === 0)
          this.#overHttp2(40, '/etcdserverpb.Auth/Authenticate', body, { isComplete: true });
      }
    },
    'forged tokens': () => {
      const token = this.#target.token.replace(/[^.]+$/, 'A'.repeat(43));
      const body = Buffer.from(encodeFramed(RangeRequest, ALL));
      const options = { headers: { token }, isComplete: true };
      for (let i = 0; i < 200; i++) this.#overHttp2(20, '/etcdserverpb.KV/Range', body, options);
    },
    'unfinished requests': () => {
      const headers = { token: this.#target.token };
      for (let i = 0; i < 4; i++) {
        this.#overHttp2(250, '/etcdserverpb.KV/Put', PART_OF_MESSAGE, { headers });
      }
    },
    'unfinished messages of streams': () => {
      const headers = { token: this.#target.token };
      for (let i = 0; i < 4; i++) {
        this.#overHttp2(250, '/etcdserverpb.Watch/Watch', PART_OF_MESSAGE, { headers });
      }
    },
    'unfinished JSON': () => {
      for (let i = 0; i < 150; i++) this.#overHttp1('/v3/watch', PART_OF_OBJECT, 3_000_000);
      for (let i = 0; i < 150; i++) this.#overHttp1('/v3/kv/put', PART_OF_OBJECT, 3_000_000);
    },
    'JSON requests whose connection closes': () => {
      for (let i = 0; i < 200; i++) this.#overHttp1('/v3/kv/txn', MANY_VALUES);
    },
    'endless bodies in tiny chunks': () => {
      for (let i = 0; i < 10; i++) this.#floodHttp1('/nothing', TINY_CHUNKS);
    },
    'connections that are reset while their input waits': () => {
      for (let i = 0; i < 10; i++) this.#floodHttp1('/nothing', TINY_CHUNKS);
      for (let i = 0; i < 200; i++) {
        const socket = this.#connect();
        socket.write(LONG_HEADERS, () => setTimeout(() => socket.resetAndDestroy(), i % 7));
      }
    },
    'endless bodies after an early response': () => {
      for (let i = 0; i < 50; i++) this.#floodHttp1('/nothing', LONG_CHUNK);
    },
    'answers that are not read, HTTP/1.1': () => {
      const body = Buffer.from(JSON.stringify({ key: 'AA==', range_end: 'AA==' }));
      for (let i = 0; i < 100; i++) this.#overHttp1('/v3/kv/range', body);
    },
    'answers that are not read, gRPC': () => {
      const body = Buffer.from(encodeFramed(RangeRequest, ALL));
      const options = { headers: { token: this.#target.token }, isComplete: true };
      for (let i = 0; i < 20; i++) this.#overHttp2(10, '/etcdserverpb.KV/Range', body, options);
    },
    'pages that are not read': () => {
      for (const path of ['/metrics', '/console/?asset=console.js', SIGNING_KEYS_PATH]) {
        const requests = `GET ${path} HTTP/1.1\r\nhost: localhost\r\n\r\n`.repeat(8);
        for (let i = 0; i < 100; i++) this.#connect().pause().write(requests);
      }
    },
    'long headers that are repeated by reference': () => {
      for (let i = 0; i < 20; i++) this.#connect().resume().write(REPEATED_HEADERS);
    },
    'compressed requests': () => {
      const bomb = gzipSync(encode(WatchRequest, { createRequest: { key: new Uint8Array(MIB) } }));
      const body = Buffer.concat(Array.from({ length: 100 }, () => frameMessage(bomb, true)));
      const options = { headers: { 'grpc-encoding': 'gzip' } };
      for (let i = 0; i < 10; i++) this.#overHttp2(10, '/etcdserverpb.Watch/Watch', body, options);
    },
    'resumed watches on quiet keys': () => {
      const headers = { token: this.#target.token };
      const watches = Array.from({ length: 10 }, (_, i) =>
        encodeFramed(WatchRequest, {
          createRequest: { key: utf8(`quiet/${i}`), startRevision: 1 },
        }),
      );
      for (let i = 0; i < 10; i++) {
        this.#overHttp2(1, '/etcdserverpb.Watch/Watch', Buffer.concat(watches), { headers });
      }
    },
    'idle connections': () => {
      for (let i = 0; i < 600; i++) this.#connect();
    },
  };
}
