/**
 * A worker process on the shared directory. It runs two loops concurrently. One takes the lock,
 * reads the registers and writes them without another check of the lock. The other puts new keys
 * and reports the answers of the store.
 */
import { setTimeout as pause } from 'node:timers/promises';
import { utf8 } from '../../../src/base/bytes.ts';
import { type Client, connect } from '../../../src/client/client.ts';
import { MultiProcessEngine } from '../../../src/engine/directory/multi-process-engine.ts';
import { HoldfastError } from '../../../src/model/errors.ts';
import type { FromWorker, ToWorker } from './messages.ts';

const [directory = '', name = '', ttl = '1500'] = process.argv.slice(2);
const WRITE_EVERY_MS = 2;
/** Small enough for several checkpoints a second. */
const CHECKPOINT_BYTES = 100_000;
let stopping = false;
let inbox: ((message: ToWorker) => void) | undefined;

const nowMs = (): number => Number(process.hrtime.bigint()) / 1e6;
const send = (message: FromWorker): void => void process.send?.(message);

function request(question: FromWorker): Promise<ToWorker> {
  return new Promise((resolve) => {
    inbox = resolve;
    send(question);
  });
}

async function lockAndWrite(client: Client): Promise<void> {
  const askedAtMs = nowMs();
  const grant = await client.lock('register').acquire({ wait: 5_000 });
  const token = String(grant.token);
  const values = await request({ type: 'read', token, askedAtMs });
  if (values.type === 'values') {
    const { guarded, open } = values;
    await request({ type: 'write', token, guarded: guarded + 1, open: open + 1 });
  }
  await grant.release();
}

async function putOne(client: Client, round: number): Promise<void> {
  const key = `acked/${name}/${round}`;
  const startedAtMs = nowMs();
  try {
    const { header } = await client.engine.txn({
      success: [{ type: 'put', key: utf8(key), value: utf8(name) }],
    });
    send({ type: 'outcome', key, revision: header.revision, startedAtMs });
  } catch (error) {
    if (!HoldfastError.is(error)) throw error;
    if (error.outcome === 'unknown') send({ type: 'outcome', key, startedAtMs });
  }
  await pause(WRITE_EVERY_MS);
}

/**
 * Repeats `work` until the worker stops. Reports every error that the engine contract does not
 * allow.
 */
async function repeat(work: (round: number) => Promise<void>): Promise<void> {
  for (let round = 0; !stopping; round++) {
    try {
      await work(round);
    } catch (error) {
      if (!HoldfastError.is(error)) send({ type: 'error', message: String(error) });
    }
  }
}

process.on('message', (message: ToWorker) => {
  if (message.type === 'stop') stopping = true;
  else inbox?.(message);
});
process.on('disconnect', () => process.exit());
process.on('unhandledRejection', (error) => send({ type: 'error', message: `lost: ${error}` }));

const engine = await MultiProcessEngine.open(directory, { checkpointEveryBytes: CHECKPOINT_BYTES });
const client = await connect(engine, { ttl: Number(ttl), holder: name });
send({ type: 'running' });
await Promise.all([repeat(() => lockAndWrite(client)), repeat((round) => putOne(client, round))]);
await client.close();
await engine.close();
process.disconnect();
