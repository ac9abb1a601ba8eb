/** Reads schedules through the JSON gateway, and changes them as far as the signed-in user may. */
import { utf8 } from '../src/base/bytes.ts';
import { parseRecord } from '../src/client/recipes/authority/authority.ts';
import {
  parseSchedules,
  parseState,
  reportsOfPeriod,
  reportsRange,
  SCHEDULERS,
  type ScheduleStatus,
  schedulesPrefix,
  stateKey,
  statusOf,
} from '../src/client/schedule/records.ts';
import {
  backfill,
  type Period,
  type ScheduleState,
  type TickReport,
} from '../src/client/schedule/state.ts';
import { reservedKey } from '../src/engine/etcd/keys.ts';
import { prefixRange } from '../src/kv/model/range.ts';
import type { KeyValue } from '../src/kv/model/transaction.ts';
import { HoldfastError } from '../src/model/errors.ts';
import { rangeToWire, txnToWire } from '../src/wire/messages/convert.ts';
import { KVService } from '../src/wire/messages/methods.ts';
import type { Gateway } from './gateway.ts';

/** How many schedules are listed. */
export const SCHEDULES_MAX = 500;
/** Reads in one transaction; etcd's limit is 128. */
const READS_PER_TXN = 100;
const ATTEMPTS_MAX = 10;

export interface ScheduleRow extends ScheduleStatus {
  /** The newest report. */
  readonly last: TickReport | undefined;
}

export interface ScheduleList {
  readonly rows: readonly ScheduleRow[];
  readonly hasMore: boolean;
  /** The holders of the processes that have schedules and are alive. */
  readonly processes: readonly string[];
}

export async function readSchedules(
  gateway: Gateway,
  namespace: string,
  signal: AbortSignal,
): Promise<ScheduleList> {
  const range = { ...prefixRange(schedulesPrefix(namespace)), limit: SCHEDULES_MAX };
  const { kvs, more } = await gateway.call(KVService.Range, rangeToWire(range), signal);
  const schedules = parseSchedules(kvs, namespace);
  const names = schedules.map(({ name }) => name);
  const reports = await readLastReports(gateway, { namespace, names, signal });
  return {
    rows: schedules.map((schedule, i) => ({
      ...statusOf(schedule, Date.now()),
      last: reports[i],
    })),
    hasMore: more,
    processes: await readProcesses(gateway, namespace, signal),
  };
}

async function readLastReports(
  gateway: Gateway,
  about: {
    readonly namespace: string;
    readonly names: readonly string[];
    readonly signal: AbortSignal;
  },
): Promise<(TickReport | undefined)[]> {
  const { namespace, names, signal } = about;
  const found: (TickReport | undefined)[] = [];
  for (let at = 0; at < names.length; at += READS_PER_TXN) {
    const success = names
      .slice(at, at + READS_PER_TXN)
      .map((name) => ({ requestRange: newestReports(namespace, name, 1) }));
    const { responses } = await gateway.call(KVService.Txn, { success }, signal);
    for (const { responseRange } of responses) found.push(parseReports(responseRange?.kvs)[0]);
  }
  return found;
}

async function readProcesses(
  gateway: Gateway,
  namespace: string,
  signal: AbortSignal,
): Promise<string[]> {
  const range = prefixRange(reservedKey(namespace, 'group', SCHEDULERS, ''));
  const { kvs } = await gateway.call(KVService.Range, rangeToWire(range), signal);
  const members = kvs.map(({ value }) => parseRecord(value)).filter((one) => !one?.leaving);
  return members.map((member) => String(member?.holder ?? '?'));
}

/** What became of the last ticks, the newest first. */
export async function readHistory(
  gateway: Gateway,
  about: { readonly namespace: string; readonly name: string; readonly limit: number },
  signal: AbortSignal,
): Promise<TickReport[]> {
  const { namespace, name, limit } = about;
  const request = newestReports(namespace, name, limit);
  return parseReports((await gateway.call(KVService.Range, request, signal)).kvs);
}

function newestReports(
  namespace: string,
  name: string,
  limit: number,
): ReturnType<typeof rangeToWire> {
  const newest = { sortTarget: 'key', sortOrder: 'descend', limit } as const;
  return rangeToWire({ ...reportsRange(namespace, name), ...newest });
}

/** Any client with write permission may have written these keys, so their content is not trusted. */
function parseReports(kvs: readonly Pick<KeyValue, 'value'>[] = []): TickReport[] {
  return kvs.flatMap(({ value }) => {
    const report = parseRecord(value) as TickReport | undefined;
    return Number.isFinite(report?.atMs) && typeof report?.state === 'string' ? report : [];
  });
}

/** Whether the user may change a schedule. Sends a write that the server authorizes, and whose comparison is never true. */
export async function mayChange(
  gateway: Gateway,
  namespace: string,
  name: string,
): Promise<boolean> {
  const key = stateKey(namespace, name);
  const never = { key, target: 'version', result: '<', value: 0 } as const;
  const put = { type: 'put', key, value: utf8('') } as const;
  try {
    await gateway.call(KVService.Txn, txnToWire({ compare: [never], success: [put] }));
    return true;
  } catch (error) {
    if (HoldfastError.is(error, 'permission-denied')) return false;
    throw error;
  }
}

/** Replaces the state of a schedule. `change` runs again if a process has changed the state meanwhile. */
export async function changeSchedule(
  gateway: Gateway,
  about: { readonly namespace: string; readonly name: string },
  change: (state: ScheduleState) => ScheduleState | Promise<ScheduleState>,
): Promise<void> {
  const key = stateKey(about.namespace, about.name);
  for (let attempt = 0; attempt < ATTEMPTS_MAX; attempt++) {
    const [kv] = (await gateway.call(KVService.Range, { key })).kvs;
    if (!kv) throw new HoldfastError('invalid-argument', `there is no schedule "${about.name}"`);
    const present = parseState(kv);
    const state = { ...(await change(present)), version: present.version + 1 };
    const same = { key, target: 'mod', result: '=', value: kv.modRevision } as const;
    const put = { type: 'put', key, value: utf8(JSON.stringify(state)) } as const;
    const request = txnToWire({ compare: [same], success: [put] });
    if ((await gateway.call(KVService.Txn, request)).succeeded) return;
  }
  throw new HoldfastError('conflict', 'other processes changed the schedule at the same time');
}

/** Adds the ticks of a period that never started. Resolves with their number. */
export async function backfillSchedule(
  gateway: Gateway,
  about: { readonly namespace: string; readonly name: string },
  period: Period,
): Promise<number> {
  let count = 0;
  const range = rangeToWire(reportsOfPeriod(about.namespace, about.name, period));
  await changeSchedule(gateway, about, async (present) => {
    const reports = parseReports((await gateway.call(KVService.Range, range)).kvs);
    const { state, added } = backfill(present, period, { nowMs: Date.now(), reports });
    count = added.length;
    return state;
  });
  return count;
}
