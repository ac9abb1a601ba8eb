/**
 * The database that holds the money. It has no constraints that would block a stale or duplicate
 * write.
 */

import { STORES, type StoreName } from '#support/stores/index.ts';
import type { Context } from '../../../../scripts/experiment.ts';
import { ACCOUNTS, type Entry, type Transfer } from './messages.ts';

/** The kinds of damage that an audit looks for. Every count should be 0. */
export type Audit = Readonly<
  Record<
    | 'money lost or made'
    | 'confirmed transfers missing'
    | 'transfers doubled'
    | 'runs committed twice',
    number
  >
>;

export interface Bank {
  readonly url: string;
  /** Returns the entries that the processes have appended to a list, in no particular order. */
  readList(list: string): Promise<Entry[]>;
  audit(confirmedTransfers: readonly string[]): Promise<Audit>;
}

type Rows = Readonly<Record<string, string>>;

/** Starts a new server, unless `address` points to an empty database. */
export async function openBank(context: Context, name: StoreName, address?: string): Promise<Bank> {
  const store = await STORES[name]();
  const url = address ?? (await store.start(context)).address;
  const { readAll, close } = await store.open(url);
  context.cleanup(close);
  return {
    url,
    readList: async (list) => parseAll(await readAll(), `${list}/`),
    audit: async (confirmed) => auditRows(await readAll(), confirmed),
  };
}

function auditRows(rows: Rows, confirmed: readonly string[]): Audit {
  const transfers = parseAll<Transfer>(rows, 'transfer/');
  const runs = parseAll<number>(rows, 'run/');
  const ids = new Set(transfers.map(({ id }) => id));
  const errors = Array.from({ length: ACCOUNTS }, (_, id) => Number(rows[`account/${id}`] ?? 0));
  for (const { source, target, amount } of transfers) {
    errors[source]! += amount;
    errors[target]! -= amount;
  }
  return {
    'money lost or made': errors.reduce((sum, error) => sum + Math.abs(error), 0),
    'confirmed transfers missing': confirmed.filter((id) => !ids.has(id)).length,
    'transfers doubled': transfers.length - ids.size,
    'runs committed twice': runs.length - new Set(runs).size,
  };
}

function parseAll<T>(rows: Rows, prefix: string): T[] {
  return Object.entries(rows)
    .filter(([name]) => name.startsWith(prefix))
    .map(([, value]) => JSON.parse(value));
}
