/** Tests converting errors and HTTP responses that didn't come from a guard. */
import { expect, it } from 'vitest';
import { HoldfastError } from '../../model/errors.ts';
import { problemOf, rejectionOf } from './problems.ts';

it('an error of the work becomes a bare 500 with an unknown outcome', () => {
  const secret = 'password=secret';
  for (const error of [new Error(secret), new HoldfastError('unavailable', secret), undefined]) {
    const { status, body } = problemOf(error);
    expect([status, JSON.parse(body).outcome]).toEqual([500, 'unknown']);
    expect(body).not.toContain(secret);
  }
});

it('only a 409 with a complete problem of the guard is taken for a refusal', () => {
  const stale = { type: 'urn:holdfast:stale-token', detail: 'stale', token: 5, mark: 7 };
  const body = (more: object): string => JSON.stringify({ ...stale, ...more });
  // An answer that names no outcome may follow a change.
  expect(rejectionOf(409, body({}))).toMatchObject({ code: 'stale-token', outcome: 'unknown' });
  expect(rejectionOf(200, body({}))).toBeUndefined();
  for (const other of ['Conflict', 'null', body({ type: 'about:blank' }), body({ mark: 'x' })]) {
    expect(rejectionOf(409, other), other).toBeUndefined();
  }
});
