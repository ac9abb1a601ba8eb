/**
 * Guards the work that a request causes, independently of the framework and of paths.
 *
 * A guarded request has the header `Holdfast-Token`: the text of a grant, a sealed token, or a number. A refusal is a
 * problem document (RFC 9457) with one of these statuses: 409 for a stale token, 428 for a missing grant, 400 for an
 * invalid one, 403 for another lock or an invalid seal, and 503 while an older request has not ended.
 */
import type { IncomingHttpHeaders } from 'node:http';
import type { Clock } from '../../base/clock.ts';
import { systemClock } from '../../base/node/system.ts';
import { HoldfastError, invalidArgument, type Outcome } from '../../model/errors.ts';
import { checkOptions } from '../../model/options.ts';
import { parseToken } from '../../model/token.ts';
import { checkRule, type TokenRule } from '../fence.ts';
import { lockOf } from '../grants/guard-options.ts';
import { type PresentedGrant, presentedFromText } from '../grants/presented-grant.ts';
import type { MarkStore } from '../marks/mark-store.ts';
import { type Admission, Turnstile, type TurnstileOptions } from './turnstile.ts';

export const TOKEN_HEADER = 'holdfast-token';
export const HOLDER_HEADER = 'holdfast-holder';

/**
 * Matches the gap that a missing or empty route parameter leaves in a name such as `releases/${name}`. Two slashes
 * after a colon are allowed, because they belong to a URL.
 */
const GAP = /^$|.\/$|[^:]\/\/|(^|\/)undefined(\/|$)/;

export interface Problem {
  readonly status: number;
  readonly headers: Readonly<Record<string, string>>;
  readonly body: string;
}

/** A request of node:http, Express, Fastify or Fetch. */
export interface RequestWithHeaders {
  readonly headers: IncomingHttpHeaders | Headers;
}

/** What the work of an admitted request can use. */
export type GuardedWork = Omit<Admission, 'cancel' | 'leave'>;

export interface RunOptions {
  /** @default 'reusable' */
  readonly rule?: TokenRule | undefined;
}

export class HttpGuard {
  readonly #turnstile: Turnstile;
  readonly #options: TurnstileOptions;

  constructor(marks: MarkStore, options: TurnstileOptions = {}) {
    this.#turnstile = new Turnstile('http', marks, options);
    this.#options = options;
  }

  /**
   * Runs `work` under the grant that the request carries, and returns its result. Requests with newer tokens wait until
   * the promise of `work` has settled, even if the client has disconnected. Changes that `work` has not awaited are not
   * protected. A refusal is an error that frameworks answer with the right status; see `problemOf`.
   */
  async run<T>(
    request: RequestWithHeaders,
    resource: string,
    work: (admitted: GuardedWork) => Promise<T>,
    options: RunOptions = {},
  ): Promise<T> {
    checkOptions(options, { rule: true });
    const rule = checkRule(options.rule);
    if (typeof work !== 'function')
      throw invalidWorkError(`expected a function, got ${typeof work}`);
    const { cancel, leave, ...admitted } = await this.#enter(headersOf(request), resource, rule);
    try {
      const working = work(admitted);
      if (typeof working?.then !== 'function')
        throw invalidWorkError('the function returned no promise', 'unknown');
      return await working;
    } catch (error) {
      const { signal } = admitted;
      const thrown = isAbort(error, signal) ? refusal(signal.reason) : withUnknownOutcome(error);
      // Aborts the steps that still run: `Promise.all` does not wait for them when one has failed. After a success the
      // signal is not aborted, because a returned stream may need it.
      cancel();
      throw thrown;
    } finally {
      leave();
    }
  }

  /**
   * Resolves when all calls of `run` have ended, including calls that wait for older ones or whose clients have
   * disconnected. Await it after the server has closed and before the process ends: another process would not know
   * about the unfinished work.
   */
  async drain(): Promise<void> {
    await this.#turnstile.drain();
  }

  /** For the proxy. */
  get clock(): Clock {
    return this.#options.clock ?? systemClock;
  }

  /** For the proxy, after a request was aborted: calls `cutOff` shortly before the newer requests give up waiting. */
  scheduleCutOff(cutOff: () => void): () => void {
    return this.#turnstile.scheduleCutOff(cutOff);
  }

