// The light at one intersection. It obeys the newest coordinator, and turns red whenever the
// coordinator changes.
import { Duplex } from 'node:stream';
import { guardStream } from 'holdfast/guard/stream';

const port = Number(process.argv[2] ?? 4001);
const green = new Set<string>();

// Stands in for the lamp relays. It accepts `red`, `green main`, and `green side`.
const lamps = new Duplex({
  read() {},
  write(commands, _encoding, done) {
    for (const command of String(commands).trim().split('\n')) {
      if (command === 'red') green.clear();
      else green.add(command);
      console.log(`shows ${[...green].join(' AND ') || 'red'}`);
    }
    done();
  },
});

const { server } = await guardStream(lamps, {
  marks: `./marks-${port}`,
  resource: 'coordinator',
  delimiter: 10,
  onNewer: 'abort',
  preamble: Buffer.from('red\n'),
});
server.listen(port, '127.0.0.1', () => console.log(`listening on ${port}`));
