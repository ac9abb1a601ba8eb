/**
 * A worker for `prove upgrade`. It continuously uses locks, the guard, and a schedule, and reports
 * each call's result.
 */
import { setTimeout as pause } from 'node:timers/promises';
import pg from 'pg';
import { createHoldfast } from '../../../../packages/holdfast/src/database/postgres/index.ts';
import { connect } from '../../../../packages/holdfast/src/index.ts';

export interface Outcome {
  readonly task: 'open' | 'lease' | 'withLock' | 'held' | 'run' | 'log';
  readonly ms?: number;
  readonly error?: string;
}

const url = process.argv[2]!;
const report = (outcome: Outcome): void => void process.send!(outcome);

async function attempt<T>(
  task: Outcome['task'],
  callback: () => Promise<T>,
): Promise<T | undefined> {
  const startMs = performance.now();
  try {
    const result = await callback();
    report({ task, ms: performance.now() - startMs });
    return result;
  } catch (error) {
    report({ task, error: `${(error as { code?: string }).code}: ${(error as Error).message}` });
    await pause(200);
    return undefined;
  }
}

async function repeat(task: Outcome['task'], callback: () => Promise<unknown>): Promise<never> {
  for (;;) {
    await attempt(task, callback);
    await pause(10);
  }
}

/**
 * Reads a count and inserts it as a new row. If two processes hold the lock at once, they insert
 * the same number.
 */
async function add(tx: Pick<pg.Pool, 'query'>, name: string): Promise<void> {
  const { rows } = await tx.query('select count(*) as n from entry where name = $1', [name]);
  await tx.query('insert into entry values ($1, $2)', [name, rows[0].n]);
}

process.on('disconnect', () => process.exit());
const pool = new pg.Pool({ connectionString: url });
const log = (level: string, message: string, fields: Record<string, unknown>): void => {
  // Ignore the setup warning that every process gets when it connects through PgBouncer.
  if (fields.isAboutSetup) return;
  if (level === 'warn' || level === 'error') report({ task: 'log', error: message });
};
const locks = await attempt('open', () => connect(url, { log }));
const holdfast = await attempt('open', () => createHoldfast(pool, { locks }));
if (locks && holdfast) {
  const own = `own/${process.pid}`;
  const kept = await locks.acquire(own);
  holdfast.schedule('runs', { every: '1s' }, async (tx, run) => {
    await tx.query('insert into run values ($1)', [run.scheduledAt]);
    report({ task: 'run' });
  });
  await Promise.all([
    repeat('held', () => holdfast.withFence(kept, (tx) => add(tx, own))),
    repeat('withLock', () => holdfast.withLock('short', (tx) => add(tx, 'short'))),
    repeat('lease', () =>
      locks.withLock('lease', async (grant) => {
        // Record the token outside the guard, which would reject a decreased token and hide it.
        await pool.query('insert into seen (token) values ($1)', [grant.token]);
        await holdfast.withFence(grant, (tx) => add(tx, 'lease'));
      }),
    ),
  ]);
}
