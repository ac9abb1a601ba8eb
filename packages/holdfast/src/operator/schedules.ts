/** Lists and controls the schedules of both stores, for the console and the command. */
import { isFlatObject } from '../base/text.ts';
import type { Client } from '../client/client.ts';
import { withLimits } from '../client/limits.ts';
import {
  parseSchedules,
  parseState,
  schedulesPrefix,
  stateKey,
} from '../client/schedule/records.ts';
import { addTick } from '../client/schedule/store.ts';
import { errorMessage, HoldfastError, invalidArgument } from '../model/errors.ts';
import type { DatabaseWaitOptions, JobOperations } from '../model/work.ts';
import type { Outcome } from './repairs.ts';
import {
  fromDatabaseSchedule,
  fromDatabaseTick,
  fromEngineSchedule,
  fromEngineTick,
  SCHEDULE_STORES,
  type ScheduleRow,
  type ScheduleStore,
  type TickRow,
} from './schedule-rows.ts';
import { readWithin, type Stores } from './stores.ts';

const WAIT_MS = 10_000;
const LIMITS = { wait: WAIT_MS };
const RECORDS_MAX = 5_000;

export interface ScheduleList {
  readonly schedules: readonly ScheduleRow[];
  /** The live processes that have schedules in the engine. */
  readonly processes: readonly string[];
  /** What could not be read. */
  readonly gaps: readonly string[];
}

export interface ScheduleControl {
  /** The client, if the schedule is in the engine. */
  readonly hf?: Client;
  /** The newest ticks first. */
  history(limit: number): Promise<TickRow[]>;
  /** Makes a tick due. Errors: `conflict` if that would be an extra tick, and `extra` does not confirm it. */
  run(extra: boolean): Promise<Outcome & { readonly id: string; readonly isExtra: boolean }>;
  change(action: 'pause' | 'resume' | 'remove'): Promise<void>;
}

/** A store that cannot be read leaves a gap, unless there is nothing else to show. */
export async function listSchedules(stores: Stores): Promise<ScheduleList> {
  const { found, failures } = await askStores(stores, {
    engine: listInEngine,
    async database({ schedules }, limits) {
      return {
        schedules: (await schedules.list(limits)).map(fromDatabaseSchedule),
        processes: [],
        gaps: [],
      };
    },
  });
  return {
    schedules: found.flatMap(({ schedules }) => schedules),
    processes: found.flatMap(({ processes }) => processes),
    gaps: [...found.flatMap(({ gaps }) => gaps), ...failures],
  };
}

/** `store` is needed only if both stores have the name. Errors: `not-found`, `invalid-argument`. */
export async function findSchedule(
  stores: Stores,
  name: string,
  store: string | undefined,
): Promise<ScheduleControl> {
  const { found } = await askStores(stores, {
    only: store,
    engine: (hf, limits) => findInEngine(hf, name, limits),
    database: (database, limits) => findInDatabase(database, name, limits),
  });
  if (found.length > 1)
    throw invalidArgument(
      `the engine and the database both have a schedule "${name}": choose one with \`store\``,
    );
  if (found[0]) return found[0];
  throw new HoldfastError(
    'not-found',
    `there is no schedule "${name}" in this namespace: name that of its program with \`namespace\``,
  );
}

interface Questions<T> {
  readonly only?: string | undefined;
  engine(hf: Client, limits: DatabaseWaitOptions): Promise<T | undefined>;
  database(database: JobOperations, limits: DatabaseWaitOptions): Promise<T | undefined>;
}

/** An outage of one store must not keep a person from pausing a schedule in the other. */
async function askStores<T>(
  stores: Stores,
  questions: Questions<T>,
): Promise<{ found: T[]; failures: string[] }> {
  const ask = (store: ScheduleStore) =>
    readWithin(stores, WAIT_MS, (limits) =>
      store === 'engine'
        ? stores.findClient().then((hf) => hf && questions.engine(hf, limits))
        : stores
            .findDatabase()
            .then((database) => database && questions.database(database, limits)),
    );
  const asked = SCHEDULE_STORES.filter((store) => store === (questions.only ?? store));
  const results = await Promise.allSettled(asked.map(ask));
  const found = results.flatMap((one) =>
    one.status === 'fulfilled' && one.value ? [one.value] : [],
  );
  const failures = results.flatMap((one, at) => {
    if (one.status === 'fulfilled') return [];
    if (found.length === 0) throw one.reason;
    return `the ${asked[at]} cannot be read: ${errorMessage(one.reason)}`;
  });
  return { found, failures };
}

function listInEngine(
  { context, schedules }: Client,
  limits: DatabaseWaitOptions,
): Promise<ScheduleList> {
  const { namespace, reader, clock } = context;
  return withLimits(context, limits, async (signal) => {
    const { items, hasMore } = await reader.records(
      { prefix: schedulesPrefix(namespace), limit: RECORDS_MAX },
      signal,
    );
    const rows = parseSchedules(items, namespace).map((one) =>
      fromEngineSchedule(one, clock.wall()),
    );
    return {
      schedules: rows,
      processes: (await schedules.processes({ signal })).map(({ holder = '?' }) => holder),
      gaps: hasMore ? [`only the first ${rows.length} schedules of the engine were read`] : [],
    };
  });
}

async function findInEngine(
  hf: Client,
  name: string,
  limits: DatabaseWaitOptions,
): Promise<ScheduleControl | undefined> {
  const { context, schedules } = hf;
  const record = await withLimits(context, limits, (signal) =>
    context.reader.record(stateKey(context.namespace, name), signal),
  );
  if (!record) return undefined;
  return {
    hf,
    async history(limit) {
      // Any client of a server may have written the reports.
      const reports = (await schedules.history(name, { ...LIMITS, limit })).filter(
        (report) =>
          isFlatObject(report) && Number.isFinite(report.atMs) && typeof report.state === 'string',
      );
      const open = parseState(record).open.filter(
        ({ atMs }) => !reports.some((one) => one.atMs === atMs),
      );
      return [
        ...open.map(
          ({ atMs }): TickRow => ({ id: new Date(atMs).toJSON(), state: 'open', notes: '' }),
        ),
        ...reports.map(fromEngineTick),
      ];
    },
    async run(extra) {
      const text = `"${name}" is in the engine, where an open tick goes on by itself. An extra tick would do its work one more time: confirm that with \`extra\``;
      if (!extra) throw new HoldfastError('conflict', text);
      const { atMs } = await addTick(context, name, LIMITS);
      return describeRun({ id: new Date(atMs).toJSON(), isExtra: true });
    },
    change: (action) => schedules[action](name, LIMITS),
  };
}

async function findInDatabase(
  { schedules }: JobOperations,
  name: string,
  limits: DatabaseWaitOptions,
): Promise<ScheduleControl | undefined> {
  if (!(await schedules.list(limits)).some((one) => one.name === name)) return undefined;
  return {
    history: async (limit) =>
      (await schedules.history(name, { ...LIMITS, limit })).items.map(fromDatabaseTick),
    run: async (extra) => describeRun(await schedules.trigger(name, { ...LIMITS, extra })),
    change: (action) => schedules[action](name, LIMITS),
  };
}

function describeRun(tick: { readonly id: string; readonly isExtra: boolean }) {
  const text = tick.isExtra
    ? `The extra tick ${tick.id} is due now.`
    : `The tick ${tick.id} goes on, and its failed items are retried. No tick was added.`;
  return { ...tick, text };
}
