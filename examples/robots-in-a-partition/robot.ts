// Waits for the pad, and then charges until you stop the program or the pad disconnects.
import { createConnection } from 'node:net';
import { text } from 'node:stream/consumers';
import { connect } from 'holdfast';

const { HOLDFAST_URL, PAD_HOST = '127.0.0.1', PAD_PORT = 4000 } = process.env;
if (!HOLDFAST_URL) throw new Error('Set HOLDFAST_URL to an etcd cluster (see README.md)');
const name = process.argv[2] ?? 'robot-1';

await using locks = await connect(HOLDFAST_URL, { ttl: '5s', holder: name });
const onWait = () => console.log('waits for the pad');
await using grant = await locks.acquire('pad', { waitTimeout: '1h', onWait });
console.log(`has the pad with token ${grant.token}`);

const pad = createConnection(Number(PAD_PORT), PAD_HOST);
pad.write(`holdfast ${grant}\n`);

// Stands in for the charger's firmware, which doesn't know about locks.
const charger = setInterval(() => pad.write(`power for ${name}\n`), 500);
const answers = await text(pad).finally(() => clearInterval(charger));
console.log(`stops: ${answers.trim().split('\n').at(-1)}`);
