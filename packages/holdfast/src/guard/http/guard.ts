/** Guards the code inside a request handler, regardless of framework or routing. */
import type { IncomingHttpHeaders } from 'node:http';
import { HoldfastError, invalidArgument, type Outcome } from '../../model/errors.ts';
import { checkOptions } from '../../model/options.ts';
import { checkRule, NO_MARK, type TokenRule } from '../fence.ts';
import {
  type Acceptance,
  TURNSTILE_OPTIONS,
  Turnstile,
  type TurnstileOptions,
} from '../gate/turnstile.ts';
import type { SignedUse } from '../grants/certified-grant.ts';
import { checkGuardOptions } from '../grants/guard-options.ts';
import { FileMarks, type MarkStore } from '../marks/mark-store.ts';
import { SAFE_METHODS } from './headers.ts';
import { rejection, withUnknownOutcome } from './problems.ts';
import { type AnyRequest, headersOf } from './request.ts';
import { checkResource, type Target } from './routes.ts';
import { RequestVerifier, SIGNATURE_OPTIONS, type SignatureOptions } from './signatures.ts';
import { FENCED_HEADER, presentedIn, TOKEN_HEADER } from './tokens.ts';

/** @beta */
export interface HttpGuardOptions extends TurnstileOptions, SignatureOptions {}

/** @beta */
export type SetHeader = (name: string, value: string) => unknown;
/** @beta */
export type AnyResponse = { setHeader: SetHeader } | { header: SetHeader } | Headers;

/** What your callback receives once a request is accepted. @beta */
export interface RequestHandle extends Omit<Acceptance, 'cancel' | 'leave'> {
  /** The request body that the holder signed. Only set when the guard uses `witnesses`. */
  readonly body?: Buffer | undefined;
}

/** @beta */
export interface HttpFenceOptions {
  /** The resource that the request reads or changes. By default, its lock has the same name. */
  readonly resource: string;
  /**
   * Where to set the acknowledgment header that `guardedService` requires. Pass the response in
   * node:http or Express, the reply in Fastify, the context in Hono, or the `Headers` for a
   * `Response` that you create later.
   */
  readonly response?: AnyResponse | undefined;
  /**
   * Allows read requests without a grant, and gives them token 0. Other HTTP methods always need a
   * grant.
   * @default false
   */
  readonly publicReads?: boolean | undefined;
  /** Whether a fencing token can be used for many requests or only one. @default 'reusable' */
  readonly rule?: TokenRule | undefined;
}

/**
 * Opens a guard that protects your request handlers from stale lock holders. `marks` is the
 * directory for its high-water marks, which processes on the same machine can share.
 * @beta
 */
export async function guardHttp(
  marks: string | URL,
  options: HttpGuardOptions = {},
): Promise<HttpGuard> {
  checkGuardOptions(options, { ...TURNSTILE_OPTIONS, ...SIGNATURE_OPTIONS });
  if (
    !options.witnesses &&
    (options.origin ?? options.bodyBytesMax ?? options.unsignedHeaders) !== undefined
  ) {
    throw invalidArgument(
      'The `origin`, `bodyBytesMax`, and `unsignedHeaders` options require the `witnesses` option.',
    );
  }
  return new HttpGuard(FileMarks.open(marks, options), options);
}

/** @beta */
export class HttpGuard {
  readonly #turnstile: Turnstile;
  readonly #signatures: RequestVerifier | undefined;

