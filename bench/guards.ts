/**
 * Compares a guarded write with the equivalent unguarded write, and with a handwritten token check
 * or a bare proxy. Each is measured sequentially, and 16 at a time on separate resources. The guard
 * stores its high-water mark durably even if the other writes aren't durable.
 */

import { once } from 'node:events';
import { mkdtemp } from 'node:fs/promises';
import { createServer } from 'node:http';
import {
  type AddressInfo,
  createConnection,
  createServer as createDevice,
  type Server,
} from 'node:net';
import { createInterface } from 'node:readline';
import Database from 'better-sqlite3';
import { Redis } from 'ioredis';
import { MongoClient } from 'mongodb';
import type { PoolConnection } from 'mysql2/promise';
import pg from 'pg';
import { listen } from '#support/listening.ts';
import { ObjectServer } from '#support/servers/object-server.ts';
import { startPostgres } from '#support/servers/postgres.ts';
import { startRedis } from '#support/servers/redis.ts';
import { STORE_PACKAGES, STORES, type StoreName } from '#support/stores/index.ts';
import { mongoNotes } from '#support/stores/mongodb.ts';
import type { Notes } from '#support/stores/notes.ts';
import { sqliteNotes } from '#support/stores/sqlite.ts';
import { createHoldfast } from '../packages/holdfast/src/database/postgres/index.ts';
import { guardFiles } from '../packages/holdfast/src/guard/file/index.ts';
import { guardHttp, guardProxy } from '../packages/holdfast/src/guard/http/index.ts';
import { guardObjects } from '../packages/holdfast/src/guard/object/index.ts';
import { guardRedis } from '../packages/holdfast/src/guard/redis/index.ts';
import { guardStream } from '../packages/holdfast/src/guard/stream/index.ts';
import { connect } from '../packages/holdfast/src/index.ts';
import type { Context, Experiment } from '../scripts/experiment.ts';
import { quantile } from '../test/experiments/support/child.ts';
import {
  bareHttpProxy,
  bareTcpProxy,
  type Check,
  checkedHandler,
  checkedSet,
  checkOnMongodb,
  checkOnMysql,
  checkOnPostgres,
  checkOnSqlite,
  ensureAccepted,
  putCheckedObject,
  replaceCheckedFile,
  replaceFile,
} from './guards/by-hand.ts';
import { type Cycle, measureRate } from './support/cycles.ts';
import { noteIn } from './support/lock-clients.ts';

interface Pair {
  readonly name: string;
  readonly plain: Cycle;
  readonly guarded: Cycle;
  /** A description of the unguarded write that's used as the baseline. */
  readonly against: string;
  /** What a user would write instead of using the guard. */
  readonly alternative?: { readonly name: string; readonly write: Cycle };
  /** The minimum throughput with 16 writes at a time, as a multiple of the unguarded write's. */
  readonly rateMin?: number;
}

const AT_ONCE = [1, 16] as const;
/** Holdfast leaves two connections free, so a smaller pool would make some of its callers queue. */
const POOL_SIZE = Math.max(...AT_ONCE) + 2;
const BY_HAND = 'handwritten token check';
const BARE_PROXY = 'proxy without a check';
const TOKEN = 42;
/** The names of the handwritten checks' high-water marks. */
const MARKS = Array.from({ length: Math.max(...AT_ONCE) }, (_, i) => `mark${i}`);
const GRANT = { lock: 'r', token: TOKEN };

export const experiment: Experiment = {
  about: 'compares each guard with an unguarded write and a handwritten alternative (--guard NAME)',
  needs: { ...STORE_PACKAGES, initdb: 'postgresql', 'redis-server': 'redis-server' },
  async run(context) {
    const results: Record<string, number | string> = {};
    const met: boolean[] = [];
    for (const make of [
      redis,
      file,
      http,
      proxy,
      object,
      stream,
      postgres,
      mysql,
      sqlite,
      mongodb,
      checkpoints,
    ]) {
      if ((context.options.guard ?? make.name) !== make.name) continue;
      for (const pair of await make(context)) met.push(await compare(context, pair, results));
    }
    return { ok: true, meetsTargets: met.every(Boolean), results, control: {} };
  },
};

