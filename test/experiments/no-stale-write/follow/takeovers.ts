/**
 * Two replicas increment counters. The second steals each lock between the first replica's read and
 * write.
 */

import assert from 'node:assert/strict';
import { randomUUID } from 'node:crypto';
import { setTimeout as sleep } from 'node:timers/promises';
import { inspect } from 'node:util';
import { ORMS, type Orm } from '#support/orms/clients.ts';
import { IMPLICIT_ORMS } from '#support/orms/implicit.ts';
import type { Sale } from '#support/orms/libraries.ts';
import type { Random } from '../../../../packages/holdfast/src/base/random.ts';
import { breakHold } from '../../../../packages/holdfast/src/client/break-hold.ts';
import { createHoldfast } from '../../../../packages/holdfast/src/database/postgres/index.ts';
import { followQueries } from '../../../../packages/holdfast/src/follow/index.ts';

export interface Setting {
  readonly name: string;
  readonly url: string;
  readonly locks: string;
}

interface Plan extends Setting {
  readonly client: string;
  readonly follow: boolean;
  readonly random: Random;
}

export interface Tally {
  takeovers: number;
  acknowledged: number;
  lost: number;
  refused: number;
  requests: number;
  /** Errors and wrong results from the unrelated requests that share the pool. */
  readonly faults: string[];
}

export const CLIENTS = Object.fromEntries(
  Object.entries({ ...ORMS, ...IMPLICIT_ORMS }).filter(([name]) => !name.includes('postgres.js')),
);
export const TAKEOVERS = 200;
const COUNTERS = 20;
const REQUESTS = 50;
const POOL_SIZE = 4;

type Replica = Awaited<ReturnType<typeof openReplica>>;
type World = Plan & { readonly old: Replica; readonly next: Replica; readonly tally: Tally };

export async function runTakeovers(plan: Plan): Promise<Tally> {
  const tally: Tally = {
    takeovers: 0,
    acknowledged: 0,
    lost: 0,
    refused: 0,
    requests: 0,
    faults: [],
  };
  const world = { ...plan, tally, old: await openReplica(plan), next: await openReplica(plan) };
  const crowd = Array.from({ length: REQUESTS }, async () => {
    while (tally.takeovers < TAKEOVERS)
      await serveRequest(world.old.orm, tally.requests++).catch((error) =>
        tally.faults.push(String(error)),
      );
  });
  await Promise.all([
    ...crowd,
    ...Array.from({ length: COUNTERS }, (_, at) => fightOverCounter(world, at)),
  ]);
  for (const { holdfast, orm } of [world.old, world.next]) await holdfast.close().then(orm.close);
  return tally;
}

async function openReplica({ client, url, locks, follow }: Plan) {
  const orm: Orm & { options?: object } = await CLIENTS[client]!(url, POOL_SIZE);
  const options = { ...orm.options, locks, poolSize: POOL_SIZE, log() {} };
  if (!follow) return { orm, holdfast: await createHoldfast(orm.client, options) };
  const holdfast = await createHoldfast(orm.client, { ...options, follow: followQueries() });
  return { orm, holdfast, following: holdfast };
}

/**
 * The service code. It reads, awaits something, and writes, either in its own transaction or as two
 * standalone statements.
 */
async function raise(
  orm: Orm,
  seat: string,
  { isAtomic, meanwhile }: { isAtomic: boolean; meanwhile?: () => unknown },
): Promise<void> {
  const callback = async (tx: unknown): Promise<void> => {
    const value = await readValue(orm, seat, tx);
    await meanwhile?.();
    await orm.raw(tx, `update sales set customer = '${value + 1}' where seat = '${seat}'`);
  };
  await (isAtomic ? orm.transact(callback) : callback(orm.client));
}

async function readValue(orm: Orm, seat: string, tx: unknown = orm.client): Promise<number> {
  return Number(((await orm.find(tx, seat))[0] as Sale).customer);
}

/** Simulates an unrelated request that shares the pool but doesn't use a lock. */
async function serveRequest(orm: Orm, number: number): Promise<void> {
  const seat = randomUUID();
  const sell = async (tx: unknown) => void (await orm.sell(tx, { seat, customer: String(number) }));
  await (number % 4 === 0 ? orm.transact(sell) : sell(orm.client));
  assert.equal(await readValue(orm, seat), number);
}

async function fightOverCounter(world: World, counter: number): Promise<void> {
  const { next, tally } = world;
  const seat = randomUUID();
  await next.orm.sell(next.orm.client, { seat, customer: '0' });
  let acknowledged = 0;
  for (let round = 0; round < TAKEOVERS / COUNTERS; round++) {
    const isAtomic = round % 3 === 0;
    // A holder that sleeps inside a transaction ties up one of the four connections, so we only do
    // that for one counter.
    const sleepsThrough = isAtomic ? counter === 0 : round % 3 === 1;
    acknowledged += await takeOver(world, seat, {
      isAtomic,
      sleepsThrough,
      isUnaware: (counter + round) % 4 > 0,
    });
    tally.takeovers++;
  }
  const value = await readValue(next.orm, seat);
  tally.acknowledged += acknowledged;
  tally.lost += Math.max(0, acknowledged - value);
}

/**
 * Takes the lock from the old holder between its read and its write, and returns how many updates
 * were acknowledged. The old holder either sleeps until its successor has finished, or races it.
 * With `isUnaware`, it only has a serialized grant, so only the database can reject its write.
 */
async function takeOver(
  { old, next, random, tally }: World,
  seat: string,
  {
    isAtomic,
    sleepsThrough,
    isUnaware,
  }: Record<'isAtomic' | 'sleepsThrough' | 'isUnaware', boolean>,
): Promise<number> {
  const grant = await old.holdfast.locks.acquire(seat);
  const hasRead = Promise.withResolvers<void>();
  const succession = hasRead.promise.then(async () => {
    const hold = { name: seat, token: grant.token, generation: 0, reason: 'a takeover' };
    assert(await breakHold(next.holdfast.locks.context, hold, AbortSignal.timeout(60_000)));
    const callback = () => retryConflicts(() => raise(next.orm, seat, { isAtomic }));
    await (next.following
      ? next.following.follow(seat, callback)
      : next.holdfast.locks.withLock(seat, callback));
  });
  let isInside = false;
  let acknowledged = 1;
  const meanwhile = () => {
    isInside = true;
    hasRead.resolve();
    return sleepsThrough ? succession : sleep(random.integer(0, 30));
  };
  const callback = () =>
    retryConflicts(() => raise(old.orm, seat, { isAtomic, meanwhile })).then(() => acknowledged++);
  const subject = isUnaware ? { grant: String(grant) } : grant;
  await (old.following
    ? old.following.follow(subject, callback, { lock: seat })
    : callback()
  ).catch((error) => {
    // The takeover only happens after the old holder's read, so an earlier error is a real
    // failure.
    if (!isInside) throw error;
    if (acknowledged === 1) tally.refused++;
  });
  await succession;
  await grant.release();
  return acknowledged;
}

/**
 * Retries serialization failures, as any application must at isolation levels above `read
 * committed`.
 */
async function retryConflicts(callback: () => Promise<void>): Promise<void> {
  for (;;) {
    try {
      return await callback();
    } catch (error) {
      if (!/could not serialize|write ?conflict/i.test(inspect(error, { depth: 5 }))) throw error;
    }
  }
}
