/**
 * Tests that an idle HTTP/2 connection retains little memory after any input, because that memory
 * doesn't count toward any budget.
 */
import { once } from 'node:events';
import { connect, type Socket } from 'node:net';
import { setFlagsFromString } from 'node:v8';
import { runInNewContext } from 'node:vm';
import { expect, onTestFinished, test } from 'vitest';
import { eventually } from '../../../../test/support/waiting.ts';
import { concatBytes, EMPTY } from '../../../holdfast/src/base/bytes.ts';
import { ACK, HEADERS, PING, PREFACE, SETTINGS } from '../../src/wire/http2/frame.ts';
import { rawFrame } from '../http2/frame-codec.ts';
import { ServerFixture } from './server-fixture.ts';

const CONNECTIONS = 100;
/** For the server and the client's socket together. */
const BYTES_MAX = 60_000;
const LAST_PING = Buffer.from('the last');

setFlagsFromString('--expose-gc');
const collect = runInNewContext('gc') as () => void;

const repeat = (count: number, make: (i: number) => number[]): number[] =>
  Array.from({ length: count }, (_, i) => make(i)).flat();
const letter = (i: number): number => 97 + (i % 26);
const shortPaths = (round: number): number[] =>
  repeat(120, (i) => [0x04, 2, letter(round), letter(i)]);
const eightRounds = (blocks: (round: number) => number[][]): number[][] =>
  Array.from({ length: 8 }, (_, round) => blocks(round)).flat();

/** Header blocks, each sent on its own stream. */
const INPUTS: Readonly<Record<string, number[][]>> = {
  'blocks with many short fields': eightRounds((round) => [shortPaths(round)]),
  'blocks that refer to tables which are replaced': eightRounds((round) => [
    [0x40, 1, 97, 0x7f, 0xa1, 0x1e, ...repeat(4_000, () => [letter(round)])],
    [0xbe, ...shortPaths(round)],
  ]),
  'a table of fields with invalid names': [
    repeat(42, (i) => [0x40, 1, 65, 64, ...repeat(64, () => [letter(i)])]),
  ],
};

function usedBytes(): number {
  collect();
  collect();
  const { heapUsed, external } = process.memoryUsage();
  return heapUsed + external;
}

async function sendAndWait(port: number, input: Uint8Array): Promise<Socket> {
  const socket = connect(port, '127.0.0.1');
  onTestFinished(() => void socket.destroy());
  socket.write(input);
  for (let tail = Buffer.alloc(0); !tail.includes(LAST_PING); ) {
    const [chunk] = await once(socket, 'data');
    tail = Buffer.concat([tail.subarray(-LAST_PING.length), chunk]);
  }
  return socket;
}

test.each(Object.keys(INPUTS))('an idle connection keeps little memory after %s', async (name) => {
  await using fixture = await ServerFixture.open();
  const input = concatBytes(
    PREFACE,
    rawFrame(SETTINGS, 0, 0, EMPTY),
    rawFrame(SETTINGS, ACK, 0, EMPTY),
    ...INPUTS[name]!.map((block, i) => rawFrame(HEADERS, 5, 2 * i + 1, Uint8Array.from(block))),
    rawFrame(PING, 0, 0, LAST_PING),
  );
  await sendAndWait(fixture.server.port, input);
  const before = usedBytes();

  const sockets: Socket[] = [];
  for (let i = 0; i < CONNECTIONS; i++) sockets.push(await sendAndWait(fixture.server.port, input));
  await eventually(() => fixture.server.backend.clientMemory.heldBytes === 0, 'idle connections');

  expect((usedBytes() - before) / CONNECTIONS).toBeLessThan(BYTES_MAX);
  expect(sockets.filter(({ destroyed }) => destroyed)).toEqual([]);
});
