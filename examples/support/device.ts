/** A byte device that takes lines of text, a stream guard before it, and a client of both. */
import { once } from 'node:events';
import {
  type AddressInfo,
  createConnection,
  createServer,
  type Server,
  type Socket,
} from 'node:net';
import { createInterface } from 'node:readline';
import type { Context } from '../../scripts/experiment.ts';
import { guardStream, type StreamGuardOptions } from '../../src/guard/stream/index.ts';
import { type Grant, HoldfastError } from '../../src/index.ts';

const LINE_FEED = 10;
const LOOPBACK = '127.0.0.1';

export interface Device {
  /** Every line that it has received, in order. */
  readonly lines: string[];
  readonly port: number;
}

/** Starts a device that accepts lines from every connection and answers each with `ok`. */
export async function startDevice(context: Context, host = LOOPBACK): Promise<Device> {
  const lines: string[] = [];
  const server = createServer((socket) => {
    socket.on('error', () => {});
    createInterface({ input: socket }).on('line', (line) => {
      lines.push(line);
      socket.write('ok\n');
    });
  });
  const port = await listen(server, host);
  context.cleanup(() => server.close());
  return { lines, port };
}

export interface GuardedDeviceOptions extends Pick<StreamGuardOptions, 'onNewer'> {
  readonly host?: string;
}

/** Starts a guard that holds the only connection to the device, and returns the guard's port. */
export async function guardDevice(
  context: Context,
  device: Device,
  resource: string,
  { host = LOOPBACK, ...options }: GuardedDeviceOptions = {},
): Promise<number> {
  const marks = `${context.scratch}/marks-of-${resource}`;
  const connection = createConnection(device.port, host);
  await once(connection, 'connect');
  context.cleanup(() => connection.destroy());
  const guard = await guardStream(connection, {
    marks,
    resource,
    delimiter: LINE_FEED,
    ...options,
  });
  const port = await listen(guard.server, host);
  context.cleanup(() => guard.close());
  return port;
}

async function listen(server: Server, host: string): Promise<number> {
  server.listen(0, host);
  await once(server, 'listening');
  return (server.address() as AddressInfo).port;
}

/** A connection to a device or its guard. Each line gets one line as its answer. */
export class DeviceClient {
  readonly #socket: Socket;
  readonly #answers: AsyncIterator<string>;

  constructor(port: number, host = LOOPBACK) {
    this.#socket = createConnection(port, host);
    this.#socket.on('error', () => {});
    const lines = createInterface({ input: this.#socket });
    this.#answers = lines[Symbol.asyncIterator]();
    // Otherwise an answer would be awaited forever after `close`.
    this.#socket.once('close', () => lines.close());
  }

  /** Shows the grant to a guard. This must be the first line. */
  async showGrant(grant: Grant): Promise<void> {
    await this.send(`holdfast ${grant}`);
  }

  /** Rejects with `stale` when the guard closes the connection, or cannot be reached. */
  async send(line: string): Promise<void> {
    this.#socket.write(`${line}\n`);
    let answer: string | undefined;
    // A guard that interrupts the stream first ends the current line of the device: skip that empty line.
    do {
      const next = await this.#answers.next().catch(() => ({ done: true }) as const);
      answer = next.done ? 'the connection was closed' : next.value;
    } while (answer === '');
    if (!answer.startsWith('ok')) throw new HoldfastError('stale', answer);
  }

  close(): void {
    this.#socket.destroy();
  }
}