/** Adds one guard's figures to `results`, and returns whether it meets its target. */
async function compare(
  context: Context,
  { name, against, plain, guarded, alternative, rateMin }: Pair,
  results: Record<string, number | string>,
): Promise<boolean> {
  const note = noteIn(results, context);
  results[`${name}: baseline`] = against;
  if (alternative) results[`${name}: alternative`] = alternative.name;
  const writes = [plain, guarded, ...(alternative ? [alternative.write] : [])];
  let isMet = true;
  for (const atOnce of AT_ONCE) {
    const [baseline, ours, other] = await measureInTurns(
      writes,
      atOnce,
      context.options.quick ? 150 : 700,
    );
    const row = `${name}, ${atOnce} at a time`;
    const min = atOnce > 1 ? rateMin : undefined;
    note(`${row}: guarded writes/s`, ours!);
    note(`${row}: throughput ÷ baseline${min ? ` (≥ ${min})` : ''}`, ours! / baseline!);
    if (other) note(`${row}: throughput ÷ alternative`, ours! / other);
    isMet &&= ours! / baseline! >= (min ?? 0);
  }
  return isMet;
}

/** Returns each write's median rate over three rounds, after a warm-up. */
async function measureInTurns(
  writes: readonly Cycle[],
  atOnce: number,
  ms: number,
): Promise<number[]> {
  const rates = writes.map((): number[] => []);
  for (const write of writes) await measureRate(write, atOnce, ms / 2);
  for (let round = 0; round < 3; round++) {
    for (const [at, write] of writes.entries())
      rates[at]!.push((await measureRate(write, atOnce, ms)).perSecond);
  }
  return rates.map((all) => quantile(all, 0.5));
}

async function postgres(context: Context): Promise<Pair[]> {
  const server = await startPostgres();
  context.cleanup(() => server.stop());
  const pool = new pg.Pool({ connectionString: server.url, max: POOL_SIZE });
  context.cleanup(() => pool.end());
  const guard = await createHoldfast(pool);
  await pool.query('create table t as select i as id, 0 as n from generate_series(0, 15) i');
  await pool.query('create table p as select i as id, 0 as n from generate_series(0, 15) i');
  await pool.query(`select holdfast_guard.protect('p', 'r{id}')`);
  await pool.query('create table marks (name text primary key, token bigint)');
  await pool.query(`insert into marks select 'mark' || i, 0 from generate_series(0, 15) i`);
  const within = async (body: (tx: pg.PoolClient) => Promise<unknown>): Promise<void> => {
    const tx = await pool.connect();
    await tx.query('begin');
    await body(tx);
    await tx.query('commit');
    tx.release();
  };
  const update = (tx: pg.PoolClient, table: string, i: number): Promise<unknown> =>
    tx.query(`update ${table} set n = n + 1 where id = $1`, [i]);
  const plain: Cycle = (i) => within((tx) => update(tx, 't', i));
  // Use a new token for each transaction, as `withLock` does.
  let token = 0;
  const guarded = (table: string): Cycle => {
    return (i) => {
      const lock = `r${i}`;
      const grant = { lock, token: ++token, holder: 'bench', sessionId: '1', backendId: 'a' };
      return guard.withFence(grant, (tx) => update(tx, table, i), { lock });
    };
  };
  const write: Cycle = (i) =>
    within(async (tx) => {
      ensureAccepted(await checkOnPostgres(tx, MARKS[i]!, ++token));
      await update(tx, 't', i);
    });
  const others = { against: 'begin, update, commit', plain, alternative: { name: BY_HAND, write } };
  return [
    { name: 'postgres', ...others, guarded: guarded('t'), rateMin: 0.35 },
    { name: 'postgres, protected table', ...others, guarded: guarded('p') },
  ];
}

