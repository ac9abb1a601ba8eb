// Runs Fedify's own test suite for message queues. With --slow, the first message of each ordering
// key takes two seconds to handle, which gives the later ones a real chance to overtake it.
import { setTimeout as sleep } from 'node:timers/promises';
import { getRandomKey, testMessageQueue } from '@fedify/testing';
import type { Holdfast } from 'holdfast';
import { createHoldfast } from 'holdfast/postgres';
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
const pool = new pg.Pool({ connectionString: process.env.DATABASE_URL });
pool.on('error', (error) => console.error(error.message));
const guards: Holdfast<pg.PoolClient>[] = [];

await testMessageQueue(
  // The suite opens two queues. Each gets its own guard, so they act as separate workers.
  async () => {
    const holdfast = await createHoldfast(pool);
    guards.push(holdfast);
    return new Queue(holdfast, { name });
  },
  async ({ controller }) => {
    controller.abort();
    await Promise.all(guards.map((holdfast) => holdfast.close()));
    await pool.end();
  },
  { testOrderingKey: true },
);
console.log('testMessageQueue passed');
