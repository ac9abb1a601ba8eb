/**
 * A worker on the shared directory that runs two concurrent loops. One takes the lock, reads the
 * registers, and writes them without rechecking the lock. The other puts new keys and reports the
 * store's responses.
 */
import { setTimeout as pause } from 'node:timers/promises';
import { SESSION } from '#support/locks-writer.ts';
import { isTransient } from '../../../../packages/holdfast/src/backend/contract.ts';
import { DirectoryBackend } from '../../../../packages/holdfast/src/backend/directory/backend.ts';
import { connect, type LockClient } from '../../../../packages/holdfast/src/client/client.ts';
import { HoldfastError } from '../../../../packages/holdfast/src/model/errors.ts';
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

async function lockAndWrite(client: LockClient): Promise<void> {
  const askedAtMs = nowMs();
  const grant = await client.acquire('register', { waitTimeout: 5_000 });
  const token = String(grant.token);
  const values = await request({ type: 'read', token, askedAtMs });
  if (values.type === 'values') {
    const { guarded, open } = values;
    await request({ type: 'write', token, guarded: guarded + 1, open: open + 1 });
  }
  await grant.release();
}

/**
 * Puts a new key, retrying until it gets a response. The put requires that the key doesn't exist,
 * so if a retry were applied twice, we'd see a conflict.
 */
async function putOne(session: string, round: number): Promise<void> {
  const key = `acked/${name}/${round}`;
  const operations = [
    { type: 'write', expect: [{ key, version: 0 }], holds: [], changes: [{ key, value: name }] },
  ] as const;
  const startedAtMs = nowMs();
  for (;;) {
    try {
      const [result] = await backend.apply({ session, number: round + 1, operations });
      if (result?.type !== 'written') throw new Error(`the answer is ${result?.type}`);
      send({ type: 'outcome', key, revision: result.version, startedAtMs });
      break;
    } catch (error) {
      if (!isTransient(error)) throw new Error(`${key}: ${error}`);
      send({ type: 'outcome', key, startedAtMs });
    }
  }
  await pause(WRITE_EVERY_MS);
}

/**
 * Calls `callback` in a loop until the worker stops. Reports every error that the backend contract
 * doesn't allow.
 */
async function repeat(callback: (round: number) => Promise<void>): Promise<void> {
  for (let round = 0; !stopping; round++) {
    try {
      await callback(round);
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

const backend = await DirectoryBackend.open(directory, { checkpointEveryBytes: CHECKPOINT_BYTES });
const client = await connect(backend, { ttl: Number(ttl), holder: name });
const { id } = await backend.open(SESSION);
send({ type: 'running' });
await Promise.all([repeat(() => lockAndWrite(client)), repeat((round) => putOne(id, round))]);
await client.close();
await backend.close();
process.disconnect!();
