// The charging pad only obeys the robot with the newest fencing token. It doesn't need a connection
// to the etcd cluster.
import { Duplex } from 'node:stream';
import { guardStream } from 'holdfast/guard/stream';

const { PAD_HOST = '127.0.0.1', PAD_PORT = 4000 } = process.env;

// Stands in for the serial line to the charging coil.
const coil = new Duplex({
  read() {},
  write: (command, _encoding, done) => process.stdout.write(command, done),
});

const { server } = await guardStream(coil, {
  marks: './marks',
  resource: 'pad',
  delimiter: 10,
  onNewer: 'abort',
});
server.listen(Number(PAD_PORT), PAD_HOST, () => console.log(`listening on ${PAD_PORT}`));
