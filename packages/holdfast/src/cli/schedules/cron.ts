/** `holdfast cron`: runs commands on schedules, and shows and controls the schedules in an engine and in a database. */
import type { Client } from '../../client/client.ts';
import {
  fromEngineTick,
  SCHEDULE_STORES,
  type ScheduleRow,
  type TickRow,
} from '../../operator/schedule-rows.ts';
import { findSchedule, listSchedules, type ScheduleControl } from '../../operator/schedules.ts';
import { EXIT } from '../exit-codes.ts';
import { table } from '../locks/list-locks.ts';
import { oneOf, wholeNumber } from '../options.ts';
import { type Lines, printMessage, printResult } from '../output.ts';
import { formatCommand, indent } from '../work/print.ts';
import { addStoreOptions, type CommandStores, withStores } from '../work/stores.ts';
import { cronCommand, runSchedules } from './run-schedules.ts';

export const command = cronCommand
  .description(`run commands on schedules, once for all machines

  holdfast cron '0 3 * * *' -- ./job.sh        until it is stopped; of all processes with this line and URL, one runs each tick
  holdfast cron --file schedules.json

  holdfast cron ls
  holdfast cron history billing
  holdfast cron run billing --extra            without --extra, it only resumes the last tick
  holdfast cron pause billing
  holdfast cron resume billing
  holdfast cron rm billing

Times are in UTC. In the file, a schedule can have the options of hf.schedule, such as timeZone, retries and timeLimit:

  {"billing": {"cron": "0 2 1 * *", "timeZone": "Europe/Berlin", "command": ["./bill.sh"]}}`)
  .handle(runSchedules);

addStoreOptions(command.verb('ls', 'list the schedules in the engine and in the database')).handle(
  (values) =>
    withStores(values, async (stores) => {
      const list = await listSchedules(stores);
      const { schedules, processes, gaps } = list;
      const read = stores.describe();
      if (!read) throw stores.explainAbsence();
      const rows =
        schedules.length > 0
          ? table(schedules.map(formatSchedule))
          : ['no schedules in this namespace (--namespace)'];
      const alive = schedules.some(({ store }) => store === 'engine')
        ? [`processes with schedules in the engine: ${processes.join(', ') || 'none'}`]
        : [];
      printResult(values.json, [...rows, '', ...alive, ...gaps, read], list);
      return gaps.length > 0 ? EXIT.unavailable : 0;
    }),
);

verb('history', 'show what became of the last ticks, and of the jobs that they have started')
  .option('--limit <n>', 'how many ticks', wholeNumber(1), 20)
  .handle(
    printing(async (schedule, { name, limit }, stores) => {
      const ticks = await schedule.history(limit);
      const rows = ticks.length > 0 ? table(ticks.map(formatTick)) : ['no tick was due yet'];
      return {
        text: [...rows, ...explainItems(name, ticks, stores), '', stores.describe()!],
        json: ticks,
      };
    }),
  );

verb(
  'run',
  `resume the last tick, and retry its failed items

A schedule in an engine has only extra ticks. There the command waits for the end of the tick; Ctrl-C ends only the wait.`,
)
  .option('--extra', 'confirm an extra tick, which does the work one more time')
  .handle(
    printing(async (schedule, { name, extra = false }) => {
      if (schedule.hf && extra) return await runAndWait(schedule.hf, name);
      const outcome = await schedule.run(extra);
      return { text: outcome.text, json: outcome };
    }),
  );

verb('pause', 'skip the ticks of a schedule').handle(
  printing(async (schedule, { name }) => {
    await schedule.change('pause');
    const note = schedule.hf ? '' : '; the jobs that its ticks have started go on';
    return { text: `${name} is paused${note}`, json: { name, paused: true } };
  }),
);

verb('resume', 'end the pause of a schedule').handle(
  printing(async (schedule, { name }) => {
    await schedule.change('resume');
    return { text: `${name} goes on`, json: { name, paused: false } };
  }),
);

verb('rm', 'remove a schedule that no program has any more, with its ticks').handle(
  printing(async (schedule, { name }) => {
    await schedule.change('remove');
    return {
      text: `${name} is removed; a program that still has it makes it again`,
      json: { name, removed: true },
    };
  }),
);

function verb(name: string, about: string) {
  return addStoreOptions(command.verb(name, about).argument('<name>')).option(
    '--store <store>',
    'engine or database, if both have this schedule',
    oneOf(SCHEDULE_STORES),
  );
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
      if (!stores.engineUrl && !stores.databaseUrl) throw stores.explainAbsence();
      const { text, json } = await action(
        await findSchedule(stores, values.name, values.store),
        values,
        stores,
      );
      printResult(values.json, text, json);
      return 0;
    });
}

async function runAndWait(hf: Client, name: string): Promise<Result> {
  process.once('SIGINT', () => {
    printMessage(`holdfast: the tick of ${name} still runs, or waits; see holdfast cron ls`);
    process.kill(process.pid, 'SIGINT');
  });
  const report = await hf.schedules.run(name);
  return { text: table([formatTick(fromEngineTick(report))]), json: report };
}

/** The commands for the newest tick that has failed items. */
function explainItems(name: string, ticks: readonly TickRow[], stores: CommandStores): string[] {
  const tick = ticks.find(({ items }) => items?.failed || items?.parked);
  if (!tick) return [];
  const flags = ['--tick', `${name}/${tick.id}`];
  const commands = [
    formatCommand(stores, 'jobs', { flags }),
    formatCommand(stores, 'jobs retry --failed', { flags }),
  ];
  return ['', 'to list the items, and to retry the failed ones:', ...indent(commands)];
}

function formatSchedule({
  name,
  state,
  nextMs,
  cron,
  timeZone,
  store,
  latest,
}: ScheduleRow): string[] {
  const next = nextMs === undefined ? 'never' : new Date(nextMs).toISOString();
  return [name, state, next, `${cron} (${timeZone})`, store, latest && `latest: ${latest}`];
}

function formatTick({ id, state, tookMs, holder = '', notes }: TickRow): string[] {
  return [id, state, tookMs === undefined ? '' : `${tookMs} ms`, String(holder), notes];
}
