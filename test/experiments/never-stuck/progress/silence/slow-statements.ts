/**
 * A healthy 60-second statement has to commit even if the guard can't get a second connection to
 * check on it. From the replica, these cases look a lot like being cut off.
 */
import assert from 'node:assert/strict';
import { randomUUID } from 'node:crypto';
import { setTimeout as pause } from 'node:timers/promises';
import { createConnection } from 'mysql2/promise';
import pg from 'pg';
import { STORES } from '#support/stores/index.ts';
import { within } from '#support/waiting.ts';
import type { RunningDatabase } from '../databases.ts';
import { addPgBouncer, openReplica, POOL_SIZE, type Replica } from './replica.ts';

const SECONDS = 60;
const PROBE_SECONDS = 10;
/** The error codes for too many connections, on PostgreSQL and on MariaDB. */
const SERVER_FULL = ['53300', 'ER_CON_COUNT_ERROR'];

interface SlowCase {
  readonly database: 'postgres' | 'mariadb';
  readonly orm?: string;
  readonly full: 'pool' | 'pgbouncer' | 'server';
  readonly call: 'withLock' | 'withFence';
}

const CONDITIONS: Readonly<Record<string, Omit<SlowCase, 'call'>>> = {
  'a full pg pool': { database: 'postgres', full: 'pool' },
  'a full Kysely pool': { database: 'postgres', orm: 'Kysely', full: 'pool' },
  'a full PgBouncer': { database: 'postgres', full: 'pgbouncer' },
  "PostgreSQL's connection limit": { database: 'postgres', full: 'server' },
  "MariaDB's connection limit": { database: 'mariadb', full: 'server' },
};

export const SLOW_CASES: Readonly<Record<string, SlowCase>> = Object.fromEntries(
  Object.entries(CONDITIONS).flatMap(([name, condition]) =>
    (['withLock', 'withFence'] as const).map((call) => [
      `slow statement: ${call}, ${name}`,
      { ...condition, call },
    ]),
  ),
);

export async function runSlowCase(
  { orm, full, call }: SlowCase,
  { store, url }: RunningDatabase,
  redisUrl: string,
): Promise<string> {
  await using stack = new AsyncDisposableStack();
  const replica = await openReplica({
    store,
    orm,
    url: full === 'pgbouncer' ? await addPgBouncer(stack, url, 2) : url,
    // `withLock` on `pg` uses a transaction lock, except on a full server. There, the lock backend
    // would make room by closing its idle connection.
    locks: call === 'withLock' && !orm && full !== 'server' ? undefined : redisUrl,
  });
  stack.use(replica);
  const sleep = (seconds: number) =>
    `select ${store === 'mysql' ? 'sleep' : 'pg_sleep'}(${seconds})`;
  const callback = async (tx: unknown): Promise<void> => {
    await using crowd = new AsyncDisposableStack();
    if (full === 'server') await fillServer(crowd, url);
    // Keep every other connection busy. Behind PgBouncer, the pool itself still has room.
    for (let left = full === 'pgbouncer' ? 1 : POOL_SIZE - 1; left > 0; left--)
      void query(replica, sleep(SECONDS + 5));
    const [probes] = await Promise.all([probe(replica), replica.raw!(tx, sleep(SECONDS))]);
    const expected = full === 'server' ? SERVER_FULL : ['waiting'];
    assert(
      probes.every((one) => expected.includes(one)),
      `the ${full} wasn't full: ${probes}`,
    );
    await replica.insert(tx, 'slow');
  };
  const { holdfast } = replica;
  // The cases share one Redis, so each needs its own lock name.
  const name = randomUUID();
  const running = new Promise((resolve, reject) => {
    if (call === 'withLock') resolve(holdfast.withLock(name, callback));
    // Catch the error inside the callback, because `lead` would retry it.
    else
      holdfast
        .election(name)
        .lead((leadership) => holdfast.withFence(leadership, callback).then(resolve, reject))
        .catch(reject);
  });
  await within(running, 'the commit', 2_000 * SECONDS);
  const notes = await (await STORES[store]()).open(url);
  assert('slow' in (await notes.readAll().finally(() => notes.close())), 'the row is missing');
  return 'committed';
}

/** Opens connections until the server rejects one. */
async function fillServer(stack: AsyncDisposableStack, url: string): Promise<void> {
  try {
    for (;;) {
      const connection = url.startsWith('mysql:')
        ? await createConnection(url)
        : await new pg.Client(url).connect();
      stack.defer(() => connection.end());
    }
  } catch (error) {
    if (!SERVER_FULL.includes(Object(error).code)) throw error;
  }
}

/** Queries the pool throughout the statement, and returns what has become of each query. */
async function probe(replica: Replica): Promise<string[]> {
  const results: string[] = [];
  for (let at = 0; at < SECONDS / PROBE_SECONDS; at++) {
    await pause(500 * PROBE_SECONDS);
    results[at] = 'waiting';
    void query(replica, 'select 1').then((result) => results.splice(at, 1, result));
    await pause(500 * PROBE_SECONDS);
  }
  return [...results];
}

/** Runs a statement on the pool, and resolves to `answered` or to its error code. */
async function query({ raw, client }: Replica, text: string): Promise<string> {
  return await raw!(client, text).then(
    () => 'answered',
    (error) => error.code,
  );
}
