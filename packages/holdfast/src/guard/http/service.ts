/**
 * The client side of an HTTP guard: a `fetch` that sends the grant, and only accepts responses that
 * a guard has acknowledged.
 */
import { abortable, linkAbort } from '../../base/abort.ts';
import { checkWitnesses } from '../../model/certification.ts';
import {
  abortError,
  errorMessage,
  HoldfastError,
  invalidArgument,
  withOutcome,
} from '../../model/errors.ts';
import { formatGrant } from '../../model/grant.ts';
import { checkOptions } from '../../model/options.ts';
import { certificationOf } from '../grants/certified-grant.ts';
import { GrantVerifier } from '../grants/grant-verifier.ts';
import type { GuardOptions, WitnessOption } from '../grants/guard-options.ts';
import { type ParsedGrant, parsePresented } from '../grants/presented-grant.ts';
import { type Guard, withLockOf } from '../guard.ts';
import { SAFE_METHODS } from './headers.ts';
import { readRejection } from './problems.ts';
import { signRequest } from './signatures.ts';
import { FENCED_HEADER, TOKEN_HEADER } from './tokens.ts';

/** @beta */
export interface GuardedServiceOptions
  extends Pick<GuardOptions, 'locks' | 'onReject'>,
    WitnessOption {
  /**
   * Replaces the global `fetch`, for example to add authentication. It must forward `init`. With
   * `witnesses`, it runs after the request is signed, so put credentials in each request's headers
   * instead.
   */
  readonly fetch?: ((request: Request, init: RequestInit) => Promise<Response>) | undefined;
}

interface Service extends GuardedServiceOptions {
  readonly url: URL;
  readonly verifier: GrantVerifier;
}

/**
 * Creates a client for a service that's behind `guardHttp` or `guardProxy`. Your callback gets a
 * `fetch` that sends the grant and resolves paths relative to `url`. The service decides which lock
 * a request needs, and how long to wait for an earlier holder.
 * @beta
 */
export async function guardedService(
  url: string | URL,
  options: GuardedServiceOptions = {},
): Promise<Guard<typeof fetch>> {
  checkOptions(options, {
    locks: true,
    onReject: 'function',
    fetch: 'function',
    witnesses: true,
  });
  if (!/^https?:\/\//i.test(`${url}`) || !URL.canParse(`${url}`)) {
    throw invalidArgument("Expected the service's URL, such as http://HOST:PORT.");
  }
  const verifier = new GrantVerifier('service', options);
  const service = { ...options, verifier, url: new URL(url) };
  if (checkWitnesses(options.witnesses)) ensureSecure(service.url);
  const closing = new AbortController();
  const withFence: Guard<typeof fetch>['withFence'] = async (presented, callback, more = {}) => {
    checkOptions(more, { lock: 'string', waitTimeout: true, signal: true });
    const grant = parsePresented(presented);
    if (options.witnesses) certificationOf(grant);
    if (more.lock !== undefined) {
      // Only the service knows which kind of lock it needs.
      const kind = grant.kind as GuardOptions['kind'];
      await new GrantVerifier('service', { ...options, kind, witnesses: undefined }).verify(
        presented,
        { lock: more.lock },
      );
    }
    const { signal, unlink } = linkAbort(closing.signal, more.signal);
    const requests = new Requests(service, grant, signal);
    requests.ensureOpen();
    try {
      return await callback((input, init) => requests.fetch(input, init));
    } catch (error) {
      // Nothing rolls back what the callback did before it failed.
      throw withOutcome(error, 'unknown');
    } finally {
      requests.end();
      unlink();
    }
  };
  const close = async (): Promise<void> =>
    closing.abort(new HoldfastError('closed', 'The guard has been closed.'));
  return {
    withFence,
    withLock: withLockOf(options, withFence),
    close,
    [Symbol.asyncDispose]: close,
  };
}

function ensureSecure(url: URL): void {
  if (url.protocol === 'https:' || /^(localhost|127(\.\d+){3}|\[::1\])$/.test(url.hostname)) return;
  throw invalidArgument(
    `Use HTTPS with witnesses. Otherwise, an attacker on the network could forge responses from ${url.origin}.`,
  );
}

