/**
 * Starts a booking with each setup while its pool is busy, and tells the test once every booking has
 * checked its seat. The test then freezes this process. When it's resumed, it sells those seats
 * through their `tx`.
 */
import { once } from 'node:events';
import { setTimeout as pause } from 'node:timers/promises';
import { eventually } from '#support/waiting.ts';
import { type CanFollow, followQueries } from '../../../../packages/holdfast/src/follow/index.ts';
import { connect, type Holdfast } from '../../../../packages/holdfast/src/index.ts';
import type { DatabaseClient } from '../pair.ts';
import { type Group, listSetups, type Method, type Setup } from './setups.ts';

export interface Task {
  readonly group: Group;
  readonly method: Method;
  readonly url: string;
  readonly locks: string;
  /** A seat for each setup, with a serialized grant for it unless the method is `withLock`. */
  readonly bookings: readonly Booking[];
}

interface Booking {
  readonly seat: string;
  readonly grant: string | undefined;
}

interface Shop {
  readonly setup: Setup;
  readonly client: DatabaseClient;
  readonly holdfast: Holdfast<unknown> & Partial<CanFollow>;
}

const POOL_SIZE = 3;
/** Some clients never settle a statement on a lost connection, so we stop waiting for them. */
const HANG_MS = 2_000;

const task: Task = JSON.parse(process.argv[2]!);
const resumed = once(process, 'message');
const ignore = (): void => {};
const attempt = (step: () => unknown) =>
  Promise.race([Promise.try(step).catch(ignore), pause(HANG_MS)]);

/** Keeps more queries and transactions going than the pool can serve. */
function keepBusy(client: DatabaseClient) {
  let [completed, idle] = [0, 0];
  let hold: Promise<void> | undefined;
  const query = (tx: unknown) => client.countSales(tx, 'busy');
  const request = async (): Promise<void> => {
    await client.transact(async (tx) => {
      await query(tx);
      idle++;
      await pause(200).then(() => hold);
      idle--;
    });
    await query(client.pool);
    completed++;
  };
  for (let i = 0; i <= POOL_SIZE; i++)
    void (async () => {
      for (;;) await attempt(request);
    })();
  return {
    awaitRequests(): Promise<unknown> {
      const goal = completed + 2 * POOL_SIZE;
      return eventually(() => completed >= goal, 'the pool to serve requests', 30_000);
    },
    /**
     * Runs a step while other requests have every connection that the pool will lend, and aren't using
     * them. That's when postgres.js 3 reliably sends a lost transaction's statement on one of them.
     */
    async whileTaken(step: () => unknown): Promise<void> {
      const { promise, resolve } = Promise.withResolvers<void>();
      hold = promise;
      await attempt(() => eventually(() => idle >= POOL_SIZE, 'a full pool', HANG_MS));
      await attempt(step);
      resolve();
    },
  };
}

/** Reports `frozen` once the booking has checked its seat, or the error that kept it from doing so. */
async function book({ setup, client, holdfast }: Shop, { seat, grant }: Booking) {
  const { awaitRequests, whileTaken } = keepBusy(client);
  const [started, finished] = [Promise.withResolvers<string>(), Promise.withResolvers<void>()];
  const callback = async (tx: unknown): Promise<void> => {
    await client.countSales(tx, seat);
    started.resolve('frozen');
    await resumed;
    await awaitRequests().catch(finished.reject);
    const sell = () => client.sell(tx, { seat, customer: 'old' });
    await whileTaken(sell);
    // Try again, in case the client only reconnects after a statement has failed.
    await attempt(sell);
    // If a stale write has joined another request's transaction, returning now would roll that
    // transaction back, and hide the write.
    await awaitRequests().catch(finished.reject);
    finished.resolve();
  };
  const methods = {
    withLock: () => holdfast.withLock(seat, callback),
    withFence: () => holdfast.withFence(grant!, callback, { lock: seat }),
    follow: () =>
      holdfast.follow!({ grant: grant! }, () => client.transact(callback), { lock: seat }),
    fence: () =>
      client.transact(async (tx) => {
        const send = (text: string) => client.raw(tx, text);
        await holdfast.fence(grant!, { tx: setup.passesFunction ? send : tx, lock: seat });
        await callback(tx);
      }),
  };
  const call = methods[task.method]().catch((error) => {
    started.resolve(error.code === 'unsupported' ? error.code : String(error));
  });
  const state = await started.promise;
  const finish = async (): Promise<void> => {
    if (state === 'frozen') await finished.promise;
    await attempt(() => call);
    // A stale write may be part of another request's transaction, so let those commit.
    await awaitRequests();
  };
  return { state, finish };
}

process.on('disconnect', () => process.exit());
const locks = await connect(task.locks, { ttl: '5s', log: ignore });
const options = { locks, ...(task.method === 'follow' && { follow: followQueries() }) };
const shops: Shop[] = [];
// Loading a client blocks the event loop, so open them all before taking any locks.
for (const setup of listSetups(task.group, task.method)) {
  const client = await setup.open(task.url, POOL_SIZE);
  const guarded = (await setup.openForGuard?.(task.url, 1)) ?? client;
  shops.push({ setup, client, holdfast: await guarded.guard(options) });
}
const bookings = await Promise.all(shops.map((shop, i) => book(shop, task.bookings[i]!)));
// Some clients throw from an event listener when their connection is terminated. A crash would stop
// the stale writes that we're looking for, so we survive it, as many applications do.
process.on('uncaughtException', ignore);
process.send!(bookings.map(({ state }) => state));
await resumed;
const finishing = Promise.all(bookings.map(({ finish }) => finish()));
process.send!(await finishing.then(() => 'finished', String));
