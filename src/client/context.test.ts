import { expect, test } from 'vitest';
import { ManualClock } from '../base/clock.ts';
import { HoldfastError } from '../model/errors.ts';
import { retryLogger } from './context.ts';

test('retries log the first failure, each lost session and the first regressed era', () => {
  const lines: string[] = [];
  const logRetry = retryLogger(
    new ManualClock(),
    (level, text) => lines.push(`${level} ${text}`),
    'retry',
  );
  logRetry(new HoldfastError('unavailable', 'first'));
  logRetry(new HoldfastError('unavailable', 'repeated'));
  logRetry(new HoldfastError('session-lost', 'lost'), true);
  logRetry(new HoldfastError('era-regressed', 'restored'));
  logRetry(new HoldfastError('era-regressed', 'still restored'));
  expect(lines).toEqual([
    expect.stringMatching(/^warn .*first/),
    expect.stringMatching(/^warn .*lost/),
    expect.stringMatching(/^error .*restored/),
  ]);
});
