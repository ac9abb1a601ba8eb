/**
 * A client process of `postgres-faults` and `etcd-faults`. In a loop, it takes the lock, reads and
 * writes the registers, and puts a key into the engine. It checks nothing before it writes, like a
 * process that was paused and believes that it still holds the lock.
 */
import { utf8 } from '../../../src/base/bytes.ts';
import { connect } from '../../../src/client/client.ts';
import { openEngine } from '../../../src/engine/open.ts';
import type { Kv } from '../../../src/kv/contract.ts';
import type { Compare } from '../../../src/kv/model/transaction.ts';
import { HoldfastError } from '../../../src/model/errors.ts';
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

async function work(url: string, direct: boolean, ttlMs: number): Promise<void> {
  const isPostgres = url.startsWith('postgres');
  const engine = await openEngine(url, isPostgres ? { direct, connections: 3 } : {});
  const client = await connect(engine, { ttl: ttlMs, holder: name });
  send({ type: 'running' });
  try {
    while (!stopping) await lockAndWrite(client, engine);
  } finally {
    await client.close().catch(() => {});
    await engine.close();
  }
}

async function lockAndWrite(
  client: Awaited<ReturnType<typeof connect>>,
  engine: Kv,
): Promise<void> {
  try {
    const grant = await client.lock('register').acquire({ wait: 5_000 });
    const token = String(grant.token);
    const { guarded, open: unguarded } = await request({ type: 'read', token }, 'values');
    await request({ type: 'write', token, guarded: guarded + 1, open: unguarded + 1 }, 'written');
    await record(engine, grant.ownership());
    await grant.release();
  } catch (error) {
    // A lost lock, a timeout and an unavailable database are expected here.
    if (!HoldfastError.is(error)) send({ type: 'error', message: String(error) });
  }
}

async function record(engine: Kv, ownership: Compare): Promise<void> {
  const key = `acked/${name}/${++round}`;
  try {
    const { succeeded } = await engine.txn({
      compare: [ownership],
      success: [{ type: 'put', key: utf8(key), value: utf8(name) }],
    });
    if (succeeded) send({ type: 'outcome', key, acknowledged: true });
  } catch (error) {
    if (HoldfastError.is(error) && error.outcome === 'unknown') {
      send({ type: 'outcome', key, acknowledged: false });
    } else throw error;
  }
}

process.on('message', (message: ToWorker) => {
  switch (message.type) {
    case 'phase':
      stopping = false;
      work(message.url, message.direct, message.ttlMs)
        .catch((error: unknown) => send({ type: 'error', message: String(error) }))
        .finally(() => send({ type: 'stopped' }));
      return;
    case 'stop':
      stopping = true;
      return;
    case 'end':
      process.disconnect();
      return;
    default:
      inbox?.(message);
  }
});
process.on('disconnect', () => process.exit());
send({ type: 'ready' });
