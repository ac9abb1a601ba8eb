/**
 * Runs the same faults and the guard suite with every database client. On PostgreSQL, clients also
 * connect through PgBouncer, the schema comes from `holdfast sql`, no role is a superuser, and the
 * locks live in the same database. On MySQL and MariaDB, the locks live in Redis.
 *
 * `--installed` skips Prisma 6 and MikroORM 6, and `--clients Knex,Prisma` selects clients.
 * `--long` adds the driver tests for the clients listed in `--tests`.
 */

import { execFileSync, spawnSync } from 'node:child_process';
import { setTimeout as pause } from 'node:timers/promises';
import { createPool, type RowDataPacket } from 'mysql2/promise';
import { asRole, customersOf, prepareShop } from '#support/orms/database.ts';
import { CREATE_SALES } from '#support/orms/mysql-clients.ts';
import { runOnce } from '#support/schedules.ts';
import { startMysql } from '#support/servers/mysql.ts';
import { startPgBouncer, startPostgres } from '#support/servers/postgres.ts';
import { startRedis } from '#support/servers/redis.ts';
import { STORE_PACKAGES } from '#support/stores/index.ts';
import { eventually, within } from '#support/waiting.ts';
import { connect, HoldfastError, type LockClient } from '../../../packages/holdfast/src/index.ts';
import type { Context, Experiment, Report } from '../../../scripts/experiment.ts';
import { SOURCE_FLAGS } from '../../../scripts/source.mjs';
import { nextMessage, startChild } from '../support/child.ts';
import { proveOtherMajors } from './orms/other-majors.ts';
import { checkPrismaTypes } from './orms/prisma-types.ts';
import {
  book,
  clientsOf,
  describeFailure,
  openHoldfast,
  openShops,
  type Shop,
} from './orms/shop.ts';
import { proveStores } from './orms/stores.ts';
import { runGuardSuite } from './orms/suite.ts';

interface Database {
  readonly adminUrl: string;
  /** The URLs of the lock backend, the database, and optionally PgBouncer. */
  readonly urls: readonly [string, string, ...string[]];
  customersOf(seat: string): Promise<string[]>;
  restart(): Promise<void>;
}

interface World extends Database {
  readonly context: Context;
  readonly locks: LockClient;
  readonly clients: readonly string[];
  readonly shops: readonly Shop[];
  /**
   * Closes every client. It fails if a pool can't close because a transaction leaked its
   * connection.
   */
  close(): Promise<void>;
}

/**
 * A short `idleTimeout`, so that a slow callback can exceed it. The default would be the client's
 * one-minute TTL.
 */
const IDLE_MS = 4_000;

/** What happened with one database client, with the guard and in the control. */
type Seen = readonly [guarded: string, control: string];

const PARTS: Readonly<Record<string, { run(world: World): Promise<Seen[]>; expected: Seen }>> = {
  booking: {
    run: bookTogether,
    expected: ['sold,taken,taken: ann', 'sold,sold,sold: ann,ann,ann'],
  },
  'stale holder, after a lease': {
    run: (world) => writeLate(world, 'lease'),
    expected: ['stale-token, rejected by the mark: new', 'sold: new,old'],
  },
  'stale holder, after a transaction lock': {
    run: (world) => writeLate(world, 'transaction'),
    expected: ['stale-token, rejected by the queue: new', 'sold: new,old'],
  },
  'paused holder': {
    run: pauseHolder,
    expected: ['lock-lost, rejected; then taken: new', 'sold: new,old'],
  },
  'scheduled transaction': {
    run: restartDuringRun,
    expected: ['completed: ann', 'failed: no sale'],
  },
};

/**
 * The cases for MySQL and MariaDB. They have no transaction locks, so every holder uses a lease.
 */
const MYSQL_PARTS: typeof PARTS = {
  booking: PARTS.booking!,
  'stale holder': PARTS['stale holder, after a lease']!,
  'paused holder': {
    run: pauseHolder,
    expected: ['lock-lost, rejected; then taken: new', 'sold: new,old'],
  },
  'scheduled transaction': PARTS['scheduled transaction']!,
};

