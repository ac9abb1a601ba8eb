/**
 * Floods that make a server work, buffer or wait. The server must close the connection of the
 * attacker and keep serving well-behaved clients. The tests run the quick floods; `packages/etcd/test/experiments/survives-attacks/floods.ts`
 * runs all and reports measurements. The control is a server without limits.
 */
import { type ChildProcess, fork } from 'node:child_process';
import { once } from 'node:events';
import { connect as connectTcp, type Socket } from 'node:net';
import { setTimeout as pause } from 'node:timers/promises';
import { fileURLToPath } from 'node:url';
import { SOURCE_FLAGS } from '../../../../scripts/source.mjs';
import { type Bytes, concatBytes, EMPTY, utf8 } from '../../../holdfast/src/base/bytes.ts';
import { PREFACE } from '../../src/wire/http2/frame.ts';
import { HpackEncoder } from '../../src/wire/http2/hpack/encode.ts';
import type { ClientSession } from '../../src/wire/net/client/client.ts';
import { encodeFrame, rawFrame } from './frame-codec.ts';
import { type Certificate, client, echoes, type Undo } from './harness.ts';
import { encodeBlock, REQUEST } from './script.ts';

export interface Flood {
  readonly name: string;
  /** Returns the bytes to send in this turn, or undefined to wait. */
  readonly turn: (turn: number) => Bytes | undefined;
  /** The number of attacking connections. */
  readonly connections?: number;
  readonly tls?: boolean;
  /** The attacker does not read the responses. */
  readonly ignoresResponses?: boolean;
  /** The delay between rounds. */
  readonly everyMs?: number;
  /** Sends neither preface nor SETTINGS. */
  readonly raw?: boolean;
}

const SETTINGS = encodeFrame({ type: 'settings', ack: false, entries: [] });
const BLOCK = encodeBlock(new HpackEncoder(), REQUEST);
/** Makes a HEADERS frame. */
const headersOn = (stream: number, flags: number, block: Bytes = BLOCK): Bytes =>
  rawFrame(1, flags, stream, block);
const repeat = (count: number, make: (i: number) => Bytes): Bytes =>
  concatBytes(...Array.from({ length: count }, (_, i) => make(i)));
const always = (bytes: Bytes) => () => bytes;
/** Static indices only, so that every frame can be the same. */
const PLAIN = Uint8Array.of(0x83, 0x86, 0x84);

const ping = encodeFrame({ type: 'ping', ack: false, data: utf8('12345678') });

/**
 * Inserts 4,000 bytes into the table and refers to them 4,000 times in one block of 8 kB, which
 * expands to 16 MB of headers.
 */
function bomb(): Bytes {
  const value = new Uint8Array(4_000).fill(0x61);
  const insert = concatBytes(Uint8Array.of(0x40, 1, 0x78, 0x7f, 0xa1, 0x1e), value);
  return concatBytes(PLAIN, insert, new Uint8Array(4_000).fill(0xbe));
}

