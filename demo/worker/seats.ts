/** Sells seat 7 under a lock, and can freeze between checking the seat and selling it. */
import { setTimeout as sleep } from 'node:timers/promises';
import { type Grant, HoldfastError } from 'holdfast';
import type pg from 'pg';
import { onCommand, report } from '../parent.ts';
import { SEAT_LOCK, TTL_SECONDS } from '../settings.ts';
import { holdfast, isProtected, narrate, plainTransaction, pool, worker } from './shared.ts';

const FREEZE_SECONDS = 2 * TTL_SECONDS + 1;
const say = narrate('stale-write');

onCommand('sell-seat', async ({ customer, freezes }) => {
  await say(`wants to sell seat 7 to ${customer}, so it asks for the lock.`, {
    activity: { kind: 'waiting', label: 'waiting' },
  });
  const ending = await holdfast.locks
    .withLock(SEAT_LOCK, (grant) => sellSeat(grant, customer, freezes))
    .then(
      () => 'releases the lock.',
      (error) =>
        HoldfastError.is(error, 'lock-lost')
          ? 'finds out that it had lost the lock.'
          : `fails: ${error}`,
    );
  await say(ending, { activity: { kind: 'idle' } });
  await report({ type: 'sale-finished' });
});

async function sellSeat(grant: Grant, customer: string, freezes: boolean): Promise<void> {
  const { rowCount } = await holdfast.withFence(grant, (tx) => tx.query('select from tickets'));
  if (rowCount !== 0) return await say('sees that the seat is already sold.');
  await say(`gets the lock with fencing token ${grant.token}, and sees that the seat is free.`, {
    activity: { kind: 'holding', label: `token ${grant.token}` },
  });
  // If we passed the grant itself, Holdfast would notice the expired lease without asking the
  // database. We pass a plain copy, like the one you'd send to another service, to show that the
  // database rejects the token on its own.
  const token = grant.toJSON();
  await sleep(1_800); // Take the payment.
  if (freezes) await freeze();

  const sell = (tx: pg.PoolClient) =>
    tx.query('insert into tickets values ($1, $2)', [customer, worker]);
  try {
    if (isProtected('stale-write')) await holdfast.withFence(token, sell, { lock: SEAT_LOCK });
    else await plainTransaction(sell);
    await say(`sells the seat to ${customer}.`);
  } catch (error) {
    if (!HoldfastError.is(error, 'stale-token')) throw error;
    const text = `tries to sell the seat, but its token ${grant.token} is older than token ${error.details.mark}, so the database rejects the write.`;
    await say(text, { isRejectedWrite: true });
  }
  await sleep(1_000); // Tell the customer.
}

/**
 * Blocks the event loop like a long garbage collection pause, so that no timer fires and no lease
 * is renewed.
 */
async function freeze(): Promise<void> {
  // PGlite runs one transaction at a time, so freezing in the middle of one would block every other
  // process. Holding the pool's only connection rules that out.
  const connection = await pool.connect();
  await say(`freezes for ${FREEZE_SECONDS} seconds, so its lock will expire.`, {
    activity: { kind: 'down', label: 'frozen' },
  });
  await report({ type: 'frozen' });
  Atomics.wait(new Int32Array(new SharedArrayBuffer(4)), 0, 0, FREEZE_SECONDS * 1_000);
  connection.release();
  await report({ type: 'running' });
  await say('wakes up and carries on as if it still held the lock.', {
    activity: { kind: 'stale', label: 'awake' },
  });
}
