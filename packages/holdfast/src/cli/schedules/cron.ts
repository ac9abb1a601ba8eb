/** `holdfast cron`: runs commands on schedules, lists all schedules, and controls those in a database. */
import { invalidArgument } from '../../model/errors.ts';
import { describeLastRun, type LockSchedule } from '../../operator/lock-schedules.ts';
import type { RunRow, ScheduleRow } from '../../operator/schedule-rows.ts';
import {
  findSchedule,
  listSchedules,
  removeLockSchedule,
  type ScheduleControl,
} from '../../operator/schedules.ts';
import { EXIT } from '../exit-codes.ts';
import { formatBulkOutcome, INCLUDE_ORDERED_OPTION, warnIfIncluded } from '../jobs/out-of-order.ts';
import { formatCommand, indent } from '../jobs/print.ts';
import { addStoreOptions, type CommandStores, LIMITS, withStores } from '../jobs/stores.ts';
import { table } from '../locks/list-locks.ts';
import { oneOf, wholeNumber } from '../options.ts';
import { type Lines, printResult } from '../output.ts';
import { cronCommand, runSchedules } from './run-schedules.ts';

export const command = cronCommand
  .description(`Run commands on a cron schedule, once across all machines

  holdfast cron '0 3 * * *' -- ./job.sh
  holdfast cron --file schedules.json
  holdfast cron ls   # show each schedule's next run and last result
  holdfast cron rm billing

The scheduler keeps running until you stop it. If you start it on several machines with the same arguments and lock backend,
only one of them starts each run.

Times are in UTC by default. With --file, each schedule can also set timeZone, timeout, and atMostOnce:

  {"billing": {"cron": "0 2 1 * *", "timeZone": "Europe/Berlin", "command": ["./bill.sh"]}}

Database schedules, which you define in code with holdfast.schedule, also have a history and manual controls:

  holdfast cron history billing
  holdfast cron run billing --extra   # start a new run now, if the last one has finished
  holdfast cron pause billing
  holdfast cron resume billing`)
  .handle(runSchedules);

addStoreOptions(
  command.verb('ls', 'List the schedules in the lock backend and the database'),
).handle((values) =>
  withStores(values, async (stores) => {
    const list = await listSchedules(stores);
    const { schedules, lockSchedules, gaps } = list;
    const read = stores.describe();
    if (!read) throw stores.explainAbsence();
    const rows = [...lockSchedules.map(formatLockSchedule), ...schedules.map(formatSchedule)];
    const lines =
      rows.length > 0
        ? table(rows)
        : ['No schedules in this namespace. To check another one, pass --namespace.'];
    printResult(values.json, [...lines, '', ...gaps, read], list);
    return gaps.length > 0 ? EXIT.unavailable : 0;
  }),
);

verb('history', "Show a database schedule's recent runs and the status of the jobs they enqueued")
  .option('--limit <n>', 'Maximum number of runs to show', wholeNumber(1), 20)
  .handle(
    printing(async (schedule, { name, limit }, stores) => {
      const runs = await schedule.history(limit);
      const rows = runs.length > 0 ? table(runs.map(formatRun)) : ['No runs yet.'];
      return {
        text: [...rows, ...explainItems(name, runs, stores), '', stores.describe()!],
        json: runs,
      };
    }),
  );

verb('run', "Finish a database schedule's last run and retry that run's failed jobs")
  .option(
    '--extra',
    'Start a new run, which repeats the whole task (ignored if the last run is unfinished)',
  )
  .option(...INCLUDE_ORDERED_OPTION)
  .handle(
    printing(async (schedule, { name, extra, includeOrdered }, stores) => {
      warnIfIncluded(includeOrdered);
      const outcome = await schedule.run({ extra, includeOrdered });
      const parent = { name, id: outcome.id };
      return { text: formatBulkOutcome(outcome, { parent }, stores), json: outcome };
    }),
  );

verb('pause', 'Pause a database schedule, skipping its runs until you resume it').handle(
  printing(async (schedule, { name }) => {
    await schedule.change('pause');
    return {
      text: `Paused ${name}. Jobs that it already enqueued will still run.`,
      json: { name, paused: true },
    };
  }),
);

verb('resume', 'Resume a paused database schedule').handle(
  printing(async (schedule, { name }) => {
    await schedule.change('resume');
    return { text: `Resumed ${name}.`, json: { name, paused: false } };
  }),
);

verb('rm', 'Remove a schedule that no program defines anymore')
  .option(
    '--store <store>',
    'Remove it from the "backend" or the "database", if both have a schedule with this name',
    oneOf(['backend', 'database']),
  )
  .handle((values) =>
    withStores(values, async (stores) => {
      const { name, json, store = await findStore(stores, name) } = values;
      if (store === 'database') await (await findSchedule(stores, name)).change('remove');
      else await removeLockSchedule(stores, name);
      const text = `Removed ${name}. Any program that still defines this schedule will recreate it.`;
      printResult(json, text, { name, removed: true });
      return 0;
    }),
  );

async function findStore(stores: CommandStores, name: string): Promise<'backend' | 'database'> {
  const inDatabase = await (await stores.findDatabase())?.schedules.list(LIMITS);
  if (!inDatabase?.some((one) => one.name === name)) return 'backend';
  const { lockSchedules } = await listSchedules(stores);
  if (!lockSchedules.some((one) => one.name === name)) return 'database';
  throw invalidArgument(
    `The backend and the database both have a schedule named "${name}". Choose one with \`store\`.`,
  );
}

function verb(name: string, about: string) {
  return addStoreOptions(command.verb(name, about).argument('<name>'));
}

interface Result {
  readonly text: Lines;
  readonly json: unknown;
}

function printing<V extends ReturnType<typeof verb>['values']>(
  action: (schedule: ScheduleControl, values: V, stores: CommandStores) => Promise<Result>,
): (values: V) => Promise<number> {
  return (values) =>
    withStores(values, async (stores) => {
      if (!stores.backendUrl && !stores.databaseUrl) throw stores.explainAbsence();
      const { text, json } = await action(await findSchedule(stores, values.name), values, stores);
      printResult(values.json, text, json);
      return 0;
    });
}

/** Suggests commands for the most recent run that has failed or in-doubt jobs. */
function explainItems(name: string, runs: readonly RunRow[], stores: CommandStores): string[] {
  const run = runs.find(({ items }) => items.failed || items['in-doubt']);
  if (!run) return [];
  const flags = ['--run', `${name}/${run.id}`];
  const commands = [
    formatCommand(stores, 'jobs', { flags }),
    formatCommand(stores, 'jobs retry --failed', { flags }),
  ];
  return ['', "To list the run's jobs and retry the failed ones:", ...indent(commands)];
}

function formatLockSchedule(schedule: LockSchedule): string[] {
  return [...formatTiming(schedule), 'backend', describeLastRun(schedule)];
}

function formatSchedule(schedule: ScheduleRow): string[] {
  return [...formatTiming(schedule), 'database', schedule.latest && `latest: ${schedule.latest}`];
}

function formatTiming({
  name,
  state,
  nextMs,
  cron,
  timeZone,
}: LockSchedule | ScheduleRow): string[] {
  const next = nextMs === undefined ? 'never' : new Date(nextMs).toISOString();
  return [name, state, next, `${cron} (${timeZone})`];
}

function formatRun({ id, state, tookMs, holder = '', notes }: RunRow): string[] {
  return [id, state, tookMs === undefined ? '' : `${tookMs} ms`, String(holder), notes];
}
