/** The log of a client. It shows why a process waits, and why sessions ended. */
import type { Clock } from '../base/clock.ts';
import { escapeControls } from '../base/text.ts';
import { HoldfastError, invalidArgument } from '../model/errors.ts';

export type LogLevel = 'debug' | 'info' | 'warn' | 'error';
type LogFields = Readonly<Record<string, unknown>>;

/** A log function: `(level, message, fields) => …`. */
export type Log = (level: LogLevel, message: string, fields: LogFields) => void;

/** A logger with a method for each level and the fields first, such as pino. */
export type LevelLogger = Readonly<
  Record<LogLevel, (fields: Record<string, unknown>, message: string) => unknown>
>;

/** Shorter waits are not logged. A wait this long is reported even if the client has no log; see `createDefaultLog`. */
export const LONG_WAIT_MS = 2_000;

/** Shared by all clients, because a program may open one for each task. */
let hasWarned = false;

/**
 * The default log. It emits a process warning for the first long wait, because a forgotten release or a stopped
 * backend would otherwise look like a program that hangs. It also warns about each error of a schedule, a job, a distribution or a leader,
 * since no call returns these errors, about work that is probably unprotected, and when another store has replaced the backend.
 */
function createDefaultLog(): Log {
  let replacedMessage: string | undefined;
  return (
    level,
    message,
    { waitedMs, isStandby, isAboutUsage, schedule, election, distribution, worker, error },
  ) => {
    if (HoldfastError.is(error, 'epoch-regressed')) {
      // Every waiting call logs this error, so repeats are suppressed.
      if (error.message !== replacedMessage) warn(message);
      replacedMessage = error.message;
      return;
    }
    if (
      isAboutUsage ||
      (level === 'error' && (schedule ?? election ?? distribution ?? worker) !== undefined)
    ) {
      warn(message);
      return;
    }
    if (hasWarned || isStandby || !(Number(waitedMs) >= LONG_WAIT_MS)) return;
    hasWarned = true;
    const text = `${message} (the option \`log\` of \`connect\` shows all such waits)`;
    warn(text);
  };
}

/** Node.js prints a warning to the terminal, and the text contains the names of other clients. */
function warn(text: string): void {
  process.emitWarning(escapeControls(text), 'HoldfastWarning');
}

/** Returns a log function that never throws. Errors: `invalid-argument`. */
export function toLogFunction(target: Log | LevelLogger | undefined): Log {
  if (!target) return createDefaultLog();
  if (typeof target !== 'function' && typeof target.warn !== 'function') {
    const text = 'log: expected a function (level, message, fields) => …, or a logger such as pino';
    throw invalidArgument(text);
  }
  // A winston logger has the same method names, but takes the message first.
  if ('transports' in target) {
    const text =
      'log: for winston, pass (level, message, fields) => logger.log(level, message, fields)';
    throw invalidArgument(text);
  }
  return (level, message, fields) => {
    try {
      if (typeof target === 'function') target(level, message, fields);
      else target[level]({ ...fields }, message);
    } catch {
      // A broken log must not end a session or a wait.
    }
  };
}

/**
 * Logs the first failure of a request, and one more after `LONG_WAIT_MS`. The level of `epoch-regressed` is `error`,
 * because only an operator can fix it.
 */
export function retryLogger(
  clock: Clock,
  log: Log,
  what: string,
  sinceMs: number = clock.now(),
): (error: unknown) => void {
  let nextMs = 0;
  let sawEpochRegressed = false;
  return (error) => {
    const waitedMs = Math.round(clock.now() - sinceMs);
    const isEpochRegressed = HoldfastError.is(error, 'epoch-regressed');
    const isNews = isEpochRegressed && !sawEpochRegressed;
    sawEpochRegressed ||= isEpochRegressed;
    if (waitedMs < nextMs && !isNews) return;
    nextMs = waitedMs < LONG_WAIT_MS ? LONG_WAIT_MS : Number.POSITIVE_INFINITY;
    log(isEpochRegressed ? 'error' : 'warn', `${what}: ${error}`, { error, waitedMs });
  };
}