export const experiment: Experiment = {
  about:
    'guards prevent lost updates with each PostgreSQL, MySQL, MariaDB, SQLite, and MongoDB client',
  needs: {
    initdb: 'postgresql',
    pgbouncer: 'pgbouncer',
    mariadbd: 'mariadb-server',
    'redis-server': 'redis-server',
    ...STORE_PACKAGES,
  },
  async run(context) {
    const { clients, installed } = context.options;
    const types = checkPrismaTypes();
    const total = { ok: types === 'ok', results: { 'types of Prisma': types }, control: {} };
    const add = (prefix: string, report: Report): void => {
      total.ok &&= report.ok;
      for (const side of ['results', 'control'] as const)
        for (const [key, value] of Object.entries(report[side]))
          Object.assign(total[side], { [prefix + key]: value });
    };
    // Loading a database client blocks the event loop, so open them all before any test starts.
    const worlds = {
      PostgreSQL: await openWorld(context, await openPostgres(context)),
      MariaDB: await openWorld(context, await openMysql(context, 'MariaDB')),
      MySQL: await openWorld(context, await openMysql(context, 'MySQL')),
    };
    await Promise.all(
      Object.entries(worlds).map(async ([name, world]) =>
        add(`${name}: `, await prove(world, name === 'PostgreSQL' ? PARTS : MYSQL_PARTS)),
      ),
    );
    if (context.long) add('tests: ', runTests(context));
    if (!clients) add('', await proveStores(context));
    if (!clients && !installed)
      add('Prisma 6, MikroORM 6, TypeORM 0.3: ', await proveOtherMajors(context));
    return total;
  },
};

async function prove(world: World, parts: typeof PARTS): Promise<Report> {
  const { context, clients } = world;
  const failures = await Promise.all(
    clients.map((client) => runGuardSuite(world.adminUrl, client)),
  );
  for (const failure of failures.flat()) context.log(failure);
  const passed = failures.filter((list) => list.length === 0).length;
  const results: Record<string, string> = {
    'guard suite': `${passed} of ${clients.length} clients pass`,
  };
  const control: Record<string, string> = {};
  let ok = passed === clients.length;
  for (const [part, { run, expected }] of Object.entries(parts)) {
    const seen = await run(world);
    for (const [side, report] of [results, control].entries()) {
      const wrong = [...seen.entries()].filter(([, one]) => one[side] !== expected[side]);
      for (const [i, one] of wrong) context.log(`${part}, ${world.shops[i]!.name}: ${one[side]}`);
      report[part] = `${seen.length - wrong.length} of ${seen.length} × ${expected[side]}`;
      ok &&= wrong.length === 0;
    }
  }
  await world.close();
  return { ok, results, control };
}

function runTests({ options, log }: Context): Report {
  const pattern = String(options.tests ?? options.clients ?? '.').replaceAll(',', '|');
  const run = (HOLDFAST_TEST_MYSQL: string, ...files: string[]): boolean => {
    const env = { ...process.env, HOLDFAST_TEST_MYSQL };
    const ran = spawnSync('node_modules/.bin/vitest', ['run', ...files, '-t', pattern], {
      env,
      timeout: 900_000,
    });
    if (ran.status !== 0) log(`${ran.stdout}${ran.stderr}`);
    return ran.status === 0;
  };
  const results = {
    PostgreSQL: run(
      '',
      'database/orms',
      'implicit-transactions',
      'follow/clients',
      'suites/database/postgres',
      'suites/database/real-time',
      'database/postgres/transaction.test',
      'database/postgres/with-lock.test',
    ),
    MariaDB: run('MariaDB', 'database/mysql'),
    MySQL: run(
      'MySQL',
      'database/mysql',
      'jobs/mysql',
      'jobs/store',
      'database/implicit',
      'database/real-time',
      'implicit-transactions',
    ),
  };
  return { ok: Object.values(results).every(Boolean), results, control: {} };
}

