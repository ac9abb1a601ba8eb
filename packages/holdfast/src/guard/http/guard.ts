/** Guards the work that a request causes, independently of the framework and of paths. */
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

/** What the work of an admitted request can use. @beta */
export interface RequestHandle extends Omit<Acceptance, 'cancel' | 'leave'> {
  /** Only with `witnesses`: the body that the holder has signed. */
  readonly body?: Buffer | undefined;
}

/** @beta */
export interface HttpFenceOptions {
  /** What the request reads or changes. By default its lock has the same name. */
  readonly resource: string;
  /**
   * Gets the acknowledgement that `guardedService` requires: the response of node:http or Express, the reply of Fastify,
   * the context of Hono, or the `Headers` of a later `Response`.
   */
  readonly response?: AnyResponse | undefined;
  /** Lets reads without a grant pass, with the token 0. Other methods always need one. @default false */
  readonly publicReads?: boolean | undefined;
  /** @default 'reusable' */
  readonly rule?: TokenRule | undefined;
}

/** Opens a guard for request handlers. `marks` is a directory, which processes of one machine may share. @beta */
export async function guardHttp(
  marks: string | URL,
  options: HttpGuardOptions = {},
): Promise<HttpGuard> {
  checkGuardOptions(options, { ...TURNSTILE_OPTIONS, ...SIGNATURE_OPTIONS });
  if (
    !options.witnesses &&
    (options.origin ?? options.bodyBytesMax ?? options.unsignedHeaders) !== undefined
  ) {
    throw invalidArgument('origin, bodyBytesMax and unsignedHeaders need the option `witnesses`');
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
   * Raises the mark with the grant that the request carries, and runs the work. Requests with newer tokens wait until
   * the promise of `callback` has settled, even if the client has disconnected. Changes that `callback` has not awaited are not
   * protected. A refusal is an error that frameworks answer with the right status; see `problemOf`.
   */
  async withFence<T>(
    request: AnyRequest,
    callback: (handle: RequestHandle) => PromiseLike<T>,
    options: HttpFenceOptions,
  ): Promise<T> {
    if (typeof callback !== 'function')
      throw invalidCallbackError(`expected a function, got ${typeof callback}`);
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
        throw invalidCallbackError('the function returned no promise', 'unknown');
      return await working;
    } catch (error) {
      const { signal } = accepted;
      const thrown = isAbort(error, signal) ? rejection(signal.reason) : withUnknownOutcome(error);
      // Aborts the steps that still run: `Promise.all` does not wait for them when one has failed. After a success the
      // signal is not aborted, because a returned stream may need it.
      cancel();
      throw thrown;
    } finally {
      leave();
    }
  }

  /**
   * Refuses new calls, and waits for those that have begun, even if their clients have disconnected. Await it before
   * the process ends: another process would not know about the unfinished work.
   */
  close(): Promise<void> {
    return this.#turnstile.close();
  }

  [Symbol.asyncDispose](): Promise<void> {
    return this.close();
  }
}

/** A target without a rule is only fenced, whatever the method. Errors: those of `Turnstile.enter`, as a `rejection`. */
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
    // A read must not use up the token for a single-use write after it.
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
    'response: expected the response, reply or context of the request, or Headers',
  );
}

function invalidCallbackError(problem: string, outcome: Outcome = 'rejected'): HoldfastError {
  const text = `${problem}: write guard.withFence(request, async () => { … }, { resource, response }), and await each change in it`;
  return new HoldfastError('invalid-argument', text, { outcome });
}

/** Whether the work failed because its signal aborted: in `ensure()`, or in a call that received the signal. */
function isAbort(error: unknown, { aborted, reason }: AbortSignal): boolean {
  return aborted && (error === reason || (error as Error | undefined)?.cause === reason);
}
