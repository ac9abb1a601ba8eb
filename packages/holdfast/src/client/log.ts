/** The client's logging, which explains why a process is waiting and why sessions were lost. */
import type { Clock } from '../base/clock.ts';
import { escapeControls } from '../base/text.ts';
import { HoldfastError, invalidArgument } from '../model/errors.ts';

export type LogLevel = 'debug' | 'info' | 'warn' | 'error';

/** A log function: `(level, message, fields) => …`. */
export type Log = (
  level: LogLevel,
  message: string,
  fields: Readonly<Record<string, unknown>>,
) => void;

/** A logger such as pino, with a method for each level that takes the fields before the message. */
export type LevelLogger = Readonly<
  Record<LogLevel, (fields: Record<string, unknown>, message: string) => unknown>
>;

/**
 * Waits are logged once they last this long, even without the `log` option. See `createDefaultLog`.
 */
export const LONG_WAIT_MS = 2_000;

/** Whether any client has warned about a long wait. A program may open a client for each task. */
let hasWarned = false;

/**
 * Creates the default logger, which emits process warnings for:
 *
 * - The first long wait, because a forgotten release or a stopped backend would otherwise look like
 *   a hang.
 * - Every error from a schedule, job, distribution, or leader, because there's no caller to throw
 *   it to.
 * - Code that's probably unprotected.
 * - A backend that was replaced by a different store.
 */
function createDefaultLog(): Log {
  let replacedMessage: string | undefined;
  return (
    level,
    message,
    { waitedMs, isStandby, isAboutUsage, schedule, election, distribution, worker, error },
  ) => {
    if (HoldfastError.is(error, 'epoch-regressed')) {
      // Every waiting call logs this error, so suppress duplicates.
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
    const text = `${message} (To see every long wait, pass the \`log\` option to \`connect\` or \`createHoldfast\`.)`;
    warn(text);
  };
}

/**
 * Escapes control characters, because Node.js prints warnings to the terminal and the text includes
 * names chosen by other clients.
 */
function warn(text: string): void {
  process.emitWarning(escapeControls(text), 'HoldfastWarning');
}

/**
 * Wraps the `log` option in a function that never throws. Throws `invalid-argument` if the option
 * isn't a supported logger.
 */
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
      // A broken logger must not interrupt a session or a wait.
    }
  };
}

/**
 * Logs a request's first failure, and one more after `LONG_WAIT_MS`. `epoch-regressed` is logged as
 * an error, because only an operator can fix it.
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