async function openWorld(context: Context, database: Database): Promise<World> {
  const [locks, ...urls] = database.urls;
  const wanted = context.options.clients?.toString().split(',');
  const clients = Object.keys(clientsOf(urls[0])).filter((name) => wanted?.includes(name) ?? true);
  if (clients.length === 0)
    throw new Error('--clients: name one that serves both PostgreSQL and MySQL');
  // Use a TTL that's long enough to survive the database restart. Otherwise, the schedule itself
  // would retry the run.
  const lockClient = await connect(locks, { ttl: '60s', log: () => {} });
  const shops = await openShops(lockClient, clients, urls);
  const open = [...shops];
  const close = async (): Promise<void> => {
    await within(lockClient.close(), 'the client to close');
    for (const { name, orm } of open.splice(0)) await within(orm.close(), `${name} to close`);
  };
  context.cleanup(close);
  return { ...database, context, locks: lockClient, clients, shops, close };
}

async function openMysql(context: Context, product: 'MariaDB' | 'MySQL'): Promise<Database> {
  let server = await startMysql(product);
  context.cleanup(() => server.stop());
  const redis = await startRedis();
  context.cleanup(() => redis.stop());
  const admin = createPool(server.url);
  context.cleanup(() => admin.end());
  await admin.query(CREATE_SALES);
  const select = 'select customer from sales where seat = ? order by id';
  return {
    adminUrl: server.url,
    urls: [redis.url, server.url],
    customersOf: async (seat) =>
      (await admin.query<RowDataPacket[]>(select, [seat]))[0].map((row) => row.customer),
    async restart() {
      await server.kill();
      server = await server.restart();
    },
  };
}

async function openPostgres(context: Context): Promise<Database> {
  let server = await startPostgres();
  context.cleanup(() => server.stop());
  const command = [
    'packages/holdfast/src/cli/main.ts',
    'sql',
    '--owner',
    'migrator',
    '--app',
    'app',
  ];
  const migration = execFileSync(process.execPath, [...SOURCE_FLAGS, ...command]);
  const owner = await prepareShop(server, String(migration));
  context.cleanup(() => owner.end());
  const pooler = await startPgBouncer(server, { role: 'app', poolSize: 40 });
  context.cleanup(() => pooler.stop());
  const urls = [asRole(server.url, 'app'), asRole(server.url, 'app'), pooler.url] as const;
  const restart = async (): Promise<void> => {
    await server.kill();
    server = await server.restart();
  };
  return { adminUrl: server.url, urls, restart, customersOf: (seat) => customersOf(owner, seat) };
}

type Action = (shop: Shop, seat: string, isGuarded: boolean) => Promise<unknown>;

/**
 * Runs an action with and without the guard, on every client at once. Each result also lists who
 * ended up with the seat.
 */
function compare(world: World, part: string, action: Action): Promise<Seen[]> {
  const observe = async (shop: Shop, isGuarded: boolean): Promise<string> => {
    const seat = `${part}${isGuarded ? '' : ', control'}/${shop.name}`;
    const result = await action(shop, seat, isGuarded).catch(describeFailure);
    return `${result}: ${(await world.customersOf(seat)).join() || 'no sale'}`;
  };
  return Promise.all(
    world.shops.map((shop) => Promise.all([observe(shop, true), observe(shop, false)])),
  );
}

/**
 * Three requests try to book the same seat. The first must keep its lock even though its callback
 * waits for longer than `idleTimeout`. The control has no lock.
 */
