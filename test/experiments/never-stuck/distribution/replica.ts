/**
 * A replica that appends to two Redis lists for each name it holds, one guarded and one unguarded.
 */
import { setTimeout as pause } from 'node:timers/promises';
import { Redis } from 'ioredis';
import { guardRedis } from '../../../../packages/holdfast/src/guard/redis/index.ts';
import { connect, HoldfastError } from '../../../../packages/holdfast/src/index.ts';
import { NAMES, WRITE_EVERY_MS, type Write } from './writes.ts';

const [backendUrl, resourceUrl] = process.argv.slice(2);
const locks = await connect(backendUrl, { log: () => {} });
const redis = new Redis(resourceUrl!);
const guard = await guardRedis(redis);

locks.distribute(
  'pollers',
  NAMES,
  async (name, grant) => {
    // Use the serialized grant, which has no deadline, so that only Redis can reject a stale write.
    const text = String(grant);
    while (!grant.signal.aborted) {
      await pause(WRITE_EVERY_MS);
      const write: Write = { name, token: grant.token, pid: process.pid, atMs: Date.now() };
      const line = JSON.stringify(write);
      await redis.rpush('unguarded', line);
      try {
        await guard.withFence(text, (data) => data.run([['RPUSH', 'guarded', line]]), {
          lock: `pollers/${name}`,
        });
      } catch (error) {
        if (!HoldfastError.is(error, 'stale-token')) throw error;
        await redis.incr('refused');
      }
    }
  },
  { guards: [guard] },
);
process.on('disconnect', () => process.exit());
process.send!('started');