export const FLOODS: readonly Flood[] = [
  {
    name: 'rapid reset',
    turn: (turn) =>
      repeat(500, (i) => {
        const stream = (turn * 500 + i) * 2 + 1;
        const reset = encodeFrame({ type: 'rst-stream', stream, code: 8 });
        return concatBytes(headersOn(stream, 0x4, PLAIN), reset);
      }),
  },
  {
    name: 'requests that force the server to send resets',
    turn: (turn) =>
      repeat(500, (i) => {
        const stream = (turn * 500 + i) * 2 + 1;
        const nothing = encodeFrame({ type: 'window-update', stream, increment: 0 });
        return concatBytes(headersOn(stream, 0x4, PLAIN), nothing);
      }),
  },
  {
    name: 'streams beyond the allowed number',
    turn: (turn) => repeat(1_000, (i) => headersOn((turn * 1_000 + i) * 2 + 1, 0x4, PLAIN)),
  },
  {
    name: 'CONTINUATION without end',
    turn: (turn) =>
      turn === 0
        ? headersOn(1, 0x1, PLAIN)
        : repeat(8, () => rawFrame(9, 0, 1, new Uint8Array(8_000).fill(0x82))),
  },
  {
    name: 'empty CONTINUATION frames',
    turn: (turn) =>
      turn === 0 ? headersOn(1, 0x1, PLAIN) : repeat(1_000, () => rawFrame(9, 0, 1, EMPTY)),
  },
  { name: 'SETTINGS', turn: always(repeat(1_000, () => SETTINGS)) },
  { name: 'PING', turn: always(repeat(1_000, () => ping)) },
  {
    name: 'PING without reading the answers',
    turn: always(repeat(1_000, () => ping)),
    ignoresResponses: true,
  },
  {
    name: 'header bomb',
    turn: (turn) => headersOn(turn * 2 + 1, 0x5, bomb()),
  },
  {
    name: 'empty DATA frames',
    turn: (turn) =>
      turn === 0 ? headersOn(1, 0x4, PLAIN) : repeat(1_000, () => rawFrame(0, 0, 1, EMPTY)),
  },
  {
    name: 'window updates',
    turn: always(
      repeat(1_000, () => encodeFrame({ type: 'window-update', stream: 0, increment: 1 })),
    ),
  },
  {
    name: 'PRIORITY and unknown frames',
    turn: always(
      repeat(500, () =>
        concatBytes(rawFrame(2, 0, 1, new Uint8Array(5)), rawFrame(0xbb, 0, 0, EMPTY)),
      ),
    ),
  },
  {
    name: 'a reader that never reads',
    ignoresResponses: true,
    turn: (turn) => {
      if (turn === 0) {
        return concatBytes(
          encodeFrame({ type: 'settings', ack: false, entries: [[4, 0x7fffffff]] }),
          encodeFrame({ type: 'window-update', stream: 0, increment: 0x7ffe0000 }),
        );
      }
      const stream = turn * 2 - 1;
      return concatBytes(
        headersOn(stream, 0x4, PLAIN),
        repeat(8, () => rawFrame(0, 0, stream, new Uint8Array(16_000))),
        rawFrame(0, 1, stream, EMPTY),
      );
    },
  },
  {
    name: 'a request that is never completed',
    turn: (turn) =>
      turn === 0 ? rawFrame(1, 0, 1, new Uint8Array(9_000)).subarray(0, 12) : Uint8Array.of(0),
    everyMs: 50,
  },
  {
    name: 'stalled TLS handshakes',
    tls: true,
    raw: true,
    connections: 100,
    turn: (turn) => (turn === 0 ? Uint8Array.of(0x16, 0x03, 0x01, 0x02, 0x00, 0x01) : undefined),
  },
  {
    name: 'silent connections',
    raw: true,
    connections: 500,
    turn: () => undefined,
  },
  {
    name: 'idle connections',
    connections: 500,
    turn: () => undefined,
  },
];

interface Ports {
  readonly plain: number;
  readonly tls: number;
}

export interface Victim {
  readonly ports: Ports;
  readonly ask: () => Promise<{ rss: number; lag: number; connections: number }>;
}

/** Starts the server in its own process. */
export async function victim(
  undo: Undo,
  certificate: Certificate,
  mode: 'limits' | 'off',
): Promise<Victim> {
  const file = fileURLToPath(new URL('flood-server.ts', import.meta.url));
  const args = [mode, certificate.keyFile, certificate.certFile];
  const child: ChildProcess = fork(file, args, {
    execArgv: [...SOURCE_FLAGS],
  });
  undo(() => child.kill('SIGKILL'));
  const [ports] = (await once(child, 'message')) as [Ports];
  const ask = async () => {
    child.send('stats');
    const [stats] = await once(child, 'message');
    return stats as { rss: number; lag: number; connections: number };
  };
  return { ports, ask };
}

