/** Tests converting errors and HTTP responses that didn't come from a guard. */
import { expect, it } from 'vitest';
import { HoldfastError } from '../../model/errors.ts';
import { problemOf, rejectionOf } from './problems.ts';

it("a callback's error becomes a 500 with no details and an unknown outcome", () => {
  const secret = 'password=secret';
  for (const error of [new Error(secret), new HoldfastError('unavailable', secret), undefined]) {
    const { status, body } = problemOf(error);
    expect([status, JSON.parse(body).outcome]).toEqual([500, 'unknown']);
    expect(body).not.toContain(secret);
  }
});

it("only a 409 with a guard's complete problem document counts as a rejection", () => {
  const stale = { type: 'urn:holdfast:stale-token', detail: 'stale', token: 5, mark: 7 };
  const body = (more: object): string => JSON.stringify({ ...stale, ...more });
  // If the response doesn't state an outcome, the request may already have changed something.
  expect(rejectionOf(409, body({}))).toMatchObject({ code: 'stale-token', outcome: 'unknown' });
  expect(rejectionOf(200, body({}))).toBeUndefined();
  for (const other of ['Conflict', 'null', body({ type: 'about:blank' }), body({ mark: 'x' })]) {
    expect(rejectionOf(409, other), other).toBeUndefined();
  }
});
