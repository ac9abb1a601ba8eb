/**
 * Writes logs to standard error in pino's JSON format, with secrets redacted. Logging never blocks.
 * If the reader can't keep up, lines are dropped and a later line reports how many.
 */
import { hostname } from 'node:os';
import { systemClock } from 'holdfast/backend';
import { escapeControls, sleep } from 'holdfast/internal';
import type { Log, LogLevel } from '../../server/serve.ts';
import { redacted, scrubbed } from './redaction.ts';

const BUFFERED_BYTES_MAX = 256 * 1024;

export type Threshold = LogLevel | 'trace' | 'fatal' | 'silent';

/** The numbers of the levels in pino. */
export const LEVELS: Readonly<Record<Threshold, number>> = {
  trace: 10,
  debug: 20,
  info: 30,
  warn: 40,
  error: 50,
  fatal: 60,
  silent: Number.POSITIVE_INFINITY,
};

export interface Logger {
  readonly log: Log;
  /** Lines with a lower level are not written. @default info */
  threshold: Threshold;
  /** Waits until the reader has received all lines. Resolves to false after `timeoutMs`. */
  flushed(timeoutMs: number): Promise<boolean>;
}

const POLL_MS = 20;

export function logger(out: NodeJS.WriteStream = process.stderr): Logger {
  let dropped = 0;
  const origin = { pid: process.pid, hostname: hostname() };
  // By default, writes to a pipe are synchronous. A paused reader would then stop the whole server.
  (out as { _handle?: { setBlocking?(on: boolean): void } })._handle?.setBlocking?.(false);
  out.on('error', () => {});
  const write: Log = (level, message, details = {}) => {
    if (LEVELS[level] < LEVELS[result.threshold]) return;
    if (out.writableLength > BUFFERED_BYTES_MAX) {
      dropped++;
      return;
    }
    const gap = dropped > 0 ? { droppedBefore: dropped } : {};
    dropped = 0;
    out.write(`${lineOf(level, message, { ...origin, ...fields(details), ...gap })}\n`);
  };
  const result: Logger = {
    log: write,
    threshold: 'info',
    async flushed(timeoutMs) {
      const until = systemClock.now() + timeoutMs;
      while (out.writableLength > 0 && systemClock.now() < until) {
        await sleep(systemClock, POLL_MS);
      }
      return out.writableLength === 0;
    },
  };
  return result;
}

/** Field names that pino uses itself. A detail with such a name gets the suffix `_`, so that no name occurs twice. */
const RESERVED = new Set(['level', 'time', 'pid', 'hostname', 'msg', 'droppedBefore']);

function fields(details: Record<string, unknown>): Record<string, unknown> {
  return Object.fromEntries(
    Object.entries(details).map(([name, value]) => [
      RESERVED.has(name) ? `${name}_` : name,
      redacted(name, value),
    ]),
  );
}

function lineOf(level: LogLevel, message: string, rest: Record<string, unknown>): string {
  const json = JSON.stringify({
    level: LEVELS[level],
    time: Date.now(),
    ...rest,
    msg: scrubbed(message),
  });
  return escapeControls(json);
}