async function mysql(context: Context): Promise<Pair[]> {
  const notes = await withMarks<PoolConnection>(await openNotes(context, 'mysql'));
  return await pairTransactions(context, 'mysql', { notes, check: checkOnMysql });
}

async function sqlite(context: Context): Promise<Pair[]> {
  const notes = await withMarks<Database.Database>(await openNotes(context, 'sqlite'));
  return await pairTransactions(context, 'sqlite', { notes, check: checkOnSqlite });
}

async function mongodb(context: Context): Promise<Pair[]> {
  const client = new MongoClient((await (await STORES.mongodb()).start(context)).address);
  const marks = client.db().collection<{ _id: string; token: number }>('marks');
  await marks.insertMany(MARKS.map((_id) => ({ _id, token: 0 })));
  const notes = await mongoNotes(client);
  return await pairTransactions(context, 'mongodb', { notes, check: checkOnMongodb(marks) });
}

async function openNotes(context: Context, name: StoreName): Promise<Notes> {
  if (name === 'sqlite') {
    const folder = await mkdtemp(`${context.scratch}/sqlite-`);
    // Make the unguarded commit just as durable as the guarded one.
    return sqliteNotes(() => new Database(`${folder}/notes.db`).exec('pragma synchronous = full'));
  }
  const store = await STORES[name]();
  return await store.open((await store.start(context)).address);
}

/** Creates the handwritten check's high-water marks as notes. */
async function withMarks<Tx>(notes: Notes): Promise<Notes<Tx>> {
  for (const mark of MARKS) await notes.transaction(async (tx) => notes.write(tx, mark, '0'));
  return notes as Notes<Tx>;
}

async function pairTransactions<Tx>(
  context: Context,
  name: StoreName,
  { notes, check }: { readonly notes: Notes<Tx>; readonly check: Check<Tx> },
): Promise<Pair[]> {
  context.cleanup(() => notes.close());
  const guard = await notes.guard({});
  context.cleanup(() => guard.close());
  let count = 0;
  const update = (i: number) => (tx: Tx) => notes.write(tx, `r${i}`, `${++count}`);
  // Use a new token for each transaction, as `withLock` does.
  const guarded: Cycle = (i) => {
    const lock = `r${i}`;
    const grant = { lock, token: ++count, holder: 'bench', sessionId: '1', backendId: 'a' };
    return guard.withFence(grant, update(i), { lock });
  };
  const write: Cycle = (i) =>
    notes.transaction(async (tx) => {
      ensureAccepted(await check(tx, MARKS[i]!, ++count));
      await update(i)(tx);
    });
  return [
    {
      name,
      alternative: { name: BY_HAND, write },
      against: 'begin, update, durable commit',
      plain: (i) => notes.transaction(async (tx) => update(i)(tx)),
      guarded,
    },
  ];
}

async function checkpoints(context: Context): Promise<Pair[]> {
  const pairs: Pair[] = [];
  for (const name of Object.keys(STORES) as StoreName[])
    pairs.push(await pairCheckpoint(context, name));
  return pairs;
}

/**
 * Compares saving a job's checkpoint with a guarded transaction. Both hold their locks the whole
 * time, so only the transactions are measured.
 */
async function pairCheckpoint(context: Context, name: StoreName): Promise<Pair> {
  const notes = await openNotes(context, name);
  context.cleanup(() => notes.close());
  const locks = await connect(`${context.scratch}/locks-${name}`);
  context.cleanup(() => locks.close());
  const guard = await notes.guard({ locks });
  context.cleanup(() => guard.close());
  let count = 0;
  const sides: Record<'withFence' | 'commit', () => Promise<unknown>>[] = [];
  for (let i = 0; i < Math.max(...AT_ONCE); i++) {
    const update = (tx: unknown) => notes.write(tx, `r${i}`, `${++count}`);
    const grant = await locks.acquire(`r${i}`);
    const [began, measured] = [Promise.withResolvers<void>(), Promise.withResolvers<void>()];
    const done = guard
      .defineJob(
        `job${i}`,
        (_, job) => {
          sides[i] = {
            withFence: () => guard.withFence(grant, update),
            commit: () => job.saveCheckpoint(count, update),
          };
          began.resolve();
          return measured.promise;
        },
        { initialCheckpoint: 0 },
      )
      .enqueueAndWait(undefined, { id: 'one' });
    context.cleanup(() => {
      measured.resolve();
      return done;
    });
    await Promise.race([began.promise, done]);
  }
  return {
    name: `${name} checkpoint`,
    against: 'the same update in a guarded transaction',
    plain: (i) => sides[i]!.withFence(),
    guarded: (i) => sides[i]!.commit(),
  };
}

