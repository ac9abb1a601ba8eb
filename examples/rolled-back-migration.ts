/**
 * The services "orders" and "billing" have a database each, and send each other amounts of money. A deployment changes both from
 * euros to cents, one service at a time, by the elected leader. The leader is paused when one service is done. The deployment is
 * rolled back: the next leader changes everything to euros again. Then the first leader resumes, and changes the other service.
 *
 * Each step is one transaction that checks what is there, so no step runs twice. That does not help here, because the late step
 * was never done before. The guard refuses it: a new leader first shows its term, the token, to all databases.
 */
import pg from 'pg';
import type { Context, Results, Story } from '../scripts/experiment.ts';
import { guardPostgres, type PostgresGuard } from '../src/guard/postgres/index.ts';
import type { Client, Leadership } from '../src/index.ts';
import { startPostgres } from '../test/support/servers/postgres.ts';
import { startProcesses } from './support/takeover.ts';
import { outcomeOf } from './support/worker.ts';

const SERVICES = ['orders', 'billing'] as const;
type Unit = 'euros' | 'cents';
type Databases = Readonly<Record<(typeof SERVICES)[number], pg.Pool>>;

export const story: Story = {
  about: 'a migration of two services is rolled back: both count in euros, or one in cents',
  needs: { initdb: 'postgresql-15' },
  async run(context) {
    const databases = await openDatabases(context);
    const results = await runOnce(context, databases, true);
    const control = await runOnce(context, databases, false);
    const agree = (units: Results): boolean => units.orders === units.billing;
    return { ok: agree(results) && !agree(control), results, control };
  },
};

async function openDatabases(context: Context): Promise<Databases> {
  const server = await startPostgres();
  context.cleanup(() => server.stop());
  const pools: Partial<Record<(typeof SERVICES)[number], pg.Pool>> = {};
  for (const service of SERVICES) {
    await server.psql(`create database ${service}`);
    const pool = new pg.Pool({ connectionString: server.url.replace(/\w+$/, service), max: 1 });
    context.cleanup(() => pool.end());
    pools[service] = pool;
  }
  return pools as Databases;
}

async function runOnce(context: Context, databases: Databases, guarded: boolean): Promise<Results> {
  context.log(guarded ? 'With a guard at each database:' : '\nWithout a guard:');
  const { clients, expire } = await startProcesses(context, 'red', 'blue');
  const open = (pool: pg.Pool) => guardPostgres(pool, { lock: 'migration' });
  const guards = guarded ? await Promise.all(Object.values(databases).map(open)) : [];
  const migration = { context, databases, guards };
  for (const pool of Object.values(databases)) {
    await pool.query('drop table if exists price; create table price as select 20 as euros');
  }
  await migrate(migration, clients.red, 'cents', async (leadership) => {
    context.log('  red is paused, and the deployment is rolled back');
    await expire(leadership);
    await migrate(migration, clients.blue, 'euros');
    context.log('  red resumes');
  });
  return { orders: await unitOf(databases.orders), billing: await unitOf(databases.billing) };
}

interface Migration {
  readonly context: Context;
  readonly databases: Databases;
  /** In the order of `SERVICES`. */
  readonly guards: readonly PostgresGuard<pg.PoolClient>[];
}

/** Changes one service after the other. `pause` runs between them. */
async function migrate(
  { context, databases, guards }: Migration,
  hf: Client,
  unit: Unit,
  pause?: (leadership: Leadership) => Promise<void>,
): Promise<void> {
  const leadership = await hf.election('migration').campaign();
  // As text. The guard refuses a lost leadership object by itself, without asking the database.
  const term = String(leadership);
  // From here on, no earlier leader can change any service. `lead(work, { guards })` does the same.
  for (const guard of guards) await guard.fence(term);
  const change = async (tx: pg.Pool | pg.PoolClient): Promise<void> => {
    if ((await unitOf(tx)) !== unit) await tx.query(STEPS[unit]);
  };
  for (const [i, service] of SERVICES.entries()) {
    if (service === 'billing') await pause?.(leadership);
    const verdict = await outcomeOf(
      () => guards[i]?.enter(term, change) ?? change(databases[service]),
    );
    context.log(`  ${hf.identity.holder} changes ${service} to ${unit}: ${verdict}`);
  }
  await leadership.release();
}

/** Each text is one transaction. */
const STEPS: Readonly<Record<Unit, string>> = {
  cents: 'alter table price rename euros to cents; update price set cents = cents * 100',
  euros: 'alter table price rename cents to euros; update price set euros = euros / 100',
};

async function unitOf(pool: pg.Pool | pg.PoolClient): Promise<string> {
  return (await pool.query('select * from price')).fields[0]!.name;
}
