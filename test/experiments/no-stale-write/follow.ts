/**
 * Takes the lock away from service code that doesn't know about Holdfast, while 50 other requests
 * share its four-connection pool. This happens 200 times for each `pg`-based client, at each
 * isolation level, both with and without PgBouncer. The control takes the same locks without
 * `follow`.
 *
 * Select clients with `--clients Knex,Prisma`.
 */

import { join } from 'node:path';
import { openPool } from '#support/orms/database.ts';
import { startEtcd } from '#support/servers/etcd.ts';
import { startPgBouncer, startPostgres } from '#support/servers/postgres.ts';
import { startRedis } from '#support/servers/redis.ts';
import type { Context, Experiment } from '../../../scripts/experiment.ts';
import { startChild } from '../support/child.ts';
import { CLIENTS, type Setting, TAKEOVERS, type Tally } from './follow/takeovers.ts';

interface ReplicaReport {
  readonly tallies: readonly Tally[];
  readonly isPatched: boolean;
}

const LEVELS = ['read committed', 'repeatable read', 'serializable'];
/**
 * Start with many rows. Otherwise, PostgreSQL would scan the table, and serializable requests would
 * conflict even without Holdfast.
 */
const CREATE_SALES = `create table sales (id serial primary key, seat text unique, customer text);
  insert into sales (seat) select md5(n::text) from generate_series(1, 50000) n; analyze sales`;

export const experiment: Experiment = {
  about: 'holdfast.follow prevents lost updates in unchanged code without affecting other requests',
  needs: {
    initdb: 'postgresql',
    pgbouncer: 'pgbouncer',
    'redis-server': 'redis-server',
    etcd: 'etcd-server',
  },
  async run(context) {
    const settings = await startServers(context);
    const results: Record<string, string> = {};
    const control: Record<string, string> = {};
    let [ok, broke] = [true, true];
    for (const client of context.options.clients?.toString().split(',') ?? Object.keys(CLIENTS)) {
      // The control runs in a separate process, because `follow` and some libraries patch `pg`
      // permanently.
      const run = async (side: 'follow' | 'control'): Promise<ReplicaReport> => {
        const program = new URL('follow/replica.ts', import.meta.url);
        const args = [client, side, JSON.stringify(settings), String(context.seed)];
        return (await startChild<ReplicaReport>(context, program, args))[1];
      };
      const [fenced, unfenced] = await Promise.all([run('follow'), run('control')]);
      for (const [at, tally] of fenced.tallies.entries())
        if (!hasHeld(tally))
          context.log(`${client}, ${settings[at]!.name}: ${JSON.stringify(tally)}`);
      for (const [at, { faults }] of unfenced.tallies.entries())
        for (const fault of faults) context.log(`control, ${settings[at]!.name}: ${fault}`);
      ok &&= fenced.tallies.every(hasHeld) && fenced.isPatched && !unfenced.isPatched;
      broke &&= unfenced.tallies.every(({ lost }) => lost > 0);
      results[client] = summarize(fenced);
      control[client] = summarize(unfenced);
      context.log(`${client}: ${results[client]}`);
    }
    return { ok: ok && broke, results, control: { broke, ...control } };
  },
};

function hasHeld({ takeovers, lost, refused, requests, faults }: Tally): boolean {
  return (
    takeovers === TAKEOVERS && lost === 0 && refused > 0 && requests > 0 && faults.length === 0
  );
}

function summarize({ tallies, isPatched }: ReplicaReport): string {
  const sum = (key: Exclude<keyof Tally, 'faults'>) =>
    tallies.reduce((total, one) => total + one[key], 0);
  const faults = tallies.flatMap((one) => one.faults).length;
  return `${sum('takeovers')} takeovers, ${sum('lost')} of ${sum('acknowledged')} updates lost, ${sum('refused')} refused; ${faults} of ${sum('requests')} other requests disturbed; pg is ${isPatched ? 'patched' : 'untouched'}`;
}

/**
 * Creates a database for each isolation level, with and without PgBouncer. The level is set as the
 * database's default, so it also applies outside transactions. The lock backend varies too.
 */
async function startServers({ cleanup, scratch }: Context): Promise<Setting[]> {
  const keep = <T extends { stop(): unknown }>(server: T): T => {
    cleanup(() => server.stop());
    return server;
  };
  const server = keep(await startPostgres());
  await server.psql('create role app login');
  // Use PgBouncer's default pool size.
  const pooler = keep(await startPgBouncer(server, { role: 'app', poolSize: 20 }));
  const backends = [
    keep(await startRedis()).url,
    keep(await startEtcd()).url.replace('http', 'etcd'),
    join(scratch, 'locks'),
  ];
  const settings: Setting[] = [];
  for (const [route, { port }] of Object.entries({
    directly: server,
    'through PgBouncer': pooler,
  })) {
    for (const level of LEVELS) {
      const database = `shop_${settings.length}`;
      const url = `postgres://app@127.0.0.1:${port}/${database}`;
      await server.psql(`create database ${database} owner app`);
      await server.psql(
        `alter database ${database} set default_transaction_isolation = '${level}'`,
      );
      const pool = openPool(url);
      await pool.query(CREATE_SALES).finally(() => pool.end());
      settings.push({
        name: `${route}, ${level}`,
        url,
        locks: settings.length % 2 ? backends.pop()! : url,
      });
    }
  }
  return settings;
}
