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
}

const SCHEMA = `
  create table accounts as select generate_series(0, ${ACCOUNTS - 1}) as id, 0 as balance;
  create table transfers (id text, source int, target int, amount int);
  create table ticks (second bigint)`;

const AUDIT = `
  select
    (select sum(abs(balance
        + (select coalesce(sum(amount), 0) from transfers where source = accounts.id)
        - (select coalesce(sum(amount), 0) from transfers where target = accounts.id)))
      from accounts)::int as "money lost or made",
    (select count(*) from (select unnest($1::text[]) except select id from transfers) missing)::int
      as "confirmed transfers missing",
    (select count(*) - count(distinct id) from transfers)::int as "transfers doubled",
    (select max(second) - min(second) + 1 - count(distinct second) from ticks)::int as "ticks missing",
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
  return {
    url: server.url,
    audit,
    waitForMissedTicks: () => eventually(hasAllTicks, 'missed ticks').catch(() => {}),
  };
}
