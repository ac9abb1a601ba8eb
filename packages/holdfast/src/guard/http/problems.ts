/** Converts refusals to answers with a problem document (RFC 9457), and back. */
import { ERROR_CODES, type ErrorCode, HoldfastError, type Outcome } from '../../model/errors.ts';
import { parseToken } from '../../model/token.ts';
import { TokenMissing } from './tokens.ts';

/** The code and outcome of a refusal: `stale-token rejected`. Frameworks send the headers of an error, but not its document. */
const REJECTED_HEADER = 'holdfast-rejected';

/** @beta */
export interface Problem {
  readonly status: number;
  readonly headers: Readonly<Record<string, string>>;
  readonly body: string;
}

interface Rejection extends HoldfastError {
  readonly problem: Problem;
}

/**
 * Adds to an error the answer for `problemOf`, and the fields that frameworks read: `status` and `headers` for Express
 * and Fastify, `getResponse` for Hono. Do not use it for a 503 after work has begun, because that answer asks the
 * client to repeat the request.
 */
export function rejection(reason: unknown): Rejection {
  const error = HoldfastError.from(reason);
  const problem = describeRejection(error);
  const { status, headers, body } = problem;
  const getResponse = (): Response => new Response(body, { status, headers });
  return Object.assign(error, { problem, status, statusCode: status, headers, getResponse });
}

/**
 * A step that was refused has changed nothing, but the steps before it may have. So the outcome is unknown, and no client is asked
 * to repeat the request.
 */
export function withUnknownOutcome(error: unknown): unknown {
  if (!HoldfastError.is(error)) return error;
  const { code, message, problem } = error as HoldfastError & Partial<Rejection>;
  const more = { ...error.details, outcome: 'unknown', cause: error } as const;
  const failure = new HoldfastError(code, message, more);
  return problem && problem.status !== 503 ? rejection(failure) : failure;
}

/** Status and title by the code of the error. */
const PROBLEMS: Readonly<Record<string, readonly [status: number, title: string]>> = {
  'invalid-argument': [400, 'The request cannot be guarded'],
  'invalid-token': [400, 'This is not a fencing token'],
  'token-unsigned': [403, 'The token has no valid signature for this resource'],
  'wrong-lock': [403, 'The grant is of another lock'],
  'backend-mismatch': [403, 'The grant is from a different lock backend'],
  'invalid-proof': [403, 'The request has no valid, unused signature'],
  'permission-denied': [403, 'The holder may not hold this lock'],
  'stale-token': [409, 'A newer holder has acted'],
  'token-too-old': [409, 'The grant is older than the marks'],
  'lock-lost': [409, 'The grant has ended'],
  'request-too-large': [413, 'The body is too large'],
  'token-missing': [428, 'A grant is required'],
  conflict: [503, 'An older operation has not ended'],
};

/** The outcome is `unknown`: failed work may have changed something, whatever the outcome of its last step. */
const INTERNAL: Problem = {
  status: 500,
  headers: { 'content-type': 'application/problem+json' },
  body: JSON.stringify({
    type: 'about:blank',
    title: 'Internal Server Error',
    status: 500,
    outcome: 'unknown' satisfies Outcome,
  }),
};

/**
 * Converts a refusal of `withFence`, or `stale-token` from any guard, to an answer. Other errors become a bare `500`, because their
 * details may be secret.
 * @beta
 */
export function problemOf(error: unknown): Problem {
  if (!HoldfastError.is(error)) return INTERNAL;
  const { problem } = error as Partial<Rejection>;
  return problem ?? (error.code === 'stale-token' ? describeRejection(error) : INTERNAL);
}

function describeRejection(error: HoldfastError): Problem {
  const code = error instanceof TokenMissing ? 'token-missing' : error.code;
  const [status, title] = PROBLEMS[code] ?? [503, 'The guard cannot decide now'];
  const { message, details, outcome } = error;
  // Omits the message of an internal failure, because it may contain paths of this machine.
  const detail = PROBLEMS[code] ? message : undefined;
  return {
    status,
    headers: {
      'content-type': 'application/problem+json',
      'cache-control': 'no-store',
      [REJECTED_HEADER]: `${error.code} ${outcome}`,
      ...(status === 503 && { 'retry-after': '1' }),
    },
    body: JSON.stringify({
      type: `urn:holdfast:${code}`,
      title,
      status,
      detail,
      outcome,
      token: details.token,
      mark: details.mark,
      caches: details.caches,
    }),
  };
}

/** For clients: converts an answer of status 409 back to the error of the guard. Returns undefined for other answers. */
export function rejectionOf(status: number, body: string): HoldfastError | undefined {
  if (status !== 409) return undefined;
  try {
    const { type, detail, token, mark, ...problem } = JSON.parse(body) as Record<string, unknown>;
    const outcome = problem.outcome === 'rejected' ? 'rejected' : 'unknown';
    if (type === 'urn:holdfast:lock-lost')
      return new HoldfastError('lock-lost', String(detail), { outcome });
    if (type !== 'urn:holdfast:stale-token') return undefined;
    const numbers = { token: parseToken(token), mark: parseToken(mark) };
    return new HoldfastError('stale-token', String(detail), { ...numbers, outcome });
  } catch {
    return undefined;
  }
}

/** Returns the error of a guard that has refused the request. Reads the body only in that case. */
export async function readRejection(response: Response): Promise<HoldfastError | undefined> {
  const [code = '', outcome] = response.headers.get(REJECTED_HEADER)?.split(' ') ?? [];
  if (!Object.hasOwn(ERROR_CODES, code)) return undefined;
  const body = await response.text().catch(() => '');
  const text = `${code}: the service answered ${response.status} ${body.slice(0, 500)}`;
  const more = { outcome: outcome === 'rejected' ? outcome : 'unknown' } as const;
  return rejectionOf(response.status, body) ?? new HoldfastError(code as ErrorCode, text, more);
}
