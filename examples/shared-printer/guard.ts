// Holds the only connection to the printer, and lets the newest holder of its lock print.
import { once } from 'node:events';
import { createConnection } from 'node:net';
import { guardStream } from 'holdfast/guard/stream';

const { PRINTER_HOST = '127.0.0.1', PRINTER_PORT = 9100, PORT = 9101 } = process.env;

const printer = createConnection(Number(PRINTER_PORT), PRINTER_HOST);
await once(printer, 'connect');
// The guard cannot reconnect, so let a supervisor start it again.
printer.once('close', () => process.exit(1));

// With the delimiter, a line feed, half a line of an interrupted job is never printed.
const { server } = await guardStream(printer, {
  marks: './marks',
  resource: 'printer',
  delimiter: 10,
});
server.listen(Number(PORT), '127.0.0.1', () => console.log(`listens on ${PORT}`));