async function redis(context: Context): Promise<Pair[]> {
  const server = await startRedis({ appendFsync: 'always' });
  context.cleanup(() => server.stop());
  const client = new Redis(server.url);
  context.cleanup(() => client.disconnect());
  const guard = await guardRedis(client);
  const guarded: Cycle = (i) =>
    guard.withFence(
      { lock: `r${i}`, token: TOKEN },
      (redis) => redis.run([['SET', `{r${i}}`, 'x']]),
      {
        lock: `r${i}`,
      },
    );
  const plain: Cycle = (i) => client.set(`{r${i}}`, 'x');
  const set = await checkedSet(client);
  const alternative = {
    name: `${BY_HAND} in Lua`,
    write: (i: number) => set(`{r${i}}`, 'x', TOKEN),
  };
  return [{ name: 'redis', against: '`SET`, `appendfsync always`', plain, guarded, alternative }];
}

async function file(context: Context): Promise<Pair[]> {
  const roots = Array.from({ length: 16 }, (_, i) => `${context.scratch}/files-${i}`);
  const fenced = await Promise.all(roots.map((root) => guardFiles(root, { lock: 'r' })));
  context.cleanup(() => Promise.all(fenced.map((each) => each.close())));
  const plain: Cycle = (i) => replaceFile(`${roots[i]}/plain`, 'x');
  const guarded: Cycle = (i) => fenced[i]!.withFence(GRANT, (dir) => dir.write('guarded', 'x'));
  let token = TOKEN;
  const newHolder: Cycle = (i) =>
    fenced[i]!.withFence({ lock: 'r', token: ++token }, (dir) => dir.write('guarded', 'x'));
  const byHand = (nextToken: () => number) => ({
    name: `${BY_HAND}, not atomic`,
    write: (i: number) => replaceCheckedFile(`${roots[i]}/checked`, 'x', nextToken()),
  });
  const against = 'write, sync, rename, sync';
  return [
    { name: 'file', against, plain, guarded, alternative: byHand(() => TOKEN) },
    {
      name: 'file, new token for each write',
      against,
      plain,
      guarded: newHolder,
      alternative: byHand(() => ++token),
    },
  ];
}

async function http(context: Context): Promise<Pair[]> {
  const guard = await guardHttp(`${context.scratch}/http`);
  context.cleanup(() => guard.close());
  const listener = (_request: unknown, response: { end(): unknown }): unknown => response.end();
  const bare = await listen(context, createServer(listener));
  const behind = await listen(
    context,
    createServer(async (request, response) => {
      await guard.withFence(request, async () => {}, { resource: request.url!.slice(1), response });
      response.end();
    }),
  );
  const checked = await listen(context, createServer(checkedHandler()));
  const alternative = { name: `${BY_HAND} in memory`, write: poster(checked) };
  const pair = { plain: poster(bare), guarded: poster(behind), alternative, rateMin: 0.65 };
  return [{ name: 'http handler', against: 'the same handler without a guard', ...pair }];
}

