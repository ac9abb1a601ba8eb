/**
 * A worker for `prove redlock`. It increments a counter, rotating between `acquire`, `extend`, and
 * `using`.
 */
import { setTimeout as pause } from 'node:timers/promises';
import { Redis } from 'ioredis';
import { realRedlock } from '#support/real-redlock.ts';
import Adapter from '../../../../packages/holdfast/src/integrations/redlock/index.ts';

export interface Task {
  readonly kind: 'redlock' | 'adapter';
  readonly changeOver: boolean;
  readonly steps: number;
}

export interface Count {
  overlaps: number;
  /** How many times the lock passed to this worker from one that uses the other library. */
  changesOfKind: number;
  longestStepMs: number;
}

const DURATION_MS = 30_000;
const redis = new Redis(process.argv[2]!);

async function run({ kind, changeOver, steps }: Task): Promise<Count> {
  const Redlock = kind === 'adapter' ? Adapter : realRedlock.default;
  const redlock = new Redlock([redis], {
    retryCount: 10_000,
    retryDelay: 5,
    retryJitter: 2,
    changeOver,
  });
  const count = { overlaps: 0, changesOfKind: 0, longestStepMs: 0 };
  const increment = async (): Promise<void> => {
    const [inside, [value, last]] = await Promise.all([
      redis.incr('inside'),
      redis.mget('counter', 'last'),
    ]);
    if (inside > 1) count.overlaps++;
    if (last && last !== kind) count.changesOfKind++;
    await Promise.all([
      redis.mset({ counter: Number(value) + 1, last: kind }),
      redis.decr('inside'),
    ]);
  };
  for (let step = 0; step < steps; step++) {
    const startMs = Date.now();
    if (step % 3 === 0) await redlock.using(['lock'], DURATION_MS, increment);
    else {
      let lock = await redlock.acquire(['lock'], DURATION_MS);
      if (step % 3 === 1) lock = await lock.extend(DURATION_MS);
      await increment();
      await lock.release();
    }
    count.longestStepMs = Math.max(count.longestStepMs, Date.now() - startMs);
    // Give the other processes a turn, or redlock would take the lock again right away.
    await pause(2);
  }
  return count;
}

process.on('message', async (task: string) => process.send!(await run(JSON.parse(task))));
process.on('disconnect', () => process.exit());
process.send!('ready');
