// Runs Fedify's own test suite for message queues. With --slow, the first message of each ordering
// key takes two seconds to handle, which gives the later ones a real chance to overtake it.
import { setTimeout as sleep } from 'node:timers/promises';
import { getRandomKey, testMessageQueue } from '@fedify/testing';
import type { DatabaseGuard } from 'holdfast';
import { guardPostgres } from 'holdfast/guard/postgres';
import pg from 'pg';
import { HoldfastQueue } from './queue.ts';

class SlowQueue<Tx> extends HoldfastQueue<Tx> {
  override listen(...[handler, options]: Parameters<HoldfastQueue<Tx>['listen']>): Promise<void> {
    return super.listen(async (message) => {
      if ((message as { value?: number }).value === 1) await sleep(2_000);
      await handler(message);
    }, options);
  }
}

const Queue = process.argv.includes('--slow') ? SlowQueue : HoldfastQueue;
const name = getRandomKey('queue');
const pool = new pg.Pool({ connectionString: process.env.DATABASE_URL }).on('error', console.error);
const guards: DatabaseGuard<pg.PoolClient>[] = [];

await testMessageQueue(
  // The suite opens two queues. Each gets its own guard, so they act as separate workers.
  async () => {
    const db = await guardPostgres(pool);
    guards.push(db);
    return new Queue(db, { name });
  },
  async ({ controller }) => {
    controller.abort();
    await Promise.all(guards.map((db) => db.close()));
    await pool.end();
  },
  { testOrderingKey: true },
);
console.log('testMessageQueue passed');
