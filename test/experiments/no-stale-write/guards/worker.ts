/**
 * A worker for `prove paused-holder`. In a loop, it acquires the lock on a real backend, reads,
 * waits, and writes. Like any careful program, it checks that it holds the lock before reading. The
 * guard covers the case where the lock expires between that check and the write.
 *
 * After each read, it reports `working` and waits for a command, so that the proof can pause it at
 * exactly that step.
 */
import { once } from 'node:events';
import { setTimeout as pause } from 'node:timers/promises';
import { connect } from '../../../../packages/holdfast/src/client/client.ts';
import { HoldfastError } from '../../../../packages/holdfast/src/model/errors.ts';
import { current, openResourceClient, type ResourceAddress } from './resource-clients.ts';

export interface Task {
  readonly address: ResourceAddress;
  readonly backendUrl: string;
  readonly name: string;
  readonly ttlMs: number;
}

export type WorkerMessage =
  | { readonly type: 'working'; readonly token: string }
  | {
      readonly type: 'done';
      readonly n: number;
      readonly operation: string;
      readonly token: string;
    }
  | { readonly type: 'refused' }
  | { readonly type: 'failed'; readonly message: string };

export type Command = 'write' | 'stop';

const OPERATIONS_PER_GRANT = 3;
const WORK_MS = 40;

const task = JSON.parse(process.argv[2]!) as Task;
const report = (message: WorkerMessage): void => void process.send?.(message);
const stopping = new AbortController();
let running = true;
process.on('message', (command: Command) => {
  if (command !== 'stop') return;
  running = false;
  stopping.abort();
});
process.on('disconnect', () => process.exit());

const client = await connect(task.backendUrl, {
  ttl: task.ttlMs,
  holder: task.name,
  // Use separate locks for the control, so that nobody waits for a holder left over from the other
  // run.
  namespace: task.address.guarded ? 'guarded/' : 'control/',
});
const resource = await openResourceClient(task.address);
for (let i = 0; running; i++) {
  try {
    await holdAndWrite(i);
  } catch (error) {
    if (HoldfastError.is(error, 'stale-token')) report({ type: 'refused' });
    else if (running) report({ type: 'failed', message: String(error) });
    await pause(20);
  }
}
await resource.close();
await client.close();
process.exit();

async function holdAndWrite(i: number): Promise<void> {
  const grant = await client.acquire(task.address.guard, { signal: stopping.signal });
  try {
    const token = String(grant.token);
    for (let k = 0; k < OPERATIONS_PER_GRANT && running; k++) {
      Object.assign(current, { token, grant: String(grant) });
      grant.ensureHeld();
      const { n } = await resource.read();
      report({ type: 'working', token });
      await Promise.all([once(process, 'message'), pause(WORK_MS)]);
      const entry = { n: n + 1, operation: `${task.name}-${i}-${k}`, token };
      await resource.write(entry);
      report({ type: 'done', ...entry });
    }
  } finally {
    await grant.release().catch(() => {});
  }
}
