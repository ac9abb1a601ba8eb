/** `holdfast cron`: runs commands on schedules, and shows and controls the schedules of running programs. */
import { parseArgs } from 'node:util';
import type { Client } from '../../client.ts';
import { type HoldfastError, invalidArgument } from '../../model/errors.ts';
import { describeAttempts, type ScheduleStatus } from '../../schedule/records.ts';
import type { TickReport } from '../../schedule/state.ts';
import { openToRead, URL_OPTION, URL_USAGE } from '../client-options.ts';
import { type Command, wholeNumber } from '../command.ts';
import { EXIT } from '../exit-codes.ts';
import { table } from '../locks/list-locks.ts';
import { runSchedules } from './run-schedules.ts';

const OPTIONS = {
  ...URL_OPTION,
  namespace: { type: 'string' },
  limit: { type: 'string', default: '20' },
  json: { type: 'boolean' },
} as const;

/** Each returns what to print, and the same for `--json`. */
type Action = (
  hf: Client,
  name: string,
  about: { readonly limit: number; readonly dates: readonly string[] },
) => Promise<{ readonly text: string; readonly json: unknown }>;

const ACTIONS: Readonly<Record<string, Action>> = {
  async ls({ schedules }) {
    const [list, processes] = await Promise.all([schedules.list(), schedules.processes()]);
    const holders = processes.map(({ holder = '?' }) => holder);
    const alive = `processes with schedules: ${holders.join(', ') || 'none in this namespace (--namespace)'}`;
    const text = list.length > 0 ? `${table(list.map(scheduleRow))}\n\n${alive}` : alive;
    return { text, json: { schedules: list, processes: holders } };
  },
  async history({ schedules }, name, { limit }) {
    const reports = await schedules.history(name, { limit });
    return { text: table(reports.map(reportRow)), json: reports };
  },
  async run({ schedules }, name) {
    process.once('SIGINT', () => {
      console.error(`holdfast: the tick of ${name} still runs, or waits; see holdfast cron ls`);
      process.kill(process.pid, 'SIGINT');
    });
    const report = await schedules.run(name);
    return { text: table([reportRow(report)]), json: report };
  },
  async backfill({ schedules }, name, { dates: [from = '', until = ''] }) {
    const added = await schedules.backfill(name, parseDate(from), endOfDate(until));
    const lines = added.map((at) => `${name}/${at.toISOString()} is due`);
    return { text: lines.join('\n') || 'no tick of this period is left to run', json: added };
  },
  async pause({ schedules }, name) {
    await schedules.pause(name);
    return { text: `${name} is paused`, json: { name, paused: true } };
  },
  async resume({ schedules }, name) {
    await schedules.resume(name);
    return { text: `${name} goes on`, json: { name, paused: false } };
  },
  async rm({ schedules }, name) {
    await schedules.remove(name);
    const text = `${name} is removed; a program that still has it makes it again within a minute`;
    return { text, json: { name, removed: true } };
  },
};

export const command: Command = {
  about: 'run commands on schedules, once for all machines; show, run and pause schedules',
  usage: `holdfast cron: run commands on schedules, and control the schedules of programs

  holdfast cron '0 3 * * *' -- ./job.sh        until it is stopped; of all processes with this line and URL, one runs each tick
  holdfast cron --file schedules.json

  holdfast cron ls                 all schedules, and the processes that run them
  holdfast cron history billing    what became of the last ticks
  holdfast cron run billing        run it now, once, and wait for its end; Ctrl-C ends only the wait
  holdfast cron backfill billing 2027-01-01 2027-01-31T12:00Z
                                   run the ticks of this time that were skipped, or had no schedule yet; days are in UTC
  holdfast cron pause billing      skip its ticks until \`resume\`
  holdfast cron resume billing
  holdfast cron rm billing         remove a schedule that no program has any more

For commands:
  --name TEXT            the name of the schedule (the time zone, the expression and the command)
  --time-zone ZONE       such as Europe/Berlin (UTC)
  --missed RULE          if no machine could run ticks: skip, once or all (once)
  --overlap RULE         if the previous tick still runs: skip, one-more, cancel or allow (skip)
  --retries N            after an exit code other than 0 (0)
  --time-limit DURATION  then the command is ended
  --metrics HOST:PORT    serve /metrics with the state and the results of the schedules
  --ttl DURATION         how long a tick waits for another machine if this one fails (30s)

  --namespace TEXT  the namespace of the programs (none)
  --limit N         how many ticks \`history\` shows (20)
  --json            for programs
${URL_USAGE}`,
  async run(args) {
    const at = args.indexOf('--');
    if (at >= 0) return await runSchedules(args.slice(0, at), args.slice(at + 1));
    if (args.some((one) => /^--file(=|$)/.test(one))) return await runSchedules(args, []);
    const { values, positionals } = parseArgs({
      args: [...args],
      options: OPTIONS,
      allowPositionals: true,
    });
    const [verb = '', name = '', ...dates] = positionals;
    const action = Object.hasOwn(ACTIONS, verb) ? ACTIONS[verb] : undefined;
    const countOfDates = verb === 'backfill' ? 2 : 0;
    if (!action || (verb === 'ls') !== (name === '') || dates.length !== countOfDates) {
      const verbs = 'ls, or history, run, pause, resume or rm with the name of a schedule';
      throw usageError(
        `expected an expression and "--" with a command, ${verbs}, or backfill with the name and two dates`,
      );
    }
    const limit = wholeNumber('--limit', values.limit, 1);
    await using hf = await openToRead(values, { namespace: values.namespace });
    const { text, json } = await action(hf, name, { limit, dates });
    if (values.json) console.log(JSON.stringify(json));
    else if (text) console.log(text);
    else
      console.error(
        `holdfast: "${name}" has no ticks that have ended, or is no schedule: see holdfast cron ls`,
      );
    return text ? 0 : EXIT.free;
  },
};

function usageError(message: string): HoldfastError {
  return invalidArgument(`${message}: see holdfast cron --help`);
}

/** Without `Z` or an offset, the result would depend on the zone of the machine. A day begins in UTC. */
function parseDate(text: string): Date {
  const date = new Date(text);
  const isClear = /^\d{4}-\d\d-\d\d(T.*(Z|[+-]\d\d:\d\d))?$/.test(text);
  // `Date` takes 31 February for a day in March.
  const day = text.slice(0, 10);
  if (isClear && date.toJSON() && new Date(day).toJSON().startsWith(day)) return date;
  throw usageError(`expected a date such as 2027-01-31 or 2027-01-31T12:00Z, not ${text}`);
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
