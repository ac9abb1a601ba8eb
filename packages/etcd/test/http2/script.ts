/**
 * Drives a connection under test and records everything it does as text: events such as `headers 1
 * end`, output such as `rst 1 PROTOCOL_ERROR`. Cases and properties compare these lines.
 */
import { type Bytes, concatBytes, EMPTY, text } from '../../../holdfast/src/base/bytes.ts';
import { Connection, type ConnectionOptions, type Role } from '../../src/wire/http2/connection.ts';
import { errorName } from '../../src/wire/http2/errors.ts';
import { PREFACE } from '../../src/wire/http2/frame.ts';
import type { Header, HeaderList } from '../../src/wire/http2/headers.ts';
import { HpackEncoder } from '../../src/wire/http2/hpack/encode.ts';
import { BufferPool, OutputBuffer } from '../../src/wire/http2/output.ts';
import type { Stream, StreamHandler } from '../../src/wire/http2/stream.ts';
import { decodeFrame, encodeFrame, type Frame } from './frame-codec.ts';

export type MakeConnection = (role: Role, options: ConnectionOptions) => Connection;

const plain: MakeConnection = (role, options) => new Connection(role, options);

export interface ScriptOptions extends Partial<Omit<ConnectionOptions, 'handler' | 'control'>> {
  readonly make?: MakeConnection;
  /** The handler of the layer above. It receives each event after the event was recorded. */
  readonly above?: Partial<StreamHandler>;
  /** Skips the initial exchange of SETTINGS. */
  readonly bare?: boolean;
}

/** Records each event as a line. */
function recorder(lines: string[], above: Partial<StreamHandler>): StreamHandler {
  const end = (last: boolean): string => (last ? ' end' : '');
  return {
    onHeaders(stream, headers, last) {
      lines.push(`headers ${stream.id}${end(last)} ${show(headers)}`);
      above.onHeaders?.(stream, headers, last);
    },
    onData(stream, bytes, last) {
      lines.push(`data ${stream.id}${end(last)} ${text(bytes)}`);
      above.onData?.(stream, bytes, last);
    },
    onTrailers(stream, headers) {
      lines.push(`trailers ${stream.id} ${show(headers)}`);
      above.onTrailers?.(stream, headers);
    },
    onReset(stream, code) {
      lines.push(`reset ${stream.id} ${errorName(code)}`);
      above.onReset?.(stream, code);
    },
    onDrain(stream) {
      lines.push(`drain ${stream.id}`);
      above.onDrain?.(stream);
    },
  };
}

const show = (headers: HeaderList): string => headers.map(([n, v]) => `${n}=${v}`).join(',');

export class Script {
  readonly connection: Connection;
  readonly role: Role;
  readonly events: string[] = [];
  readonly streams: Map<number, Stream> = new Map();
  /** Compresses the headers that the script sends to the connection. */
  readonly encoder: HpackEncoder = new HpackEncoder();
  /** Output of the connection that was not taken yet. */
  #written: Bytes = EMPTY;
  now = 1_000;

  constructor(role: Role, options: ScriptOptions = {}) {
    const { make = plain, above = {}, bare = false, ...rest } = options;
    this.role = role;
    this.connection = make(role, {
      ...rest,
      handler: recorder(this.events, {
        ...above,
        onHeaders: (stream, headers, end) => {
          this.streams.set(stream.id, stream);
          above.onHeaders?.(stream, headers, end);
        },
      }),
      control: {
        onGoaway: (last, code) => this.events.push(`goaway ${last} ${errorName(code)}`),
        onPingAck: (payload) => this.events.push(`pong ${text(payload)}`),
        onClosed: (fault) => this.events.push(fault ? `closed ${errorName(fault.code)}` : 'closed'),
      },
    });
    if (bare) return;
    if (role === 'server') this.bytes(PREFACE);
    this.send(
      { type: 'settings', ack: false, entries: [] },
      { type: 'settings', ack: true, entries: [] },
    );
    this.output();
  }

  bytes(bytes: Bytes): this {
    this.connection.receive(bytes, this.now);
    return this;
  }

  send(...frames: readonly Frame[]): this {
    return this.bytes(concatBytes(...frames.map(encodeFrame)));
  }

  block(headers: readonly Header[]): Bytes {
    return encodeBlock(this.encoder, headers);
  }

  /** Sends HEADERS. */
  headers(stream: number, headers: readonly Header[], end = false): this {
    return this.send({
      type: 'headers',
      stream,
      endStream: end,
      endHeaders: true,
      block: this.block(headers),
    });
  }

  data(stream: number, content: string | Bytes, end = false): this {
    const data = typeof content === 'string' ? new TextEncoder().encode(content) : content;
    return this.send({ type: 'data', stream, endStream: end, data });
  }

  /** Returns the output since the last call, as bytes. */
  takeBytes(): Bytes {
    const parts: Bytes[] = [this.#written];
    this.#written = EMPTY;
    for (;;) {
      const bytes = this.connection.takeOutput();
      if (bytes.length === 0) break;
      parts.push(bytes.slice());
      this.connection.giveBack(bytes);
    }
    return concatBytes(...parts);
  }

  /** Returns the output since the last call, as frames. */
  frames(): Frame[] {
    const bytes = this.takeBytes();
    const frames: Frame[] = [];
    let at = startsWithPreface(bytes) ? PREFACE.length : 0;
    while (at < bytes.length) {
      const next = decodeFrame(bytes, at);
      if (!next) throw new Error('the connection wrote an invalid frame');
      frames.push(next.frame);
      at = next.end;
    }
    return frames;
  }

  /** Returns the output since the last call, as lines. */
  output(): string[] {
    return this.frames().map(line);
  }

  /** Returns the events since the last call. */
  takeEvents(): string[] {
    return this.events.splice(0);
  }
}

function startsWithPreface(bytes: Bytes): boolean {
  return bytes.length >= PREFACE.length && PREFACE.every((byte, i) => bytes[i] === byte);
}

export function encodeBlock(encoder: HpackEncoder, headers: readonly Header[]): Bytes {
  const out = new OutputBuffer(new BufferPool());
  encoder.encode(headers, out);
  return out.copy(0);
}

function line(frame: Frame): string {
  const end = 'endStream' in frame && frame.endStream ? ' end' : '';
  switch (frame.type) {
    case 'data':
      return `data ${frame.stream}${end} ${frame.data.length}`;
    case 'headers':
      return `headers ${frame.stream}${end}${frame.endHeaders ? '' : ' more'}`;
    case 'continuation':
      return `continuation ${frame.stream}${frame.endHeaders ? '' : ' more'}`;
    case 'rst-stream':
      return `rst ${frame.stream} ${errorName(frame.code)}`;
    case 'goaway':
      return `goaway ${frame.lastStream} ${errorName(frame.code)}`;
    case 'settings':
      return frame.ack ? 'settings-ack' : 'settings';
    case 'ping':
      return frame.ack ? 'pong' : 'ping';
    case 'window-update':
      return `window ${frame.stream} ${frame.increment}`;
    default:
      return frame.type;
  }
}

export const REQUEST: readonly Header[] = [
  [':method', 'POST'],
  [':scheme', 'http'],
  [':path', '/a'],
  [':authority', 'b'],
];

export const RESPONSE: readonly Header[] = [[':status', '200']];