export interface FloodResult {
  readonly name: string;
  /** Attacking connections that were closed by the server in time. */
  readonly lost: number;
  readonly attackers: number;
  readonly lostAfterMs: number;
  readonly sentBytes: number;
  /** The maximum growth of the server's memory. */
  readonly grownBytes: number;
  /** Concurrent calls of a well-behaved client: their number, and the slowest one. */
  readonly served: number;
  readonly slowestMs: number;
}

interface Attacker {
  readonly socket: Socket;
  closedAtMs: number;
  sent: number;
}

async function attacker(undo: Undo, flood: Flood, ports: Ports): Promise<Attacker> {
  const port = flood.tls ? ports.tls : ports.plain;
  const socket = connectTcp({ host: '127.0.0.1', port, noDelay: true });
  undo(() => socket.destroy());
  const state: Attacker = { socket, closedAtMs: 0, sent: 0 };
  const lost = (): void => {
    state.closedAtMs ||= performance.now();
  };
  socket.on('error', lost);
  socket.on('close', lost);
  socket.on('end', lost);
  if (!flood.ignoresResponses) socket.on('data', () => {});
  await new Promise<void>((resolve) => {
    socket.once('connect', resolve);
    socket.once('close', resolve);
  });
  if (!flood.raw) socket.write(concatBytes(PREFACE, SETTINGS));
  return state;
}

/** Runs the turns of one attacker until it loses its connection or the time is over. */
async function attack(flood: Flood, state: Attacker, untilMs: number): Promise<void> {
  const { socket } = state;
  for (let turn = 0; state.closedAtMs === 0 && performance.now() < untilMs; turn++) {
    const bytes = flood.turn(turn);
    if (!bytes) {
      await pause(20);
      continue;
    }
    state.sent += bytes.length;
    if (!socket.write(bytes))
      await Promise.race([once(socket, 'drain').catch(() => {}), pause(100)]);
    else await pause(flood.everyMs ?? 0);
    // An attacker that does not read stops here, because its socket accepts no more data.
    while (
      socket.writableLength > 4 * 2 ** 20 &&
      state.closedAtMs === 0 &&
      performance.now() < untilMs
    ) {
      await pause(20);
    }
  }
}

/** Runs calls of a well-behaved client until `stop` returns true. */
async function runHonestClient(session: ClientSession, stop: () => boolean) {
  let served = 0;
  let slowestMs = 0;
  while (!stop()) {
    const from = performance.now();
    await echoes(session, 1, 100);
    slowestMs = Math.max(slowestMs, performance.now() - from);
    served++;
    await pause(2);
  }
  return { served, slowestMs };
}

export async function runFlood(
  undo: Undo,
  flood: Flood,
  target: Victim,
  forMs: number,
): Promise<FloodResult> {
  const honest = await client(undo, { port: target.ports.plain });
  const before = await target.ask();
  const count = flood.connections ?? 1;
  const startedMs = performance.now();
  const attackers = await Promise.all(
    Array.from({ length: count }, () => attacker(undo, flood, target.ports)),
  );
  let over = false;
  let grownBytes = 0;
  const serving = runHonestClient(honest, () => over);
  const watching = (async () => {
    while (!over) {
      grownBytes = Math.max(grownBytes, (await target.ask()).rss - before.rss);
      await pause(25);
    }
  })();
  await Promise.all(attackers.map((state) => attack(flood, state, startedMs + forMs)));
  over = true;
  const { served, slowestMs } = await serving;
  await watching;
  const lost = attackers.filter((state) => state.closedAtMs > 0);
  for (const { socket } of attackers) socket.destroy();
  await honest.close();
  return {
    name: flood.name,
    lost: lost.length,
    attackers: count,
    lostAfterMs: Math.max(0, ...lost.map((state) => state.closedAtMs - startedMs)),
    sentBytes: attackers.reduce((sum, state) => sum + state.sent, 0),
    grownBytes,
    served,
    slowestMs,
  };
}
