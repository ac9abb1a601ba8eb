// Prints standard input as one job.
import { createConnection } from 'node:net';
import { text } from 'node:stream/consumers';
import { connect } from 'holdfast';

const { HOLDFAST_URL = './locks', PORT = 9101 } = process.env;

await using locks = await connect(HOLDFAST_URL, { ttl: '3s' });
await using grant = await locks.acquire('printer');
console.log(`prints with token ${grant.token}`);

const printer = createConnection(Number(PORT), '127.0.0.1');
printer.write(`holdfast ${grant}\n`);
process.stdin.pipe(printer);

// The guard's last line tells us whether the whole job reached the printer.
const verdict = (await text(printer)).trim().split('\n').at(-1);
if (!verdict?.startsWith('done')) throw new Error(verdict);
console.log('has printed its job');
