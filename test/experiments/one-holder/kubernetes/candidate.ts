/**
 * A candidate for `prove kubernetes`. While it's the leader, it reads a counter and writes the next
 * value. A `stall` message simulates a slow task by holding the write until another message
 * arrives.
 */
import { once } from 'node:events';
import { setTimeout as pause } from 'node:timers/promises';
import pg from 'pg';
import type { Grant } from '../../../../packages/holdfast/src/client/grant.ts';
import { createHoldfast } from '../../../../packages/holdfast/src/database/postgres/index.ts';
import { connectKubernetes } from '../../../../packages/holdfast/src/integrations/kubernetes/index.ts';
import { HoldfastError } from '../../../../packages/holdfast/src/model/errors.ts';

export interface CandidateEvent {
  readonly type: 'elected' | 'lost' | 'stalled' | 'written' | 'refused';
  readonly token: number;
}

const [name, configPath, connectionString] = process.argv.slice(2) as [string, string, string];
process.env.KUBECONFIG = configPath;
const locks = await connectKubernetes({ ttl: '3s', log: () => {} });
const pool = new pg.Pool({ connectionString });
const holdfast = name === 'guarded' ? await createHoldfast(pool) : undefined;
let isStalling = false;
process.on('message', (message) => {
  isStalling = message === 'stall';
});
process.on('disconnect', () => process.exit());
process.send!('ready');
await once(process, 'message');

await locks.election(name).lead(async (leadership) => {
  report('elected', leadership);
  leadership.signal.addEventListener('abort', () => report('lost', leadership));
  for (; leadership.held; await pause(100)) await increment(leadership);
});

async function increment(grant: Grant): Promise<void> {
  // Use the serialized grant, which has no deadline, so that only the database can reject a stale
  // write.
  const text = String(grant);
  const query = (sql: string, ...values: unknown[]) =>
    holdfast
      ? holdfast.withFence(text, (tx) => tx.query(sql, values), { lock: name })
      : pool.query(sql, values);
  try {
    const { rows } = await query('select value from counters where name = $1', name);
    if (isStalling) {
      report('stalled', grant);
      await once(process, 'message');
    }
    await query(
      'update counters set value = $2, writes = writes + 1 where name = $1',
      name,
      rows[0].value + 1,
    );
    report('written', grant);
  } catch (error) {
    if (!HoldfastError.is(error, 'stale-token')) throw error;
    report('refused', grant);
  }
}

function report(type: CandidateEvent['type'], { token }: Grant): void {
  process.send!({ type, token });
}
