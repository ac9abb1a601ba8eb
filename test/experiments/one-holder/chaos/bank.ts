/** The database with the money. It has no constraint that would keep a late or doubled write out. */
import type { Context } from '../../../../scripts/experiment.ts';
import { STORES, type StoreName } from '../../../support/stores/index.ts';
import { eventually } from '../../../support/waiting.ts';
import { ACCOUNTS, type Entry, type Transfer } from './messages.ts';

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
  /** The entries that the processes have appended to a list, in no order. */
  readList(list: string): Promise<Entry[]>;
  audit(confirmedTransfers: readonly string[]): Promise<Audit>;
  /** Gives the schedule time to catch up. The audit reports what is missing then. */
  waitForMissedTicks(): Promise<void>;
  /** In seconds since 1970. */
  lastTick(): Promise<number>;
  /** The ticks from then until now count as skipped, and not as missing, if they never run. */
  excuseTicksAfter(second: number): Promise<void>;
  countSkippedTicks(): Promise<number>;
}

type Rows = Readonly<Record<string, string>>;

/** Starts a server of its own, unless `address` names an empty database. */
export async function openBank(context: Context, name: StoreName, address?: string): Promise<Bank> {
  const store = await STORES[name]();
  const url = address ?? (await store.start(context)).address;
  const { readAll, close } = await store.open(url);
  context.cleanup(close);
  const excused = new Set<number>();
  const audit: Bank['audit'] = async (confirmed) => auditRows(await readAll(), confirmed, excused);
  const hasAllTicks = async (): Promise<boolean> => (await audit([]))['ticks missing'] === 0;
  return {
    url,
    readList: async (list) => parseAll(await readAll(), `${list}/`),
    audit,
    lastTick: async () => Math.max(...parseAll<number>(await readAll(), 'tick/')),
    async excuseTicksAfter(last) {
      for (let second = last + 1; second <= Date.now() / 1_000; second++) excused.add(second);
    },
    countSkippedTicks: async () =>
      findGaps(parseAll(await readAll(), 'tick/')).filter((second) => excused.has(second)).length,
    waitForMissedTicks: () => eventually(hasAllTicks, 'missed ticks').catch(() => {}),
  };
}

function auditRows(rows: Rows, confirmed: readonly string[], excused: ReadonlySet<number>): Audit {
  const transfers = parseAll<Transfer>(rows, 'transfer/');
  const ticks = parseAll<number>(rows, 'tick/');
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
    'ticks missing': findGaps(ticks).filter((second) => !excused.has(second)).length,
    'ticks doubled': ticks.length - new Set(ticks).size,
  };
}

function parseAll<T>(rows: Rows, prefix: string): T[] {
  return Object.entries(rows)
    .filter(([name]) => name.startsWith(prefix))
    .map(([, value]) => JSON.parse(value));
}

function findGaps(seconds: readonly number[]): number[] {
  const first = Math.min(...seconds);
  const all = Array.from({ length: Math.max(...seconds) - first }, (_, index) => first + index);
  return all.filter((second) => !seconds.includes(second));
}
