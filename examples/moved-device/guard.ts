// Gives a network block device (NBD) to the host with the newest token.
import { once } from 'node:events';
import { createConnection, type Socket } from 'node:net';
import { Duplex } from 'node:stream';
import { guardStream } from 'holdfast/guard/stream';

const { NBD_PORT = 10809, PORT = 10810 } = process.env;

// NBD begins with a handshake, so each holder needs a fresh connection. The guard's preamble says when.
const NEXT_HOLDER = Buffer.from('next holder');
let connection: Socket | undefined;

const disk = new Duplex({
  read: () => connection?.resume(),
  write(bytes, _encoding, done) {
    if (bytes === NEXT_HOLDER) reconnect().then(() => done(), done);
    else if (connection?.writable) connection.write(bytes, done);
    else done();
  },
});
// The guard cannot use a failed device again, so let a supervisor restart it.
disk.on('error', console.error).once('close', () => process.exit(1));

async function reconnect(): Promise<void> {
  // A server with one thread closes only when it has finished the requests of the former holder.
  if (connection && !connection.closed) await once(connection.end(), 'close');
  connection = createConnection(Number(NBD_PORT), '127.0.0.1');
  connection.on('data', (bytes) => disk.push(bytes) || connection?.pause());
  connection.on('error', (error) => disk.destroy(error));
}

const { server } = await guardStream(disk, {
  marks: './marks',
  resource: 'disk',
  onNewer: 'abort',
  preamble: NEXT_HOLDER,
});
server.listen(Number(PORT), '127.0.0.1', () => console.log(`listens on ${PORT}`));
