/** A busy, healthy application, plus four problems that the test can trigger in it. */
import { once } from 'node:events';
import { mkdtemp } from 'node:fs/promises';
import { join } from 'node:path';
import { setTimeout as pause } from 'node:timers/promises';
import { Redis } from 'ioredis';
import pg from 'pg';
import { breakHold } from '../../../../packages/holdfast/src/client/break-hold.ts';
import { createHoldfast } from '../../../../packages/holdfast/src/database/postgres/index.ts';
import { guardFiles } from '../../../../packages/holdfast/src/guard/file/index.ts';
import { guardRedis } from '../../../../packages/holdfast/src/guard/redis/index.ts';
import {
  type Grant,
  HoldfastError,
  type LockClient,
} from '../../../../packages/holdfast/src/index.ts';
import type { Context } from '../../../../scripts/experiment.ts';
import { openClient } from './browser.ts';

export const EU = 'imports/customers/europe/2026-12-30';
const US = 'imports/customers/america/2026-12-30';
const TENANTS = Array.from({ length: 30 }, (_, at) => `tenant-${at}`);

/** The text that the overview must show for each kind of finding. */
export const EXPECTED: Readonly<Record<string, readonly RegExp[]>> = {
  deadlock: [/europe.*?held by api-1/, /america.*?held by api-2/],
  'hot-lock': [/"inventory" changes hands/],
  'failing-schedule': [/"billing" failed.*no paper/],
  'rejected-write': [1, 2, 3].map((n) => new RegExp(`seat-${n}" rejected api-1[^"]* after api-2`)),
};

type Write = (grant: Grant | string, lock: string) => Promise<unknown>;

/**
 * Leaves a call running in the background, and ignores the error that it gets when its client
 * closes.
 */
const leave = (call: Promise<unknown>): void => void call.catch(() => {});

export async function startWorkload(context: Context, url: string) {
  const one = await openClient(context, url, { holder: 'api-1' });
  const two = await openClient(context, url, { holder: 'api-2' });
  const write = await openHoldfast(context, url, one);
  let cycles = 0;
  const repeat = async (locks: LockClient, name: string): Promise<void> => {
    for (; ; cycles++) await locks.withLock(name, () => pause(30));
  };
  // Each client leads one election and waits for the other one. That must not be reported as a
  // deadlock.
  await Promise.all([one.election('mailer').campaign(), two.election('indexer').campaign()]);
  leave(one.election('indexer').campaign());
  leave(two.election('mailer').campaign());
  for (const [at, locks] of [one, two].entries()) {
    for (const name of [`orders/${at}`, 'orders/shared']) leave(repeat(locks, name));
    locks.schedule('cleanup', '* * * * * *', () => {});
    locks.distribute('pollers', TENANTS, (_, { signal }) => once(signal, 'abort'));
  }
  return {
    countCycles: () => cycles,
    async causeTroubles(): Promise<void> {
      await Promise.all([one.acquire(EU), two.acquire(US)]);
      leave(one.acquire(US));
      leave(two.acquire(EU));
      for (const locks of [one, two, one, two, one, two]) leave(repeat(locks, 'inventory'));
      one.schedule('billing', '* * * * * *', () => Promise.reject(new Error('no paper')));
      await writeLate(one, two, write);
    },
  };
}

/** The first stale write passes a serialized grant, and the others pass the grant object. */
async function writeLate(late: LockClient, newer: LockClient, write: Write): Promise<void> {
  for (const name of ['seat-1', 'seat-2', 'seat-3']) {
    const grant = await late.acquire(name);
    const presented = name === 'seat-1' ? String(grant) : grant;
    await breakHold(
      newer.context,
      { name, token: grant.token, generation: 0, reason: 'it hangs' },
      newer.context.closed,
    );
    await write(await newer.acquire(name), name);
    const cause = await write(presented, name).catch((error) => error);
    if (!HoldfastError.is(cause))
      throw new Error("the guard didn't reject a stale write", { cause });
  }
}

async function openHoldfast(
  { cleanup, scratch }: Context,
  url: string,
  locks: LockClient,
): Promise<Write> {
  if (url.startsWith('postgres')) {
    const pool = new pg.Pool({ connectionString: url }).on('error', () => {});
    cleanup(() => pool.end());
    await pool.query('create table seat (name text)');
    const guard = await createHoldfast(pool, { locks });
    return (grant, lock) =>
      guard.withFence(grant, (tx) => tx.query('insert into seat values ($1)', [lock]), { lock });
  }
  if (url.startsWith('redis')) {
    const client = new Redis(url);
    cleanup(() => client.disconnect());
    const guard = await guardRedis(client, { locks });
    return (grant, lock) =>
      guard.withFence(grant, (redis) => redis.run([['INCR', `{${lock}}:sold`]]), { lock });
  }
  const folder = await mkdtemp(join(scratch, 'seats-'));
  return async (grant, lock) => {
    await using guard = await guardFiles(join(folder, lock), { locks, lock });
    await guard.withFence(grant, (dir) => dir.write('owner', 'sold'), { lock });
  };
}
