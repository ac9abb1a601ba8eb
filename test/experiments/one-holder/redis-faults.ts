/**
 * Makes Redis lose a lock while the holder's write to PostgreSQL is in flight. A rival takes the
 * lock and writes, and then the delayed write arrives. Each fault runs twice, with and without
 * permission to call `INFO`.
 *
 * The control is redlock, running on the same servers at the same time. Without a fault, the delay
 * is harmless for both libraries.
 */
import assert from 'node:assert/strict';
import { setTimeout as pause } from 'node:timers/promises';
import pg from 'pg';
import { startPostgres } from '#support/servers/postgres.ts';
import { startProxy } from '#support/servers/proxy.ts';
import { type Redis, startRedis, startReplica, startSentinel } from '#support/servers/redis.ts';
import { eventually } from '#support/waiting.ts';
import type { Context, Experiment, Report } from '../../../scripts/experiment.ts';
import { chooseRedis, REDIS_PACKAGES } from '../support/backends.ts';
import { eviction, type Fault, failover, flush, restart, splitBrain } from './redis/faults.ts';
import { Fleet, RECOVERY_MS_MAX, type Setup } from './redis/fleet.ts';
import { type Event, LOGIN, SIDES, type Side, TABLES, TTL_MS } from './redis/messages.ts';

const HOST = '127.0.0.1';
/** The number of writes that shows a worker is making progress. */
const WRITES = 5;
const HARM = `
  select writes - value as "updates lost",
    (select count(*) - count(distinct second) from runs where side = $1)::int as "runs committed twice"
  from counters where side = $1`;

export const experiment: Experiment = {
  about: 'guarded data survives a Redis restart, flush, eviction, failover, or split brain',
  needs: { ...REDIS_PACKAGES, postgres: 'postgresql', psql: 'postgresql' },
  async run(context) {
    const database = await startPostgres();
    context.cleanup(() => database.stop());
    const pool = new pg.Pool({ connectionString: database.url });
    context.cleanup(() => pool.end());
    await pool.query(TABLES);
    const trials = new Trials(context, pool);
    for (let round = 0; round < (context.long ? 5 : 1); round++) {
      for (const hasInfo of [true, false]) {
        const setup = { databaseUrl: database.url, hasInfo };
        trials.suffix = hasInfo ? '' : ' without INFO';
        await runWithProxies(context, setup, trials);
        await runWithSentinel(context, setup, trials);
      }
    }
    return trials.report();
  },
};

function startPrimary(context: Context, { hasInfo }: Setup): Promise<Redis> {
  const user = `--user ${LOGIN.username} on >${LOGIN.password} ~* &* +@all ${hasInfo ? '+' : '-'}info`;
  return startRedis({ ...chooseRedis(context), args: user.split(' ') });
}

async function runWithProxies(context: Context, setup: Setup, trials: Trials): Promise<void> {
  await using primary = await startPrimary(context, setup);
  await using holder = await startProxy(primary.port);
  await using rival = await startProxy(primary.port);
  using fleet = await Fleet.start(context, setup, {
    holder: { host: HOST, port: holder.port },
    rival: { host: HOST, port: rival.port },
  });
  await trials.runWithoutFault(fleet);
  const stopLater = (server: Redis): void => context.cleanup(() => server.stop());
  await trials.run(fleet, restart(primary, stopLater));
  await trials.run(fleet, flush(primary));
  await trials.run(fleet, eviction(primary));
  await using replica = await startReplica(primary);
  await trials.run(fleet, splitBrain(primary, replica, { holder, rival }));
}

async function runWithSentinel(context: Context, setup: Setup, trials: Trials): Promise<void> {
  await using primary = await startPrimary(context, setup);
  await using replica = await startReplica(primary);
  await using sentinel = await startSentinel(primary);
  const route = { name: sentinel.name, sentinels: [{ host: HOST, port: sentinel.port }] };
  using fleet = await Fleet.start(context, setup, { holder: route, rival: route });
  await fleet.waitFor('written', WRITES);
  await trials.run(fleet, failover(primary, replica, sentinel));
}

