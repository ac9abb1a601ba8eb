/**
 * The server side of PostgreSQL's startup handshake. The proxy forwards all later messages without
 * parsing them.
 */
import { once } from 'node:events';
import type { Socket } from 'node:net';
import { invalidArgument } from '../../model/errors.ts';
import type { MigrationConnection } from './database.ts';

export type Greeting =
  | { readonly type: 'cancel'; readonly pid: number; readonly secret: number }
  | {
      readonly type: 'login';
      readonly parameters: Readonly<Record<string, string>>;
      readonly password: string;
    };

const VERSION_3 = 3 << 16;
const CANCEL_REQUEST = 80_877_102;
const ENCRYPTION_REQUESTS = [80_877_103, 80_877_104];
const AUTHENTICATION = { ok: 0, password: 3 };
/** The same limit that PostgreSQL uses. */
const PACKET_BYTES_MAX = 10_000;

export async function readGreeting(socket: Socket, signal: AbortSignal): Promise<Greeting> {
  let packet = await readPacket(socket, signal);
  while (ENCRYPTION_REQUESTS.includes(packet.readInt32BE())) {
    socket.write('N');
    packet = await readPacket(socket, signal);
  }
  const code = packet.readInt32BE();
  if (code === CANCEL_REQUEST) {
    return { type: 'cancel', pid: packet.readInt32BE(4), secret: packet.readInt32BE(8) };
  }
  if (code !== VERSION_3) socket.write(message('v', VERSION_3, 0));
  const pairs = packet.toString('utf8', 4).matchAll(/([^\0]+)\0([^\0]*)\0/g);
  const parameters = Object.fromEntries([...pairs].map(([, name, value]) => [name, value]));
  socket.write(message('R', AUTHENTICATION.password));
  await readBytes(socket, 1, signal);
  const password = (await readPacket(socket, signal)).subarray(0, -1).toString();
  return { type: 'login', parameters, password };
}

export function welcome({ client, settings }: MigrationConnection): Buffer {
  return Buffer.concat([
    message('R', AUTHENTICATION.ok),
    ...[...settings].map(([name, value]) => message('S', `${name}\0${value}\0`)),
    message('K', client.processID, client.secretKey),
    message('Z', 'I'),
  ]);
}

/** SQLSTATE 08004 means that the server rejected the connection. */
export function rejection(text: string): Buffer {
  return message('E', `SFATAL\0VFATAL\0C08004\0Mholdfast: ${text}\0\0`);
}

function message(type: string, ...fields: (string | number)[]): Buffer {
  const body = Buffer.concat(
    fields.map((field) => (typeof field === 'string' ? Buffer.from(field) : int32(field))),
  );
  return Buffer.concat([Buffer.from(type), int32(body.length + 4), body]);
}

function int32(value: number): Buffer {
  const bytes = Buffer.alloc(4);
  bytes.writeInt32BE(value);
  return bytes;
}

async function readPacket(socket: Socket, signal: AbortSignal): Promise<Buffer> {
  const length = (await readBytes(socket, 4, signal)).readInt32BE() - 4;
  if (length <= 0 || length > PACKET_BYTES_MAX)
    throw invalidArgument('The migration proxy expects the PostgreSQL protocol without TLS.');
  return await readBytes(socket, length, signal);
}

async function readBytes(socket: Socket, count: number, signal: AbortSignal): Promise<Buffer> {
  let bytes = Buffer.alloc(0);
  while (bytes.length < count) {
    // Read whatever is available. If bytes stayed in the buffer, each new listener would fire
    // immediately.
    const part: Buffer | null = socket.read(Math.min(count - bytes.length, socket.readableLength));
    if (part) bytes = Buffer.concat([bytes, part]);
    else await once(socket, 'readable', { signal });
  }
  return bytes;
}
