// Prints standard input as one job. HOLDFAST_URL lists the etcd members that this department uses.
import { createConnection } from 'node:net';
import { addAbortSignal } from 'node:stream';
import { text } from 'node:stream/consumers';
import { connect } from 'holdfast';

const { HOLDFAST_URL, PORT = 9101 } = process.env;

await using locks = await connect(HOLDFAST_URL, { ttl: '5s' });
console.log('waits for the printer');
await using grant = await locks.acquire('printer');
console.log(`prints with token ${grant.token}`);

const printer = createConnection(Number(PORT), '127.0.0.1');
const response = text(printer);
printer.write(`holdfast ${grant}\n`);
try {
  // The signal aborts if we can't renew the lock, which takes a majority of the etcd members.
  for await (const pages of addAbortSignal(grant.signal, process.stdin)) printer.write(pages);
} catch (error) {
  if (!grant.signal.aborted) throw error;
  console.log('has lost the lock, and stops sending pages');
}
printer.end();

// The guard's last line tells us whether everything that we sent reached the printer.
const verdict = (await response).trim().split('\n').at(-1);
if (!verdict?.startsWith('done')) throw new Error(verdict);
if (!process.stdin.readableEnded) throw new Error('Only part of the job was printed.');
console.log('has printed its job');
