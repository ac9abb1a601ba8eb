// Connects a network block device (NBD) to the host with the newest fencing token.
import { once } from 'node:events';
import { createConnection, type Socket } from 'node:net';
import { Duplex } from 'node:stream';
import { guardStream } from 'holdfast/guard/stream';

const { NBD_PORT = 10809, PORT = 10810 } = process.env;

// NBD starts with a handshake, so each holder needs a fresh connection. The guard writes this
// preamble when the holder changes, which is our cue to reconnect.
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
// The guard can't recover from a device failure, so exit and let a supervisor restart the process.
disk.on('error', console.error).once('close', () => process.exit(1));

async function reconnect(): Promise<void> {
  // A single-threaded server only closes the connection after it has finished the previous holder's
  // requests.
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
server.listen(Number(PORT), '127.0.0.1', () => console.log(`listening on ${PORT}`));
