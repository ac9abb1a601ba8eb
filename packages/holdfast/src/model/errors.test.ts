/** Tests creating, recognizing, and converting a HoldfastError. */

import { describe, expect, test } from 'vitest';
import { abortError, HoldfastError } from './errors.ts';

describe('a HoldfastError', () => {
  test('has the outcome `rejected` by default', () => {
    expect(new HoldfastError('stale-token', 'x').outcome).toBe('rejected');
    expect(new HoldfastError('unavailable', 'x', { outcome: 'unknown' }).outcome).toBe('unknown');
  });

  test('keeps its cause separate from its details', () => {
    const cause = new Error('below');
    const error = new HoldfastError('stale-token', 'x', { token: 33, mark: 34, cause });
    expect(error.details).toEqual({ token: 33, mark: 34 });
    expect(error.cause).toBe(cause);
    expect('cause' in new HoldfastError('stale-token', 'x')).toBe(false);
  });

  test('is recognized across copies of the package, and can be matched by code', () => {
    const foreign = Object.assign(new Error('x'), { name: 'HoldfastError', code: 'stale-token' });
    expect(HoldfastError.is(foreign)).toBe(true);
    expect(HoldfastError.is(foreign, 'stale-token')).toBe(true);
    expect(HoldfastError.is(foreign, 'closed')).toBe(false);
  });

  test.each([
    [new Error('x')],
    [{ name: 'HoldfastError', code: 'stale-token' }],
    [undefined],
    ['x'],
  ])("isn't recognized in %s", (other) => {
    expect(HoldfastError.is(other)).toBe(false);
  });

  test('can be created from any thrown value, with an unknown outcome', () => {
    const own = new HoldfastError('closed', 'x');
    expect(HoldfastError.from(own)).toBe(own);
    const abort = new DOMException('x', 'AbortError');
    expect(HoldfastError.from(abort)).toMatchObject({ code: 'cancelled', outcome: 'unknown' });
    expect(HoldfastError.from('text')).toMatchObject({ code: 'internal', message: 'text' });
  });

  test('can be serialized when it includes a token', () => {
    const error = new HoldfastError('stale-token', 'x', { token: 33, mark: 34 });
    expect(JSON.parse(JSON.stringify(error))).toMatchObject({
      token: 33,
      mark: 34,
    });
  });

  test('gets its code from the abort reason when a signal aborts', () => {
    const own = new HoldfastError('session-lost', 'x');
    expect(abortError(AbortSignal.abort(own), 'rejected')).toBe(own);
    expect(abortError(AbortSignal.abort(own), 'unknown')).toMatchObject({
      code: 'session-lost',
      outcome: 'unknown',
    });
    const timeout = new DOMException('x', 'TimeoutError');
    expect(abortError(AbortSignal.abort(timeout), 'unknown').code).toBe('deadline-exceeded');
    expect(abortError(AbortSignal.abort('stop'), 'rejected')).toMatchObject({
      code: 'cancelled',
      outcome: 'rejected',
      cause: 'stop',
    });
  });
});
