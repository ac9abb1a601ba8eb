/**
 * Converts errors to problem details (RFC 9457). Programs can distinguish them by status or by
 * `code`.
 */
import { STATUS_CODES } from 'node:http';
import { type ErrorCode, HoldfastError } from '../../model/errors.ts';

const STATUSES: Partial<Record<ErrorCode, number>> = {
  'invalid-argument': 400,
  unauthenticated: 401,
  'permission-denied': 403,
  'not-found': 404,
  'not-acquired': 409,
  'lock-lost': 410,
  'request-too-large': 413,
  conflict: 422,
  'resource-exhausted': 429,
  unavailable: 503,
  'deadline-exceeded': 503,
  'session-lost': 503,
  cancelled: 503,
  closed: 503,
  'no-space': 507,
};

export function toProblem(thrown: unknown): Response {
  const error = HoldfastError.from(thrown);
  // The lock client retries when it exceeds a quota and then reports a timeout, so unwrap the real
  // cause.
  const { code, message, details } = HoldfastError.is(error.cause, 'resource-exhausted')
    ? error.cause
    : error;
  const status = STATUSES[code] ?? 500;
  const headers = {
    'content-type': 'application/problem+json',
    'cache-control': 'no-store',
    ...(status === 401 && { 'www-authenticate': 'Bearer' }),
    ...((status === 429 || status === 503) && { 'retry-after': '1' }),
  };
  const detail =
    status === 500 ? "The request failed. See the service's log for details." : message;
  const problem = { title: STATUS_CODES[status], status, detail, code, holder: details.holder };
  return Response.json(problem, { status, headers });
}
