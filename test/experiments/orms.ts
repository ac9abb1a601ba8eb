/**
 * Runs one suite on each client of the PostgreSQL guard, directly and through PgBouncer. The schema comes from
 * `holdfast sql`, and no role is a superuser. The locks are in the same database.
 */
import { execFileSync } from 'node:child_process';
import { setTimeout as pause } from 'node:timers/promises';
import type pg from 'pg';
import { deferred } from '../../packages/holdfast/src/base/deferred.ts';
import { guardPostgres } from '../../packages/holdfast/src/guard/postgres/index.ts';
import { type Client, connect, HoldfastError } from '../../packages/holdfast/src/index.ts';
import type { Context, Experiment } from '../../scripts/experiment.ts';
import { SOURCE_FLAGS } from '../../scripts/source.mjs';
import { asRole, customersOf, prepareShop } from '../support/orms/database.ts';
import { startPgBouncer, startPostgres } from '../support/servers/postgres.ts';
import { eventually } from '../support/waiting.ts';
import { checkPrismaTypes } from './orms/prisma-types.ts';
import { book, describeFailure, IDLE_MS, openShops, type Shop } from './orms/shop.ts';
import { nextMessage, startChild } from './support/child.ts';

interface World {
  readonly context: Context;
  readonly hf: Client;
  readonly owner: pg.Pool;
  readonly shops: readonly Shop[];
  /** For the locks, and for the data directly and through PgBouncer. */
  readonly urls: readonly [string, string, string];
  restart(): Promise<void>;
}

/** What one shop has seen, with the guard and in the control. */
type Seen = readonly [guarded: string, control: string];

const PARTS: Readonly<Record<string, { run(world: World): Promise<Seen[]>; expected: Seen }>> = {
  booking: {
    run: bookTogether,
    expected: ['sold,taken,taken: ann', 'sold,sold,sold: ann,ann,ann'],
  },
  'stale holder, after a lease': {
    run: (world) => writeLate(world, 'lease'),
    expected: ['stale, rejected by the mark: new', 'sold: new,old'],
  },
  'stale holder, after a transaction lock': {
    run: (world) => writeLate(world, 'transaction'),
    expected: ['stale, rejected by the queue: new', 'sold: new,old'],
  },
  'paused holder': {
    run: pauseHolder,
    expected: ['deadline-exceeded, unknown; then taken: new', 'sold: new,old'],
  },
  'scheduled transaction': { run: restartDuringTick, expected: ['done: ann', 'failed: no sale'] },
};

export const experiment: Experiment = {
  about:
    'Prisma, Drizzle, Kysely, Knex, pg and postgres.js: one sale of a seat, one effect of a tick',
  needs: { initdb: 'postgresql-15', pgbouncer: 'pgbouncer' },
  async run(context) {
    const types = checkPrismaTypes();
    const results: Record<string, string> = { 'types of Prisma': types };
    const control: Record<string, string> = {};
    const world = await openWorld(context);
    let ok = types === 'ok';
    for (const [part, { run, expected }] of Object.entries(PARTS)) {
      const seen = await run(world);
      for (const [side, report] of [results, control].entries()) {
        const wrong = [...seen.entries()].filter(([, one]) => one[side] !== expected[side]);
        for (const [i, one] of wrong) context.log(`${part}, ${world.shops[i]!.name}: ${one[side]}`);
        report[part] = `${seen.length - wrong.length} of ${seen.length} × ${expected[side]}`;
        ok &&= wrong.length === 0;
      }
    }
    return { ok, results, control };
  },
};

async function openWorld(context: Context): Promise<World> {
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
  const pooler = await startPgBouncer(server, { role: 'app', poolSize: 30 });
  context.cleanup(() => pooler.stop());
  const urls = [asRole(server.url, 'app'), asRole(server.url, 'app'), pooler.url] as const;
  // The lease outlasts the restart. Otherwise the schedule itself would run the tick again.
  const hf = await connect(urls[0], { ttl: '60s', log: () => {} });
  const shops = await openShops(hf, urls[1], urls[2]);
  context.cleanup(() => Promise.all([hf.close(), ...shops.map(({ orm }) => orm.close())]));
  const restart = async (): Promise<void> => {
    await server.kill();
    server = await server.restart();
  };
  return { context, hf, owner, shops, urls, restart };
}

type Action = (shop: Shop, seat: string, isGuarded: boolean) => Promise<unknown>;

