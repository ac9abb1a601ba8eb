/** Runs commands on cron schedules. If several machines run the same schedule, only one of them starts each run. */
import { readFileSync } from 'node:fs';
import { waitAtMost } from '../../base/clock.ts';
import { systemClock } from '../../base/node/system.ts';
import { firstRunAfter } from '../../client/schedule/expression.ts';
import { checkScheduleOptions, type ScheduleOptions } from '../../client/schedule/schedule.ts';
import type { ScheduledRun } from '../../client/schedule/scheduled-run.ts';
import { HoldfastError, invalidArgument } from '../../model/errors.ts';
import { listenAt } from '../address.ts';
import {
  exportUrlToChildren,
  openClient,
  TTL_OPTION,
  WAIT_FOREVER,
  warnIfLocal,
} from '../client-options.ts';
import { Command } from '../command.ts';
import { openMetrics } from '../metrics-server.ts';
import { NAMESPACE_OPTION, URL_OPTION } from '../options.ts';
import { printMessage } from '../output.ts';
import { runScheduledCommand } from '../run/scheduled-command.ts';
import { checkCommand } from '../run/start-problem.ts';
import { waitForStopSignal } from '../signals.ts';

/** `holdfast cron` without its subcommands. */
export const cronCommand = new Command('cron')
  .argument('[expression...]')
  .takesProgram('<expression> -- <command...>')
  .option('--file <file>', 'Read schedules from a JSON file instead of the command line')
  .option('--name <text>', 'Name of the schedule (default: the expression and the command)')
  .option('--metrics <host:port>', 'Serve schedule states and results at /metrics')
  .option(...TTL_OPTION)
  .option(...NAMESPACE_OPTION)
  .option(...URL_OPTION);

type Values = typeof cronCommand.values;

/**
 * How long a shutdown waits for runs in progress. Their commands are killed after 7 s, and the results must then be
 * recorded. Docker kills this process after 10 s.
 */
const STOP_WAIT_MS = 8_500;

/**
 * One entry in the schedule file: a cron expression, a command, and options for `locks.schedule`.
 */
interface Entry extends ScheduleOptions {
  readonly cron: string;
  readonly command: readonly string[];
}

/** Runs until SIGINT or SIGTERM. */
export async function runSchedules(values: Values): Promise<number> {
  const { file, namespace } = values;
  if (file !== undefined && values.name !== undefined) {
    const text = `--name can't be combined with --file, because schedule names come from ${file}.`;
    throw invalidArgument(text);
  }
  const entries = file === undefined ? entryOf(values) : readEntries(file, values);
  const nextMs = Math.min(
    ...Object.entries(entries).map(([name, entry]) => checkedNextRunMs(name, entry)),
  );
  const stopping = new AbortController();
  const ending = waitForStopSignal().then(() => stopping.abort());
  // Node.js undoes `nohup` at startup, so we ignore SIGHUP ourselves unless we're running in a
  // terminal.
  if (!process.stderr.isTTY) process.on('SIGHUP', () => {});
  const metrics = values.metrics === undefined ? undefined : await openMetrics();
  if (metrics) {
    const page = metrics.page.unref();
    printMessage(`holdfast: metrics on ${await listenAt(page, values.metrics, 'metrics')}`);
  }
  const observer = metrics?.hooks.observer;
  const backend = { signal: stopping.signal };
  const opening = openClient(values, { namespace, observer, backend, waitTimeout: WAIT_FOREVER });
  await using locks = await opening.catch((error) =>
    stopping.signal.aborted ? undefined : Promise.reject(error),
  );
  if (!locks) return 0;
  exportUrlToChildren(values);
  warnIfLocal(values);
  metrics?.addFindings(locks);
  const schedules = Object.entries(entries).map(([name, { cron, command, ...options }]) =>
    locks.schedule(name, cron, createCallback(command, stopping.signal), options),
  );
  const next = new Date(nextMs).toISOString();
  printMessage(
    `holdfast: ${schedules.length} scheduled, next run at ${next}. Use holdfast cron ls to check the status.`,
  );
  await ending;
  const stopped = Promise.all(schedules.map((schedule) => schedule.stop()));
  if (!(await waitAtMost(systemClock, STOP_WAIT_MS, stopped)))
    printMessage(
      `holdfast: Some runs weren't recorded within ${STOP_WAIT_MS} ms, so they may run again.`,
    );
  return 0;
}

/** If this process shuts down before the command has finished, the run is left to another process. */
function createCallback(command: readonly string[], stopping: AbortSignal) {
  return async (run: ScheduledRun) => {
    const unlink = run.grant.abortWith(stopping);
    try {
      await runScheduledCommand(run, command, process.argv[1]!);
    } catch (error) {
      if (stopping.aborted) await run.grant.release();
      throw error;
    } finally {
      unlink();
    }
  };
}

function entryOf(values: Values): Readonly<Record<string, Entry>> {
  const { program: command } = values;
  const [cron, ...more] = values.expression;
  if (!cron || more.length > 0 || command.length === 0) {
    const text = `Put the expression in quotes and the command after "--", as in holdfast cron '0 3 * * *' -- ./job.sh. For subcommands, see holdfast cron --help.`;
    throw invalidArgument(text);
  }
  // Strip trailing slashes, which aren't allowed in a schedule name.
  const defaultName = [cron, ...command].join(' ').replace(/\/+$/, '');
  return { [values.name ?? defaultName]: { cron, command } };
}

function readEntries(
  file: string,
  { expression, program }: Values,
): Readonly<Record<string, Entry>> {
  const fail = (why: string): never => {
    const example = '{"nightly": {"cron": "0 3 * * *", "command": ["./job.sh"]}}';
    throw invalidArgument(`${file}: ${why}. A valid file looks like this: ${example}`);
  };
  if (expression.length + program.length > 0)
    fail('With --file, expressions and commands belong in the file, not on the command line');
  let entries: Readonly<Record<string, Entry>>;
  try {
    entries = JSON.parse(readFileSync(file, 'utf8'));
  } catch (error) {
    return fail((error as Error).message);
  }
  const isObject = typeof entries === 'object' && entries !== null && !Array.isArray(entries);
  if (!isObject || Object.keys(entries).length === 0) {
    return fail('Expected a JSON object that maps names to schedules, with at least one entry');
  }
  for (const [name, entry] of Object.entries(entries)) {
    const { cron, command } = entry ?? {};
    const isCommand =
      Array.isArray(command) &&
      command.length > 0 &&
      command.every((one) => typeof one === 'string');
    if (typeof cron === 'string' && isCommand) continue;
    fail(`"${name}" needs "cron" (a string) and "command" (a non-empty array of strings)`);
  }
  return entries;
}

/**
 * Validates an entry without connecting, so that mistakes are reported even while the server is
 * down.
 */
function checkedNextRunMs(name: string, { cron, command, ...options }: Entry): number {
  try {
    checkCommand(command);
    checkScheduleOptions(options);
    return firstRunAfter({ cron, timeZone: options.timeZone ?? 'UTC' }, systemClock.wall());
  } catch (error) {
    if (!HoldfastError.is(error, 'invalid-argument')) throw error;
    throw invalidArgument(`${name}: ${error.message}`);
  }
}