  /** @internal */
  constructor(marks: MarkStore, options: HttpGuardOptions = {}) {
    this.#turnstile = new Turnstile(marks, options);
    const { witnesses } = options;
    this.#signatures =
      witnesses && new RequestVerifier(witnesses, options, this.#turnstile.verifier.clock);
  }

  /**
   * Checks the request's fencing token, fences off earlier holders, and runs the callback. Requests
   * with newer tokens wait until the callback's promise settles, even if the client has
   * disconnected. Changes that the callback doesn't await aren't protected.
   *
   * If the request is rejected, this throws an error that frameworks turn into the right HTTP
   * status. To build the response yourself, use `problemOf`.
   */
  async withFence<T>(
    request: AnyRequest,
    callback: (handle: RequestHandle) => PromiseLike<T>,
    options: HttpFenceOptions,
  ): Promise<T> {
    if (typeof callback !== 'function')
      throw invalidCallbackError(`The callback must be a function, but got ${typeof callback}`);
    checkOptions(options, {
      resource: 'string',
      response: true,
      publicReads: 'boolean',
      rule: true,
    });
    const { resource, response, publicReads } = options;
    const target = { resource, rule: checkRule(options.rule) };
    const setHeader = response && headerSetter(response);
    const parts = { headers: headersOf(request), method: request.method };
    if (publicReads && isRead(parts) && !parts.headers[TOKEN_HEADER]) {
      const { signal } = new AbortController();
      return await callback({
        resource,
        token: NO_MARK,
        holder: undefined,
        signal,
        ensure: () => {},
      });
    }
    const signed =
      this.#signatures &&
      (await this.#signatures.verify(request).catch((error) => {
        throw rejection(
          this.#turnstile.verifier.reportError({ resource, holder: undefined }, error),
        );
      }));
    const { cancel, leave, ...accepted } = await acceptRequest(
      this.#turnstile,
      { ...parts, ...signed },
      target,
    );
    try {
      setHeader?.(FENCED_HEADER, `${accepted.token}`);
      const working = callback(signed ? { ...accepted, body: signed.body } : accepted);
      if (typeof working?.then !== 'function')
        throw invalidCallbackError("The callback didn't return a promise", 'unknown');
      return await working;
    } catch (error) {
      const { signal } = accepted;
      const thrown = isAbort(error, signal) ? rejection(signal.reason) : withUnknownOutcome(error);
      // Abort any steps that are still running, because `Promise.all` doesn't wait for the rest
      // when one fails. We don't abort on success, because a returned stream may still need the
      // signal.
      cancel();
      throw thrown;
    } finally {
      leave();
    }
  }

  /**
   * Rejects new calls and waits for running ones, even if their clients have disconnected. Await
   * this before the process exits, or other processes won't know about its unfinished operations.
   */
  close(): Promise<void> {
    return this.#turnstile.close();
  }

  [Symbol.asyncDispose](): Promise<void> {
    return this.close();
  }
}

/**
 * Checks a request's grant. If the target has no rule, this only fences, regardless of the HTTP
 * method. Errors from `Turnstile.enter` are wrapped with `rejection`.
 */
export async function acceptRequest(
  turnstile: Turnstile,
  request: AnyRequest<IncomingHttpHeaders> & { readonly use?: SignedUse },
  { resource, rule }: Pick<Target, 'resource'> & Partial<Target>,
): Promise<Acceptance> {
  try {
    const presented = turnstile.verifier.reporting(resource, () => {
      checkResource(resource);
      return request.use ?? presentedIn(request.headers, turnstile.lockOf(resource));
    });
    // A read must not use up the token that a later single-use write needs.
    const isFence = !rule || (rule === 'reusable' && isRead(request));
    return await turnstile.enter(presented, resource, isFence ? 'fence' : rule);
  } catch (error) {
    throw rejection(error);
  }
}

function isRead({ method = '' }: AnyRequest): boolean {
  return SAFE_METHODS.includes(method);
}

function headerSetter(response: AnyResponse): SetHeader {
  if ('setHeader' in response) return (name, value) => response.setHeader(name, value);
  if ('header' in response) return (name, value) => response.header(name, value);
  if ('set' in response) return (name, value) => response.set(name, value);
  throw invalidArgument(
    "The `response` option must be your framework's response, reply, or context object, or a `Headers` object.",
  );
}

function invalidCallbackError(problem: string, outcome: Outcome = 'rejected'): HoldfastError {
  const text = `${problem}. Call \`guard.withFence(request, async () => { … }, { resource, response })\`, and await every change inside the callback.`;
  return new HoldfastError('invalid-argument', text, { outcome });
}

/**
 * Whether the callback failed because its signal aborted, either in `ensure()` or in a call that
 * was given the signal.
 */
function isAbort(error: unknown, { aborted, reason }: AbortSignal): boolean {
  return aborted && (error === reason || (error as Error | undefined)?.cause === reason);
}