async function proxy(context: Context): Promise<Pair[]> {
  const service = createServer((_request, response) => response.end());
  const routes = [{ path: /^\/(.+)$/, resource: (match: RegExpExecArray) => match[1]! }];
  const upstream = await listen(context, service);
  const pair = async (name: string, reuseConnections: boolean): Promise<Pair> => {
    const marks = `${context.scratch}/proxy-${reuseConnections}`;
    const guard = await guardProxy(upstream, { marks, routes, reuseConnections });
    context.cleanup(() => guard.close());
    const guarded = poster(await listen(context, guard.server));
    const bare = await listen(context, bareHttpProxy(upstream, reuseConnections));
    const alternative = { name: BARE_PROXY, write: poster(bare) };
    return {
      name,
      against: 'calling the service directly',
      plain: poster(upstream),
      guarded,
      alternative,
    };
  };
  return [await pair('http proxy', false), await pair('http proxy, `reuseConnections`', true)];
}

function poster(url: string): Cycle {
  const init = { method: 'POST', headers: { 'holdfast-token': String(TOKEN) } };
  return async (i) => {
    const response = await fetch(`${url}/r${i}`, init);
    await response.arrayBuffer();
    if (response.status !== 200) throw new Error(`${url} responded with ${response.status}`);
  };
}

async function object(context: Context): Promise<Pair[]> {
  const server = await ObjectServer.start();
  context.cleanup(() => server.close());
  // The server logs every write for tests, which would fill the heap here.
  const clearing = setInterval(() => server.writes.splice(0), 100);
  context.cleanup(() => clearInterval(clearing));
  const guard = await guardObjects({ url: server.url }, { lock: 'r' });
  const pair = (name: string, body: string): Pair => ({
    name,
    against: 'one PUT, in-memory server',
    plain: async (i) => {
      await (await fetch(`${server.url}/plain-${i}`, { method: 'PUT', body })).arrayBuffer();
    },
    guarded: (i) => guard.withFence(GRANT, (objects) => objects.write(`name-${i}`, body)),
    alternative: {
      name: `${BY_HAND} with a GET and a conditional PUT`,
      write: (i) => putCheckedObject(`${server.url}/checked-${i}`, body, TOKEN),
    },
  });
  return [{ ...pair('object', 'x'), rateMin: 0.4 }, pair('object, 20 kB', 'x'.repeat(20_000))];
}

async function stream(context: Context): Promise<Pair[]> {
  const device = createDevice((socket) => {
    socket.on('error', () => {});
    createInterface({ input: socket }).on('line', () => socket.write('done\n'));
  });
  const port = await listenOnTcp(device);
  context.cleanup(() => device.close());
  const bare = bareTcpProxy(port);
  context.cleanup(() => bare.close());
  const openLines = (at: number) =>
    Promise.all(Array.from({ length: 16 }, () => line(context, at, '')));
  const direct = await openLines(port);
  const proxied = await openLines(await listenOnTcp(bare));
  const guarded = await Promise.all(
    Array.from({ length: 16 }, async () => {
      const held = createConnection(port, '127.0.0.1');
      context.cleanup(() => held.destroy());
      await once(held, 'connect');
      const guard = await guardStream(held, {
        marks: `${context.scratch}/stream`,
        resource: 'd',
        delimiter: 10,
      });
      context.cleanup(() => guard.close());
      return await line(context, await listenOnTcp(guard.server), `holdfast ${TOKEN}\n`);
    }),
  );
  const pair = { plain: (i: number) => direct[i]!(), guarded: (i: number) => guarded[i]!() };
  const alternative = { name: BARE_PROXY, write: (i: number) => proxied[i]!() };
  return [{ name: 'stream', against: 'one line echoed by the device', ...pair, alternative }];
}

async function listenOnTcp(server: Server): Promise<number> {
  await once(server.listen(0, '127.0.0.1'), 'listening');
  return (server.address() as AddressInfo).port;
}

async function line(
  context: Context,
  port: number,
  greeting: string,
): Promise<() => Promise<unknown>> {
  const socket = createConnection(port, '127.0.0.1');
  context.cleanup(() => socket.destroy());
  await once(socket, 'connect');
  if (greeting) {
    socket.write(greeting);
    await once(socket, 'data');
  }
  return async () => {
    const responded = once(socket, 'data');
    socket.write('x\n');
    await responded;
  };
}
