/** The database with the money. It has no constraint that would keep a late or doubled write out. */
import pg from 'pg';
import type { Context } from '../../../scripts/experiment.ts';
import { startPostgres } from '../../support/servers/postgres.ts';
import { eventually } from '../../support/waiting.ts';
import { ACCOUNTS } from './messages.ts';

/** All are 0 in a sound bank. */
export type Audit = Readonly<
  Record<
    | 'money lost or made'
    | 'confirmed transfers missing'
    | 'transfers doubled'
    | 'ticks missing'
    | 'ticks doubled',
    number
  >
>;

export interface Bank {
  readonly url: string;
  audit(confirmedTransfers: readonly string[]): Promise<Audit>;
  /** Gives the schedule time to catch up. The audit reports what is missing then. */
  waitForMissedTicks(): Promise<void>;
  /** In seconds since 1970. */
  lastTick(): Promise<number>;
  /** The ticks from then until now count as skipped, and not as missing, if they never run. */
  excuseTicksAfter(second: number): Promise<void>;
  countSkippedTicks(): Promise<number>;
}

const SCHEMA = `
  create table accounts as select generate_series(0, ${ACCOUNTS - 1}) as id, 0 as balance;
  create table transfers (id text, source int, target int, amount int);
  create table ticks (second bigint);
  create table excused (second bigint);
  create view gaps as select generate_series(min(second), max(second)) as second from ticks except table ticks`;

const AUDIT = `
  select
    (select sum(abs(balance
        + (select coalesce(sum(amount), 0) from transfers where source = accounts.id)
        - (select coalesce(sum(amount), 0) from transfers where target = accounts.id)))
      from accounts)::int as "money lost or made",
    (select count(*) from (select unnest($1::text[]) except select id from transfers) missing)::int
      as "confirmed transfers missing",
    (select count(*) - count(distinct id) from transfers)::int as "transfers doubled",
    (select count(*) from gaps where second not in (table excused))::int as "ticks missing",
    (select count(*) - count(distinct second) from ticks)::int as "ticks doubled"`;

export async function openBank({ cleanup }: Context): Promise<Bank> {
  const server = await startPostgres();
  cleanup(() => server.stop());
  const client = new pg.Client(server.url);
  await client.connect();
  cleanup(() => client.end());
  await client.query(SCHEMA);
  const audit: Bank['audit'] = async (confirmed) =>
    (await client.query(AUDIT, [confirmed])).rows[0];
  const hasAllTicks = async (): Promise<boolean> => (await audit([]))['ticks missing'] === 0;
  const read = async (sql: string): Promise<number> =>
    Number((await client.query(`select (${sql}) as value`)).rows[0].value);
  return {
    url: server.url,
    audit,
    lastTick: () => read('select max(second) from ticks'),
    async excuseTicksAfter(second) {
      const range = [second + 1, Math.floor(Date.now() / 1_000)];
      await client.query('insert into excused select generate_series($1::bigint, $2)', range);
    },
    countSkippedTicks: () => read('select count(*) from gaps where second in (table excused)'),
    waitForMissedTicks: () => eventually(hasAllTicks, 'missed ticks').catch(() => {}),
  };
}