function bookTogether(world: World): Promise<Seen[]> {
  return compare(world, 'booking', async ({ orm }, seat, isGuarded) => {
    const holdfast = await openHoldfast(world.adminUrl, orm, {
      locks: world.locks,
      idleTimeout: IDLE_MS,
    });
    const booking = { seat, customer: 'ann', meanwhile: () => pause(1.25 * IDLE_MS) };
    const callback = (tx: unknown) => book(orm, tx, booking);
    // Stagger the requests, because postgres.js 4 can hang if it sends plain statements through
    // PgBouncer at the same moment.
    const unguarded = (i: number) => pause(i * 300).then(() => callback(orm.client));
    const requests = [1, 2, 3].map((i) =>
      isGuarded ? holdfast.withLock(seat, callback) : unguarded(i),
    );
    return (await Promise.all(requests)).sort();
  });
}

/** The old holder passes a serialized grant, so only the database can reject it. */
function writeLate(world: World, successor: 'lease' | 'transaction'): Promise<Seen[]> {
  return compare(
    world,
    `stale after a ${successor}`,
    async ({ orm, holdfast }, seat, isGuarded) => {
      const old = await world.locks.withLock(seat, String);
      const bookFirst = (tx: unknown) => book(orm, tx, { seat, customer: 'new' });
      if (successor === 'lease')
        await world.locks.withLock(seat, (grant) => holdfast.withFence(grant, bookFirst));
      else await holdfast.withLock(seat, bookFirst);
      const callback = (tx: unknown) => orm.sell(tx, { seat, customer: 'old' });
      try {
        await (isGuarded
          ? holdfast.withFence(old, callback, { lock: seat })
          : callback(orm.client));
        return 'sold';
      } catch (error) {
        if (!HoldfastError.is(error)) throw error;
        // Report which check rejected the write. A transaction lock doesn't advance the high-water
        // mark, so in that case the guard relies on the lock queue.
        return `${describeFailure(error)} by the ${error.details.mark ? 'mark' : 'queue'}`;
      }
    },
  );
}

/**
 * Pauses a holder in another process between its read and its write, and resumes it once every
 * successor has committed.
 */
async function pauseHolder(world: World): Promise<Seen[]> {
  const { context, shops, urls } = world;
  const [child] = await startChild(context, new URL('orms/paused-holder.ts', import.meta.url), [
    world.clients.join(),
    ...urls,
  ]);
  const outcomes = nextMessage<string[]>(child);
  let successors = 0;
  return await compare(world, 'paused', async (shop, seat, isGuarded) => {
    const callback = (tx: unknown) => book(shop.orm, tx, { seat, customer: 'new' });
    const result = await shop.holdfast
      .withLock(seat, callback, { waitTimeout: '20s' })
      .catch(describeFailure);
    if (++successors === 2 * shops.length) child.kill('SIGCONT');
    const late = (await outcomes)[shops.indexOf(shop)];
    return isGuarded && result === 'sold' ? late : result;
  });
}

/**
 * Kills the database while each scheduled run is in its transaction. The control uses
 * `locks.schedule` with a fenced transaction, which doesn't retry the run.
 */
async function restartDuringRun(world: World): Promise<Seen[]> {
  const { locks, shops } = world;
  const restarted = Promise.withResolvers<void>();
  const working = new Set<string>();
  const seen = compare(world, 'run', async ({ orm }, seat, isGuarded) => {
    await using holdfast = await openHoldfast(world.adminUrl, orm, { locks });
    const job = async (tx: unknown): Promise<void> => {
      await orm.sell(tx, { seat, customer: 'ann' });
      working.add(seat);
      await restarted.promise;
    };
    const [name, when] = [seat.replace(/\W+/g, '-'), '0 0 1 1 *'];
    if (isGuarded) {
      await holdfast
        .schedule(name, when, job)
        .triggerAndWait({ extra: true })
        .catch(() => {});
      return (await holdfast.schedules.history(name)).items.map(({ state }) => state);
    }
    return [(await runOnce(locks, name, (run) => holdfast.withFence(run, job))).state];
  });
  await eventually(() => working.size === 2 * shops.length, 'all jobs', 30_000);
  await world.restart();
  restarted.resolve();
  return await seen;
}
