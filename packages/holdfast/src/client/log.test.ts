/** Tests what a client logs, with and without a logger. */

import { expect, test, vi } from 'vitest';
import { ManualClock } from '../base/clock.ts';
import { HoldfastError } from '../model/errors.ts';
import { retryLogger, toLogFunction } from './log.ts';

test("a retry loop doesn't log repeated failures, except for the first `epoch-regressed` error", () => {
  const lines: string[] = [];
  const logRetry = retryLogger(
    new ManualClock(),
    (level, text) => lines.push(`${level} ${text}`),
    'retry',
  );
  logRetry(new HoldfastError('unavailable', 'first'));
  logRetry(new HoldfastError('unavailable', 'repeated'));
  logRetry(new HoldfastError('epoch-regressed', 'restored'));
  logRetry(new HoldfastError('epoch-regressed', 'still restored'));
  expect(lines).toEqual([
    expect.stringMatching(/^warn .*first/),
    expect.stringMatching(/^error .*restored/),
  ]);
});

test('without a logger, long waits cause only one process warning', () => {
  using warn = vi.spyOn(process, 'emitWarning').mockImplementation(() => {});
  toLogFunction(undefined)('info', 'a candidate', { waitedMs: 2_000, isStandby: true });
  for (const message of ['first', 'second'])
    toLogFunction(undefined)('info', message, { waitedMs: 2_000 });
  expect(warn.mock.calls).toEqual([[expect.stringMatching(/^first/), 'HoldfastWarning']]);
});

test('a logger with a method for each level gets the fields as its first argument', () => {
  const logger = { debug: vi.fn(), info: vi.fn(), warn: vi.fn(), error: vi.fn() };
  toLogFunction(logger)('warn', 'lost', { reason: 'revoked' });
  expect(logger.warn).toHaveBeenCalledWith({ reason: 'revoked' }, 'lost');
});

test('without a logger, errors from schedules and leaders become process warnings', () => {
  using warn = vi.spyOn(process, 'emitWarning').mockImplementation(() => {});
  const log = toLogFunction(undefined);
  log('error', 'tick', { schedule: 's' });
  log('error', 'leader', { election: 'e' });
  log('error', 'call', {});
  log('warn', 'retry', { schedule: 's' });
  expect(warn.mock.calls.map(([text]) => text)).toEqual(['tick', 'leader']);
});
