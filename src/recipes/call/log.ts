/** The log of a client. It shows why a process waits, and why sessions ended. */
import { HoldfastError } from '../../model/errors.ts';

export type LogLevel = 'debug' | 'info' | 'warn' | 'error';
export type LogFields = Readonly<Record<string, unknown>>;

/** A log function: `(level, message, fields) => …`. */
export type Log = (level: LogLevel, message: string, fields: LogFields) => void;

/** A logger with a method for each level and the fields first, such as pino. */
export type LevelLogger = Readonly<
  Record<LogLevel, (fields: Record<string, unknown>, message: string) => unknown>
>;

/** Shorter waits are not logged. A wait of this time is reported also without a log. */
export const LONG_WAIT_MS = 2_000;

/**
 * The log of a client without one. The first long wait causes a warning of the process, because a forgotten
 * release or a stopped authority would otherwise look like a program that hangs. So does each error of a schedule or
 * a leader, which no call of the program returns, and a store that has replaced the authority.
 */
function warnOnce(): Log {
  let hasWarned = false;
  let replacedMessage: string | undefined;
  return (level, message, { waitedMs, isStandby, schedule, election, error }) => {
    if (HoldfastError.is(error, 'era-regressed')) {
      // Each waiting call logs it.
      if (error.message !== replacedMessage) process.emitWarning(message, 'HoldfastWarning');
      replacedMessage = error.message;
      return;
    }
    if (level === 'error' && (schedule ?? election) !== undefined) {
      process.emitWarning(message, 'HoldfastWarning');
      return;
    }
    if (hasWarned || isStandby || !(Number(waitedMs) >= LONG_WAIT_MS)) return;
    hasWarned = true;
    const text = `${message} (the option \`log\` of \`connect\` shows all such waits)`;
    process.emitWarning(text, 'HoldfastWarning');
  };
}

/** Returns a log function that never throws. Errors: `invalid-argument`. */
export function toLogFunction(target: Log | LevelLogger | undefined): Log {
  if (!target) return warnOnce();
  if (typeof target !== 'function' && typeof target.warn !== 'function') {
    const text = 'log: expected a function (level, message, fields) => …, or a logger such as pino';
    throw new HoldfastError('invalid-argument', text);
  }
  // Its methods have the same names, but take the message first.
  if ('transports' in target) {
    const text =
      'log: for winston, pass (level, message, fields) => logger.log(level, message, fields)';
    throw new HoldfastError('invalid-argument', text);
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
