/** `holdfast cron`: runs commands on schedules, and shows and controls the schedules of running programs. */
import type { Client } from '../../client/client.ts';
import { describeAttempts, type ScheduleStatus } from '../../client/schedule/records.ts';
import type { TickReport } from '../../client/schedule/state.ts';
import { invalidArgument } from '../../model/errors.ts';
import { openToRead } from '../client-options.ts';
import { EXIT } from '../exit-codes.ts';
import { table } from '../locks/list-locks.ts';
import { JSON_OPTION, URL_OPTION, wholeNumber } from '../options.ts';
import { type Lines, print, printMessage } from '../output.ts';
import { cronCommand, NAMESPACE_OPTION, runSchedules } from './run-schedules.ts';

export const command = cronCommand
  .description(`run commands on schedules, once for all machines; show, run and pause schedules

  holdfast cron '0 3 * * *' -- ./job.sh        until it is stopped; of all processes with this line and URL, one runs each tick
  holdfast cron --file schedules.json

  holdfast cron ls
  holdfast cron history billing
  holdfast cron run billing
  holdfast cron backfill billing 2027-01-01 2027-01-31T12:00Z
  holdfast cron pause billing
  holdfast cron resume billing
  holdfast cron rm billing`)
  .handle(runSchedules);

verb('ls', 'list all schedules, and the processes that run them').handle(
  printing(async (schedules) => {
    const [list, processes] = await Promise.all([schedules.list(), schedules.processes()]);
    const holders = processes.map(({ holder = '?' }) => holder);
    const alive = `processes with schedules: ${holders.join(', ') || 'none in this namespace (--namespace)'}`;
    const text = list.length > 0 ? [...table(list.map(scheduleRow)), '', alive] : alive;
    return { text, json: { schedules: list, processes: holders } };
  }),
);

verb('history', 'show what became of the last ticks')
  .argument('<name>')
  .option('--limit <n>', 'how many ticks', wholeNumber(1), 20)
  .handle(
    printing(async (schedules, { name, limit }) => {
      const reports = await schedules.history(name, { limit });
      return { text: table(reports.map(reportRow)), json: reports };
    }),
  );

verb('run', 'run a schedule now, once, and wait for its end; Ctrl-C ends only the wait')
  .argument('<name>')
  .handle(
    printing(async (schedules, { name }) => {
      process.once('SIGINT', () => {
        printMessage(`holdfast: the tick of ${name} still runs, or waits; see holdfast cron ls`);
        process.kill(process.pid, 'SIGINT');
      });
      const report = await schedules.run(name);
      return { text: table([reportRow(report)]), json: report };
    }),
  );

verb(
  'backfill',
  'run the ticks of a period that were skipped, or had no schedule yet; days are in UTC',
)
  .argument('<name>')
  .argument('<from>')
  .argument('<until>')
  .handle(
    printing(async (schedules, { name, from, until }) => {
      const added = await schedules.backfill(name, parseDate(from), endOfDate(until));
      const lines = added.map((at) => `${name}/${at.toISOString()} is due`);
      return {
        text: lines.length > 0 ? lines : 'no tick of this period is left to run',
        json: added,
      };
    }),
  );

verb('pause', 'skip the ticks of a schedule')
  .argument('<name>')
  .handle(
    printing(async (schedules, { name }) => {
      await schedules.pause(name);
      return { text: `${name} is paused`, json: { name, paused: true } };
    }),
  );

verb('resume', 'end the pause of a schedule')
  .argument('<name>')
  .handle(
    printing(async (schedules, { name }) => {
      await schedules.resume(name);
      return { text: `${name} goes on`, json: { name, paused: false } };
    }),
  );

verb('rm', 'remove a schedule that no program has any more')
  .argument('<name>')
  .handle(
    printing(async (schedules, { name }) => {
      await schedules.remove(name);
      const text = `${name} is removed; a program that still has it makes it again within a minute`;
      return { text, json: { name, removed: true } };
    }),
  );

function verb(name: string, about: string) {
  return command
    .verb(name, about)
    .option(...NAMESPACE_OPTION)
    .option(...JSON_OPTION)
    .option(...URL_OPTION);
}

/** The action returns what to print, and the same for `--json`. */
function printing<V extends ReturnType<typeof verb>['values'] & { name?: string }>(
  action: (schedules: Client['schedules'], values: V) => Promise<{ text: Lines; json: unknown }>,
): (values: V) => Promise<number> {
  return async (values) => {
    await using hf = await openToRead(values, { namespace: values.namespace });
    const { text, json } = await action(hf.schedules, values);
    const nothing = `"${values.name}" has no ticks that have ended, or is no schedule`;
    if (values.json) print(JSON.stringify(json));
    else if (text.length > 0) print(text);
    else printMessage(`holdfast: ${nothing}: see holdfast cron ls`);
    return text.length > 0 ? 0 : EXIT.free;
  };
}

/** Without `Z` or an offset, the result would depend on the zone of the machine. A day begins in UTC. */
function parseDate(text: string): Date {
  const date = new Date(text);
  const isClear = /^\d{4}-\d\d-\d\d(T.*(Z|[+-]\d\d:\d\d))?$/.test(text);
  // `Date` takes 31 February for a day in March.
  const day = text.slice(0, 10);
  if (isClear && date.toJSON() && new Date(day).toJSON().startsWith(day)) return date;
  throw invalidArgument(`expected a date such as 2027-01-31 or 2027-01-31T12:00Z, not ${text}`);
}

/** A date without a time includes its whole day. */
function endOfDate(text: string): Date {
  const date = parseDate(text);
  return text.includes('T') ? date : new Date(date.setUTCHours(23, 59, 59, 999));
}

function scheduleRow({ name, cron, timeZone, next, state, open }: ScheduleStatus): string[] {
  const waiting = open.length - (state === 'running' ? 1 : 0);
  return [
    name,
    waiting > 0 ? `${state}, ${open.length} open` : state,
    next ? next.toISOString() : 'never',
    `${cron} (${timeZone})`,
  ];
}

function reportRow(report: TickReport): string[] {
  const { atMs, untilMs, state, startedMs, endedMs, by = '' } = report;
  const period = untilMs === undefined ? '' : ` to ${new Date(untilMs).toISOString()}`;
  const duration =
    startedMs === undefined || endedMs === undefined ? '' : `${endedMs - startedMs} ms`;
  return [new Date(atMs).toISOString() + period, state, duration, by, describeAttempts(report)];
}