/** The requests made during one `withFence` call. */
class Requests {
  readonly #service: Service;
  readonly #grant: ParsedGrant;
  readonly #signal: AbortSignal;
  #hasEnded = false;

  constructor(service: Service, grant: ParsedGrant, signal: AbortSignal) {
    this.#service = service;
    this.#grant = grant;
    this.#signal = signal;
  }

  async fetch(input: string | URL | Request, init: RequestInit = {}): Promise<Response> {
    const isRequest = input instanceof Request;
    const request = new Request(isRequest ? input : new URL(input, this.#service.url), init);
    const own = init.signal ?? (isRequest ? input.signal : undefined);
    // We can't use `linkAbort`, because we don't know when the caller is done reading the response.
    const signal = own ? AbortSignal.any([this.#signal, own]) : this.#signal;
    try {
      return await this.#send(request, signal);
    } catch (error) {
      throw HoldfastError.from(error);
    }
  }

  ensureOpen(): void {
    if (this.#signal.aborted) throw abortError(this.#signal, 'rejected');
    if (!this.#hasEnded) return;
    throw new HoldfastError(
      'closed',
      "This `fetch` can't be used after its callback has finished. Await every request inside the callback.",
    );
  }

  end(): void {
    this.#hasEnded = true;
  }

  async #send(request: Request, signal: AbortSignal): Promise<Response> {
    const { url, verifier, witnesses, fetch: send = fetch } = this.#service;
    const { origin, pathname } = new URL(request.url);
    if (origin !== url.origin) {
      throw invalidArgument(
        `Can't send a request to ${origin}, because this client only sends its grant to ${url.origin}.`,
      );
    }
    this.ensureOpen();
    const { locks, holder, token } = this.#grant;
    const fail = (error: unknown): never => {
      throw verifier.reportError({ resource: locks[0]!, token, holder }, error);
    };
    const outgoing = await this.#addGrant(request, signal).catch(fail);
    // A cached response wouldn't be fenced, and a redirect could leak the grant to another service.
    const init = { signal, cache: 'no-store', redirect: 'manual' } as const;
    const response = await send(outgoing, init).catch((cause) => {
      if (signal.aborted) throw abortError(signal, 'unknown');
      const text = `${origin} didn't respond: ${errorMessage(cause)}`;
      throw new HoldfastError('unavailable', text, { outcome: 'unknown', cause });
    });
    const rejection = await readRejection(response);
    // If a signed request was duplicated, the guard may have rejected this copy and accepted the
    // other.
    const isInDoubt = witnesses && !SAFE_METHODS.includes(request.method);
    if (rejection) fail(isInDoubt ? withOutcome(rejection, 'unknown') : rejection);
    const isFenced = response.headers.get(FENCED_HEADER) === `${token}`;
    if (isFenced && !REDIRECTS.includes(response.status)) return response;
    await response.body?.cancel().catch(() => {});
    throw unusableResponse(`${request.method} ${origin}${pathname}`, response.status);
  }

  async #addGrant(request: Request, signal: AbortSignal): Promise<Request> {
    this.#grant.ensureHeld?.();
    if (!this.#service.witnesses) {
      const { locks: lock, live, ensureHeld, ...data } = this.#grant;
      request.headers.set(TOKEN_HEADER, formatGrant({ lock, ...data }));
      return request;
    }
    return await abortable(signRequest(request, certificationOf(this.#grant)), signal).catch(
      (error) => {
        throw signal.aborted ? abortError(signal, 'rejected') : error;
      },
    );
  }
}

const REDIRECTS = [301, 302, 303, 307, 308];

function unusableResponse(request: string, status: number): HoldfastError {
  const problem = REDIRECTS.includes(status)
    ? "requests with a grant don't follow redirects. Use the final URL."
    : 'no guard acknowledged the grant. Put the service behind `guardProxy`, or have it call `guard.withFence` with the `response` option.';
  const text = `${request} returned ${status}, but ${problem}`;
  const code = status >= 500 ? 'unavailable' : 'unsupported';
  return new HoldfastError(code, text, { outcome: 'unknown' });
}
