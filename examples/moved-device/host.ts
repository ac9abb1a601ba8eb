// Locks the disk and exposes it to QEMU on a local port. Arguments are passed on to qemu-io.
import { spawn } from 'node:child_process';
import { once } from 'node:events';
import { type AddressInfo, createConnection, createServer, type Socket } from 'node:net';
import { pipeline } from 'node:stream';
import { connect } from 'holdfast';

const { HOLDFAST_URL = './locks', PORT = 10810 } = process.env;

await using locks = await connect(HOLDFAST_URL, { ttl: '5s' });
await using grant = await locks.acquire('disk');
const disk = await attach();
console.log(`has the disk with token ${grant.token}`);

// We can ignore connection errors here, because QEMU reports them as I/O errors.
const local = createServer((qemu) => pipeline(qemu, disk, qemu, () => {}));
await once(local.listen(0, '127.0.0.1'), 'listening');
const url = `nbd://127.0.0.1:${(local.address() as AddressInfo).port}`;

const qemu = spawn('qemu-io', ['-f', 'raw', ...process.argv.slice(2), url], { stdio: 'inherit' });
[process.exitCode] = await once(qemu, 'exit');
local.close();
disk.destroy();

/**
 * Sends our grant to the guard. The guard responds with one status line, followed by NBD traffic.
 */
async function attach(): Promise<Socket> {
  const socket = createConnection(Number(PORT), '127.0.0.1');
  socket.write(`holdfast ${grant}\n`);
  let answer = '';
  while (!answer.endsWith('\n')) {
    const byte = socket.read(1);
    if (byte) answer += byte;
    else await once(socket, 'readable', { signal: AbortSignal.timeout(30_000) });
  }
  if (!answer.startsWith('ok')) throw new Error(answer);
  return socket;
}