class Trials {
  /** Appended to the names of the following faults in the report. */
  suffix = '';
  readonly #context: Context;
  readonly #pool: pg.Pool;
  /** The damage that each library suffered, in total and for each fault. */
  readonly #harm: Record<Side, Record<string, number>> = { holdfast: {}, redlock: {} };
  readonly #backendIds = new Set<string | undefined>();
  #tokensFallen = 0;
  #writesRejected = 0;

  constructor(context: Context, pool: pg.Pool) {
    this.#context = context;
    this.#pool = pool;
  }

  async runWithoutFault(fleet: Fleet): Promise<void> {
    await delayHolders(fleet);
    await pause(TTL_MS * 1.5);
    fleet.tellHolders('deliver');
    await this.#finish(fleet, `no fault${this.suffix}`);
  }

  async run(fleet: Fleet, fault: Fault): Promise<void> {
    fault.prepare?.();
    await delayHolders(fleet);
    await fault.primary.command('SET', 'acknowledged', 1);
    const highest = Math.max(...this.#noteGrants(fleet.takeEvents()));
    const survivor = await fault.cause();
    assert.equal(await survivor.command('GET', 'acknowledged'), null, `${fault.name} lost nothing`);
    await fleet.waitFor('written', WRITES, 'rival');
    fleet.tellHolders('deliver');
    await fault.heal?.();
    await this.#finish(fleet, fault.name + this.suffix);
    const events = fleet.takeEvents();
    const rejected = events.filter(({ type }) => type === 'refused').length;
    assert(rejected > 0, `${fault.name}: the guard did not refuse the delayed write`);
    this.#writesRejected += rejected;
    this.#tokensFallen += this.#noteGrants(events).filter((token) => token <= highest).length;
  }

  report(): Report {
    const { holdfast, redlock } = this.#harm;
    const broke =
      redlock['updates lost']! > 0 &&
      redlock['runs committed twice']! > 0 &&
      redlock['no fault: updates lost'] === 0;
    const isUnharmed = Object.values(holdfast).every((count) => count === 0);
    return {
      ok: isUnharmed && this.#tokensFallen === 0 && this.#backendIds.size === 1 && broke,
      results: {
        ...holdfast,
        'stale writes rejected': this.#writesRejected,
        'tokens that did not rise': this.#tokensFallen,
        'backend IDs': [...this.#backendIds].join(', '),
      },
      control: { ...redlock, broke },
    };
  }

  /** Records the backend IDs of the grants in `events`, and returns their tokens. */
  #noteGrants(events: readonly Event[]): number[] {
    const grants = events.filter((event) => event.type === 'granted');
    for (const { backendId } of grants) this.#backendIds.add(backendId);
    return grants.map(({ token }) => token);
  }

  /** Waits for every worker and schedule to resume, and then counts any new damage. */
  async #finish(fleet: Fleet, name: string): Promise<void> {
    const second = Math.floor(Date.now() / 1_000);
    await fleet.waitFor('written', WRITES);
    for (const side of SIDES) {
      const query = 'select from runs where side = $1 and second > $2';
      const hasRun = async () => (await this.#pool.query(query, [side, second])).rowCount !== 0;
      await eventually(hasRun, `a run with ${side} after ${name}`, RECOVERY_MS_MAX);
      const harm = this.#harm[side];
      const { rows } = await this.#pool.query(HARM, [side]);
      for (const [kind, total] of Object.entries<number>(rows[0])) {
        const added = total - (harm[kind] ?? 0);
        harm[kind] = total;
        harm[`${name}: ${kind}`] = (harm[`${name}: ${kind}`] ?? 0) + added;
      }
    }
    this.#context.log(`${name}: work and schedules go on`);
  }
}

async function delayHolders(fleet: Fleet): Promise<void> {
  // Let each holder write once first, so that it takes its next lock after replication has started
  // to lag.
  await fleet.waitFor('written', 1, 'holder');
  fleet.tellHolders('delay');
  await fleet.waitFor('delayed', 1, 'holder');
}
