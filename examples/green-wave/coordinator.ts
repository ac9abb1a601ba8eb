// Campaigns to be the coordinator, which turns the lights green one after another along the road.
// Pass the lights' ports as arguments.
import { createConnection } from 'node:net';
import { setTimeout as sleep } from 'node:timers/promises';
import { connect, type Leadership } from 'holdfast';

const DRIVE_MS = 300;
const CLEARANCE_MS = 500;
const GREEN_MS = 3_000;
const ports = process.argv.slice(2).map(Number);

const { HOLDFAST_URL } = process.env;
if (!HOLDFAST_URL) throw new Error('Set HOLDFAST_URL to an etcd cluster (see README.md)');

await using locks = await connect(HOLDFAST_URL, { ttl: '5s' });
await locks.election('coordinator').lead(async (leadership) => {
  console.log(`coordinates with token ${leadership.token}`);
  await Promise.all(ports.map((port, i) => conduct(leadership, port, i * DRIVE_MS)));
});

async function conduct(leadership: Leadership, port: number, delayMs: number): Promise<void> {
  const wait = (ms: number) => sleep(ms, undefined, { signal: leadership.signal });
  const light = createConnection(port, '127.0.0.1').on('error', console.error);
  light.on('data', (answer) => console.log(`light ${port} says ${String(answer).trim()}`));
  try {
    light.write(`holdfast ${leadership}\n`);
    await wait(delayMs);
    for (let road = 'main'; ; road = road === 'main' ? 'side' : 'main') {
      light.write('red\n');
      await wait(CLEARANCE_MS);
      light.write(`green ${road}\n`);
      await wait(GREEN_MS);
    }
  } finally {
    light.end();
  }
}
