/** Converts between a guard's rejections and HTTP problem details responses (RFC 9457). */
import { ERROR_CODES, type ErrorCode, HoldfastError, type Outcome } from '../../model/errors.ts';
import { parseToken } from '../../model/token.ts';
import { TokenMissing } from './tokens.ts';

/**
 * Carries a rejection's code and outcome, such as `stale-token rejected`. It's needed because
 * frameworks send an error's headers, but not its problem details.
 */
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
 * Attaches an HTTP response to an error: `problem` for `problemOf`, `status` and `headers` for
 * Express and Fastify, and `getResponse` for Hono. Don't use this for a 503 after the callback has
 * started, because a 503 tells the client to retry.
 */
export function rejection(reason: unknown): Rejection {
  const error = HoldfastError.from(reason);
  const problem = describeRejection(error);
  const { status, headers, body } = problem;
  const getResponse = (): Response => new Response(body, { status, headers });
  return Object.assign(error, { problem, status, statusCode: status, headers, getResponse });
}

/**
 * Marks an error from a callback as having an unknown outcome, and makes sure that it doesn't tell
 * the client to retry. The rejected step didn't change anything, but earlier steps may have.
 */
export function withUnknownOutcome(error: unknown): unknown {
  if (!HoldfastError.is(error)) return error;
  const { code, message, problem } = error as HoldfastError & Partial<Rejection>;
  const more = { ...error.details, outcome: 'unknown', cause: error } as const;
  const failure = new HoldfastError(code, message, more);
  return problem && problem.status !== 503 ? rejection(failure) : failure;
}

/** The HTTP status and title for each error code. */
const PROBLEMS: Readonly<Record<string, readonly [status: number, title: string]>> = {
  'invalid-argument': [400, "The request can't be guarded"],
  'invalid-token': [400, 'The fencing token is invalid'],
  'wrong-lock': [403, 'The grant is for a different lock'],
  'backend-mismatch': [403, 'The grant is from a different lock backend'],
  'invalid-proof': [403, "The request's signature is missing, invalid, or already used"],
  'permission-denied': [403, "The holder isn't allowed to hold this lock"],
  'stale-token': [409, 'The fencing token is stale'],
  'token-too-old': [409, 'The fencing token is too old to check'],
  'lock-lost': [409, 'The lock is no longer held'],
  'request-too-large': [413, 'The body is too large'],
  'token-missing': [428, 'A grant is required'],
  conflict: [503, 'An earlier operation is still running'],
};

/**
 * The outcome is `unknown` because a failed callback may have changed something before its last
 * step.
 */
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
 * Converts an error to an HTTP response. It handles rejections from `withFence`, and `stale-token`
 * errors from any guard. Anything else becomes a generic `500`, because its details could be
 * sensitive.
 * @beta
 */
export function problemOf(error: unknown): Problem {
  if (!HoldfastError.is(error)) return INTERNAL;
  const { problem } = error as Partial<Rejection>;
  return problem ?? (error.code === 'stale-token' ? describeRejection(error) : INTERNAL);
}

function describeRejection(error: HoldfastError): Problem {
  const code = error instanceof TokenMissing ? 'token-missing' : error.code;
  const [status, title] = PROBLEMS[code] ?? [503, 'The guard is unavailable'];
  const { message, details, outcome } = error;
  // Omit the message for internal failures, because it could reveal local paths.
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

/**
 * Converts a 409 response back to the guard's error, on the client side. Returns `undefined` for
 * other responses.
 */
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

/** Returns the guard's error if it rejected the request. Otherwise, the body is left unread. */
export async function readRejection(response: Response): Promise<HoldfastError | undefined> {
  const [code = '', outcome] = response.headers.get(REJECTED_HEADER)?.split(' ') ?? [];
  if (!Object.hasOwn(ERROR_CODES, code)) return undefined;
  const body = await response.text().catch(() => '');
  const text = `The service rejected the request with ${code} (HTTP ${response.status}): ${body.slice(0, 500)}`;
  const more = { outcome: outcome === 'rejected' ? outcome : 'unknown' } as const;
  return rejectionOf(response.status, body) ?? new HoldfastError(code as ErrorCode, text, more);
}
