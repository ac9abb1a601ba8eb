/**
 * A service that moves money between accounts, and records a tick each second. A transfer reads and writes in separate
 * transactions, so only its locks and the guard keep the balances right. Any unexpected error ends the process.
 */
import { randomInt, randomUUID } from 'node:crypto';
import { setTimeout as pause } from 'node:timers/promises';
import pg from 'pg';
import { guardPostgres } from '../../../packages/holdfast/src/guard/postgres/index.ts';
import {
  connect,
  type Grant,
  HoldfastError,
  type Tick,
} from '../../../packages/holdfast/src/index.ts';
import {
  ACCOUNTS,
  type Command,
  type Event,
  type Settings,
  TTL_MS,
  type Work,
} from './messages.ts';

type Database = Pick<pg.Pool, 'query'>;

/** What a holder must expect after a pause or an outage. */
const EXPECTED_CODES: readonly string[] = [
  'stale',
  'grant-lost',
  'deadline-exceeded',
  'unavailable',
];
const WRITE = `
  with logged as (insert into transfers values ($1, $2, $3, $4))
  update accounts set balance = case id when $2 then $5::int else $6::int end where id in ($2, $3)`;

const { engineUrl, bankUrl, namespace, isGuarded }: Settings = JSON.parse(
  process.env.CHAOS_SETTINGS!,
);
let command: Command = {};
let isStopping = false;
process.on('message', (next: Command) => {
  command = next;
});
process.on('SIGTERM', () => {
  isStopping = true;
});
process.on('disconnect', () => process.exit());

const pool = new pg.Pool({ connectionString: bankUrl }).on('error', () => {});
const hf = await connect(engineUrl, {
  namespace,
  ttl: TTL_MS,
  wait: '1m',
  log: (_level, message) => report({ type: 'log', message }),
});
const db = isGuarded ? await guardPostgres(pool, { hf, idleTimeout: TTL_MS }) : undefined;
const everyTick = { missed: 'all', retries: 10 } as const;
if (db) db.schedule('ticks', '* * * * * *', recordTick, everyTick);
else hf.schedule('ticks', '* * * * * *', (tick) => recordTick(pool, tick), everyTick);

while (!isStopping) {
  await transfer().catch(reportFailure);
  await pause(randomInt(50));
}
await hf.close({ drain: '10s' });
await pool.end();
process.disconnect();

async function transfer(): Promise<void> {
  const source = randomInt(ACCOUNTS);
  const target = (source + randomInt(1, ACCOUNTS)) % ACCOUNTS;
  const [id, amount] = [randomUUID(), randomInt(1, 100)];
  const work = async (grant: Grant): Promise<void> => {
    const { rows } = await pool.query('select balance from accounts order by id');
    const values = [
      id,
      source,
      target,
      amount,
      rows[source].balance - amount,
      rows[target].balance + amount,
    ];
    // The text does not know that its grant is lost, so the database alone must refuse it.
    const text = String(grant);
    grant.ensureHeld();
    pauseIfAsked('transfer');
    if (db)
      await db.enter(text, (tx) => tx.query(WRITE, values), {
        lock: `${namespace}accounts/${source}`,
      });
    else await pool.query(WRITE, values);
    report({ type: 'transfer', id });
  };
  await hf
    .locks([`accounts/${source}`, `accounts/${target}`])
    .run(work, { guards: db ? [db] : [] });
}

async function recordTick(database: Database, { scheduledAt }: Tick): Promise<void> {
  pauseIfAsked('tick');
  await database.query('insert into ticks values ($1)', [scheduledAt.getTime() / 1_000]);
  report({ type: 'tick' });
}

function pauseIfAsked(work: Work): void {
  if (command.pauseIn !== work) return;
  command = {};
  process.kill(process.pid, 'SIGSTOP');
}

function reportFailure(error: unknown): void {
  if (!HoldfastError.is(error) || !EXPECTED_CODES.includes(error.code)) throw error;
  report(error.code === 'stale' ? { type: 'refused' } : { type: 'log', message: error.message });
}

function report(event: Event): void {
  process.send?.(event);
}
