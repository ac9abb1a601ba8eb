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
import { formatCommand, indent } from '../jobs/print.ts';
import { addStoreOptions, type CommandStores, LIMITS, withStores } from '../jobs/stores.ts';
import { table } from '../locks/list-locks.ts';
import { oneOf, wholeNumber } from '../options.ts';
import { type Lines, printResult } from '../output.ts';
import { cronCommand, runSchedules } from './run-schedules.ts';

export const command = cronCommand
  .description(`run commands on schedules, once for all machines

  holdfast cron '0 3 * * *' -- ./job.sh        runs until you stop it; one of the processes with this line and URL starts each run
  holdfast cron --file schedules.json

  holdfast cron ls                             shows each schedule's next run and last result
  holdfast cron rm billing

Schedules in a database (holdfast.schedule) also have a history and controls:

  holdfast cron history billing
  holdfast cron run billing --extra            without --extra, it only resumes the last run
  holdfast cron pause billing
  holdfast cron resume billing

Times are in UTC. In the file, a schedule can have the options timeZone, timeout, and atMostOnce:

  {"billing": {"cron": "0 2 1 * *", "timeZone": "Europe/Berlin", "command": ["./bill.sh"]}}`)
  .handle(runSchedules);

addStoreOptions(command.verb('ls', 'list the schedules in the backend and in the database')).handle(
  (values) =>
    withStores(values, async (stores) => {
      const list = await listSchedules(stores);
      const { schedules, lockSchedules, gaps } = list;
      const read = stores.describe();
      if (!read) throw stores.explainAbsence();
      const rows = [...lockSchedules.map(formatLockSchedule), ...schedules.map(formatSchedule)];
      const lines =
        rows.length > 0 ? table(rows) : ['no schedules in this namespace (--namespace)'];
      printResult(values.json, [...lines, '', ...gaps, read], list);
      return gaps.length > 0 ? EXIT.unavailable : 0;
    }),
);

verb(
  'history',
  'show what became of the last runs of a database schedule, and of the jobs that they have started',
)
  .option('--limit <n>', 'how many runs', wholeNumber(1), 20)
  .handle(
    printing(async (schedule, { name, limit }, stores) => {
      const runs = await schedule.history(limit);
      const rows = runs.length > 0 ? table(runs.map(formatRun)) : ['no run was due yet'];
      return {
        text: [...rows, ...explainItems(name, runs, stores), '', stores.describe()!],
        json: runs,
      };
    }),
  );

verb('run', 'resume the last run of a database schedule, and retry its failed items')
  .option('--extra', 'confirm an extra run, which does the work one more time')
  .handle(
    printing(async (schedule, { extra = false }) => {
      const outcome = await schedule.run(extra);
      return { text: outcome.text, json: outcome };
    }),
  );

verb('pause', 'skip the runs of a database schedule').handle(
  printing(async (schedule, { name }) => {
    await schedule.change('pause');
    return {
      text: `${name} is paused; the jobs that its runs have started go on`,
      json: { name, paused: true },
    };
  }),
);

verb('resume', 'end the pause of a database schedule').handle(
  printing(async (schedule, { name }) => {
    await schedule.change('resume');
    return { text: `${name} goes on`, json: { name, paused: false } };
  }),
);

verb('rm', 'remove a schedule that no program defines anymore')
  .option(
    '--store <store>',
    'backend or database, if both have this schedule',
    oneOf(['backend', 'database']),
  )
  .handle((values) =>
    withStores(values, async (stores) => {
      const { name, json, store = await findStore(stores, name) } = values;
      if (store === 'database') await (await findSchedule(stores, name)).change('remove');
      else await removeLockSchedule(stores, name);
      const text = `${name} is removed; a program that still has it makes it again`;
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
    `the backend and the database both have a schedule "${name}": choose one with \`store\``,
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

/** The commands for the newest run that has failed items. */
function explainItems(name: string, runs: readonly RunRow[], stores: CommandStores): string[] {
  const run = runs.find(({ items }) => items.failed || items['in-doubt']);
  if (!run) return [];
  const flags = ['--run', `${name}/${run.id}`];
  const commands = [
    formatCommand(stores, 'jobs', { flags }),
    formatCommand(stores, 'jobs retry --failed', { flags }),
  ];
  return ['', 'to list the items, and to retry the failed ones:', ...indent(commands)];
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