  async #enter(
    headers: IncomingHttpHeaders,
    resource: string,
    rule: TokenRule,
  ): Promise<Admission> {
    try {
      checkResource(resource);
      const presented = presentedIn(headers, lockOf(this.#options, resource));
      return await this.#turnstile.enter(presented, resource, rule);
    } catch (error) {
      throw refusal(error);
    }
  }
}

function headersOf(request: RequestWithHeaders): IncomingHttpHeaders {
  const headers = request?.headers;
  if (typeof headers !== 'object') {
    const text = 'expected a request with `headers` (with Hono, write `c.req.raw`)';
    throw invalidArgument(text);
  }
  return isFetchHeaders(headers) ? Object.fromEntries(headers) : headers;
}

/** Tests for a method instead of using `instanceof`, because frameworks have their own `Headers` classes. */
function isFetchHeaders(headers: IncomingHttpHeaders | Headers): headers is Headers {
  return typeof headers.get === 'function';
}

function invalidWorkError(problem: string, outcome: Outcome = 'rejected'): HoldfastError {
  const text = `${problem}: write guard.run(request, resource, async () => { … }), and await each change in it`;
  return new HoldfastError('invalid-argument', text, { outcome });
}

/** Whether the work failed because its signal aborted: in `ensure()`, or in a call that received the signal. */
function isAbort(error: unknown, { aborted, reason }: AbortSignal): boolean {
  return aborted && (error === reason || (error as Error | undefined)?.cause === reason);
}

interface Refusal extends HoldfastError {
  readonly problem: Problem;
}

/**
 * Adds to an error the answer for `problemOf`, and the fields that frameworks read: `status` and `headers` for Express
 * and Fastify, `getResponse` for Hono. Do not use it for a 503 after work has begun, because that answer asks the
 * client to repeat the request.
 */
export function refusal(reason: unknown): Refusal {
  const error = HoldfastError.from(reason);
  const problem = describeRefusal(error);
  const { status, headers, body } = problem;
  const getResponse = (): Response => new Response(body, { status, headers });
  return Object.assign(error, { problem, status, statusCode: status, headers, getResponse });
}

/**
 * A step that was refused has changed nothing, but the steps before it may have. So the outcome is unknown, and no client is asked
 * to repeat the request.
 */
function withUnknownOutcome(error: unknown): unknown {
  if (!HoldfastError.is(error)) return error;
  const { code, message, problem } = error as HoldfastError & Partial<Refusal>;
  const more = { ...error.details, outcome: 'unknown', cause: error } as const;
  const failure = new HoldfastError(code, message, more);
  return problem && problem.status !== 503 ? refusal(failure) : failure;
}

/** Refuses names of which a part is missing. Errors: `invalid-argument`. */
export function checkResource(name: unknown): void {
  if (typeof name === 'string' && !GAP.test(name)) return;
  const text = `expected the name of a resource, got ${JSON.stringify(name)}: a route parameter is missing or empty`;
  throw invalidArgument(text);
}

/** Returns the grant that a request carries. */
export function presentedIn(
  headers: IncomingHttpHeaders,
  needed: ReturnType<typeof lockOf>,
): PresentedGrant {
  const { [TOKEN_HEADER]: text = '', [HOLDER_HEADER]: holder } = headers;
  if (text === '') throw new TokenMissing(needed.lock);
  return presentedFromText(String(text), needed, holder?.toString());
}

class TokenMissing extends HoldfastError {
  constructor(lock: string) {
    const text = `this request needs a grant of the lock ${JSON.stringify(lock)}: acquire it and send String(grant) as Holdfast-Token`;
    super('token-invalid', text);
  }
}

/** Status and title by the code of the error. */
const PROBLEMS: Readonly<Record<string, readonly [status: number, title: string]>> = {
  'invalid-argument': [400, 'The request cannot be guarded'],
  'token-invalid': [400, 'This is not a fencing token'],
  'token-unsealed': [403, 'The token has no valid seal for this resource'],
  'wrong-lock': [403, 'The grant is of another lock'],
  stale: [409, 'A newer holder has acted'],
  'grant-lost': [409, 'The grant has ended'],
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
 * Converts a refusal of `run`, or `stale` from any guard, to an answer. Other errors become a bare `500`, because their
 * details may be secret.
 */
export function problemOf(error: unknown): Problem {
  if (!HoldfastError.is(error)) return INTERNAL;
  const { problem } = error as Partial<Refusal>;
  return problem ?? (error.code === 'stale' ? describeRefusal(error) : INTERNAL);
}

function describeRefusal(error: HoldfastError): Problem {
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
export function refusalOf(status: number, body: string): HoldfastError | undefined {
  if (status !== 409) return undefined;
  try {
    const { type, detail, token, mark, ...problem } = JSON.parse(body) as Record<string, unknown>;
    const outcome = problem.outcome === 'rejected' ? 'rejected' : 'unknown';
    if (type === 'urn:holdfast:grant-lost')
      return new HoldfastError('grant-lost', String(detail), { outcome });
    if (type !== 'urn:holdfast:stale') return undefined;
    const numbers = { token: parseToken(token), mark: parseToken(mark) };
    return new HoldfastError('stale', String(detail), { ...numbers, outcome });
  } catch {
    return undefined;
  }
}