/** Runs an action with and without the guard in all shops at once. Adds the customers of its seat to each result. */
function compare({ shops, owner }: World, part: string, action: Action): Promise<Seen[]> {
  const observe = async (shop: Shop, isGuarded: boolean): Promise<string> => {
    const seat = `${part}${isGuarded ? '' : ', control'}/${shop.name}`;
    const result = await action(shop, seat, isGuarded).catch(describeFailure);
    return `${result}: ${(await customersOf(owner, seat)).join() || 'no sale'}`;
  };
  return Promise.all(shops.map((shop) => Promise.all([observe(shop, true), observe(shop, false)])));
}

/** Three requests want one seat. The first keeps its lock while it awaits for longer than `idleTimeout`. The control has no lock. */
function bookTogether(world: World): Promise<Seen[]> {
  return compare(world, 'booking', async ({ orm, db }, seat, isGuarded) => {
    const booking = { seat, customer: 'ann', meanwhile: () => pause(1.25 * IDLE_MS) };
    const work = (tx: unknown) => book(orm, tx, booking);
    // Plain statements that postgres.js 4 sends at the same moment through PgBouncer can hang.
    const unguarded = (i: number) => pause(i * 300).then(() => work(orm.client));
    const requests = [1, 2, 3].map((i) => (isGuarded ? db.withLock(seat, work) : unguarded(i)));
    return (await Promise.all(requests)).sort();
  });
}

/** The old holder shows its grant as text, so that only the database can refuse it. */
function writeLate(world: World, successor: 'lease' | 'transaction'): Promise<Seen[]> {
  return compare(world, `stale after a ${successor}`, async ({ orm, db }, seat, isGuarded) => {
    const lock = world.hf.lock(seat);
    const old = await lock.run(String);
    const bookFirst = (tx: unknown) => book(orm, tx, { seat, customer: 'new' });
    if (successor === 'lease') await lock.run((grant) => db.enter(grant, bookFirst));
    else await db.withLock(seat, bookFirst);
    const work = (tx: unknown) => orm.sell(tx, { seat, customer: 'old' });
    try {
      await (isGuarded ? db.enter(old, work, { lock: seat }) : work(orm.client));
      return 'sold';
    } catch (error) {
      if (!HoldfastError.is(error)) throw error;
      // A transaction lock raises no mark.
      return `${describeFailure(error)} by the ${error.details.mark ? 'mark' : 'queue'}`;
    }
  });
}

/** Another process is stopped between its read and its write. It resumes only when all successors have committed. */
async function pauseHolder(world: World): Promise<Seen[]> {
  const { context, shops, urls } = world;
  const [child] = await startChild(
    context,
    new URL('orms/paused-holder.ts', import.meta.url),
    urls,
  );
  const outcomes = nextMessage<string[]>(child);
  let successors = 0;
  return await compare(world, 'paused', async (shop, seat, isGuarded) => {
    const work = (tx: unknown) => book(shop.orm, tx, { seat, customer: 'new' });
    const result = await shop.db.withLock(seat, work, { wait: '20s' }).catch(describeFailure);
    if (++successors === 2 * shops.length) child.kill('SIGCONT');
    const late = (await outcomes)[shops.indexOf(shop)];
    return isGuarded && result === 'sold' ? late : result;
  });
}

/** The database is killed while each job is in its transaction. The control has a fenced transaction without `once`. */
async function restartDuringTick(world: World): Promise<Seen[]> {
  const { hf, shops } = world;
  const restarted = deferred<void>();
  const working = new Set<string>();
  const seen = compare(world, 'tick', async ({ orm }, seat, isGuarded) => {
    const db = await guardPostgres(orm.client, { hf, idleTimeout: '1m' });
    const job = async (tx: unknown): Promise<void> => {
      await orm.sell(tx, { seat, customer: 'ann' });
      working.add(seat);
      await restarted.promise;
    };
    const [name, when] = [seat.replace(/\W+/g, '-'), '0 0 1 1 *'];
    const schedule = isGuarded
      ? db.schedule(name, when, job)
      : hf.schedule(name, when, (tick) => db.enter(tick, job));
    await schedule.run().catch(() => {});
    return (await hf.schedules.history(name)).map(({ state }) => state);
  });
  await eventually(() => working.size === 2 * shops.length, 'all jobs', 30_000);
  await world.restart();
  restarted.resolve();
  return await seen;
}
