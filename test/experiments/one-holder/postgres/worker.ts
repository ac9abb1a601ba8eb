/**
 * A worker for `postgres-faults` and `etcd-faults`. In a loop, it takes the lock, reads and writes
 * the registers, and puts a key in the backend. It doesn't check the lock before writing, just like
 * a paused process that assumes it's still the holder.
 */
import { connect, type LockClient } from '../../../../packages/holdfast/src/client/client.ts';
import type { Grant } from '../../../../packages/holdfast/src/client/grant.ts';
import { HoldfastError } from '../../../../packages/holdfast/src/model/errors.ts';
import type { FromWorker, ToWorker } from './messages.ts';

const name = process.argv[2] ?? 'worker';
let round = 0;
let stopping = false;
let inbox: ((message: ToWorker) => void) | undefined;

const send = (message: FromWorker): void => void process.send?.(message);

function request<T extends ToWorker['type']>(
  question: FromWorker,
  _expected: T,
): Promise<Extract<ToWorker, { type: T }>> {
  return new Promise((resolve) => {
    inbox = resolve as (message: ToWorker) => void;
    send(question);
  });
}

async function runLoop(url: string, ttlMs: number): Promise<void> {
  const client = await connect(url, { ttl: ttlMs, holder: name, log: () => {} });
  send({ type: 'running' });
  try {
    while (!stopping) await lockAndWrite(client);
  } finally {
    await client.close().catch(() => {});
  }
}

async function lockAndWrite(client: LockClient): Promise<void> {
  try {
    const grant = await client.acquire('register', { waitTimeout: 5_000 });
    const token = String(grant.token);
    const { guarded, open: unguarded } = await request({ type: 'read', token }, 'values');
    await request({ type: 'write', token, guarded: guarded + 1, open: unguarded + 1 }, 'written');
    await record(client, grant).finally(() => grant.release());
  } catch (error) {
    // A lost lock, a timeout, or an unavailable database is expected here, so only report other
    // errors.
    if (!HoldfastError.is(error) || error.code === 'internal')
      send({ type: 'error', message: String(error) });
  }
}

/**
 * Increments a new key in a transaction, so that its value shows how many times the transaction was
 * applied.
 */
async function record(client: LockClient, grant: Grant): Promise<void> {
  const key = `acked/${name}/${++round}`;
  try {
    await client.transact(
      async (transaction) => {
        transaction.require(grant);
        transaction.put(key, String(Number((await transaction.get(key))?.value ?? 0) + 1));
      },
      { waitTimeout: 5_000 },
    );
    send({ type: 'outcome', key, acknowledged: true });
  } catch (error) {
    if (!HoldfastError.is(error) || error.outcome !== 'unknown') throw error;
    send({ type: 'outcome', key, acknowledged: false });
  }
}

process.on('message', (message: ToWorker) => {
  switch (message.type) {
    case 'phase':
      stopping = false;
      runLoop(message.url, message.ttlMs)
        .catch((error: unknown) => send({ type: 'error', message: String(error) }))
        .finally(() => send({ type: 'stopped' }));
      return;
    case 'stop':
      stopping = true;
      return;
    case 'end':
      process.disconnect!();
      return;
    default:
      inbox?.(message);
  }
});
process.on('disconnect', () => process.exit());
send({ type: 'ready' });
