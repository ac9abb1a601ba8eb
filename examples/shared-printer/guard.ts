// Holds the only connection to the printer, and only lets the newest lock holder print.
import { once } from 'node:events';
import { createConnection } from 'node:net';
import { guardStream } from 'holdfast/guard/stream';

const { PRINTER_HOST = '127.0.0.1', PRINTER_PORT = 9100, PORT = 9101 } = process.env;

const printer = createConnection(Number(PRINTER_PORT), PRINTER_HOST);
await once(printer, 'connect');
// The guard can't reconnect, so exit and let a supervisor restart the process.
printer.once('close', () => process.exit(1));

// The delimiter (10 is a line feed) makes the guard forward whole lines, so an interrupted job
// never prints half a line.
const { server } = await guardStream(printer, {
  marks: './marks',
  resource: 'printer',
  delimiter: 10,
});
server.listen(Number(PORT), '127.0.0.1', () => console.log(`listening on ${PORT}`));
