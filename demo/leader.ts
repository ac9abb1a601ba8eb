// demo/leader.ts
import { DatabaseSync } from 'node:sqlite';
import { setTimeout as sleep } from 'node:timers/promises';
import { HoldfastError } from 'holdfast';
import { createHoldfast } from 'holdfast/sqlite';

const holdfast = await createHoldfast(() => new DatabaseSync('leader.db'));
await holdfast.withLock('setup', (tx) => tx.exec('create table if not exists polls (token)'));

console.log('Waiting to become the leader');
await holdfast.election('poller').lead(async (leadership) => {
  const { token } = leadership;
  try {
    while (true) {
      // This runs a transaction that checks the leader's fencing token.
      await holdfast.withFence(leadership, (tx) => tx.exec(`insert into polls values (${token})`));
      console.log(`Wrote with fencing token ${token}`);
      await sleep(1000);
    }
  } catch (error) {
    if (!HoldfastError.is(error, 'lock-lost', 'stale-token')) throw error;
    console.log(`I was replaced, so I can't write with token ${token} (${error.code})`);
  }
});
