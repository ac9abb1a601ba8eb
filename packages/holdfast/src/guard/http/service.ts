/** The holder's side of an HTTP guard: a `fetch` that sends the grant, and accepts only answers that a guard has fenced. */
import { abortable, type LinkedAbort, linkAbort } from '../../base/abort.ts';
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
import { tokenInSignedToken } from '../../model/signed-token.ts';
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
  /** Sends a signed token, for a guard that requires one. @default false */
  readonly sendSignedTokens?: boolean | undefined;
  /** Replaces the global `fetch`, for example to add a login. It must pass `init` on. With `witnesses` it runs after the signature, so put a login into the headers of each request. */
  readonly fetch?: ((request: Request, init: RequestInit) => Promise<Response>) | undefined;
}

interface Service extends GuardedServiceOptions {
  readonly url: URL;
  readonly verifier: GrantVerifier;
}

/**
 * Opens a service that is behind `guardHttp` or `guardProxy`. The work gets a `fetch` whose paths are relative to `url`.
 * The service decides which lock a request needs, and how long it waits for an earlier holder.
 * @beta
 */
export async function guardedService(
  url: string | URL,
  options: GuardedServiceOptions = {},
): Promise<Guard<typeof fetch>> {
  checkOptions(options, {
    locks: true,
    onReject: 'function',
    sendSignedTokens: 'boolean',
    fetch: 'function',
    witnesses: true,
  });
  if (!/^https?:\/\//i.test(`${url}`) || !URL.canParse(`${url}`)) {
    throw invalidArgument('expected the address of the service, such as http://HOST:PORT');
  }
  const verifier = new GrantVerifier('service', options);
  const service = { ...options, verifier, url: new URL(url) };
  if (checkWitnesses(options.witnesses)) checkSignedService(service);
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
    const requests = new Requests(service, grant, linkAbort(closing.signal, more.signal));
    try {
      requests.ensureOpen();
      return await callback((input, init) => requests.fetch(input, init));
    } finally {
      requests.end();
    }
  };
  const close = async (): Promise<void> =>
    closing.abort(new HoldfastError('closed', 'the guard has been closed'));
  return {
    withFence,
    withLock: withLockOf(options, withFence),
    close,
    [Symbol.asyncDispose]: close,
  };
}

function checkSignedService({ url, sendSignedTokens }: Service): void {
  if (sendSignedTokens)
    throw invalidArgument('a certified grant needs no signature: remove `sendSignedTokens`');
  if (url.protocol === 'https:' || /^(localhost|127(\.\d+){3}|\[::1\])$/.test(url.hostname)) return;
  throw invalidArgument(
    `with witnesses, use https: the network could forge the answers of ${url.origin}`,
  );
}

/** The requests of one call of `withFence`. */
class Requests {
  readonly #service: Service;
  readonly #grant: ParsedGrant;
  readonly #signal: AbortSignal;
  /** Signals stay linked until the work ends, because it reads the body of an answer after `fetch` has returned. */
  readonly #links: LinkedAbort[];
  /** The number of requests that may have changed something. */
  #writes = 0;
  #hasEnded = false;

  constructor(service: Service, grant: ParsedGrant, link: LinkedAbort) {
    this.#service = service;
    this.#grant = grant;
    this.#signal = link.signal;
    this.#links = [link];
  }

  async fetch(input: string | URL | Request, init: RequestInit = {}): Promise<Response> {
    const isRequest = input instanceof Request;
    const request = new Request(isRequest ? input : new URL(input, this.#service.url), init);
    const own = init.signal ?? (isRequest ? input.signal : undefined);
    const link = own && linkAbort(this.#signal, own);
    if (link) this.#links.push(link);
    const writes = SAFE_METHODS.includes(request.method) ? 0 : 1;
    this.#writes += writes;
    try {
      return await this.#send(request, link?.signal ?? this.#signal);
    } catch (thrown) {
      const error = HoldfastError.from(thrown);
      if (error.outcome === 'rejected') this.#writes -= writes;
      throw this.#writes > 0 ? withOutcome(error, 'unknown') : error;
    }
  }

  ensureOpen(): void {
    if (this.#signal.aborted) throw abortError(this.#signal, 'rejected');
    if (!this.#hasEnded) return;
    throw new HoldfastError('closed', 'the guarded work has already ended: await all of its steps');
  }

  end(): void {
    this.#hasEnded = true;
    for (const { unlink } of this.#links) unlink();
  }

  async #send(request: Request, signal: AbortSignal): Promise<Response> {
    const { url, verifier, witnesses, fetch: send = fetch } = this.#service;
    const { origin, pathname } = new URL(request.url);
    if (origin !== url.origin) {
      throw invalidArgument(`the grant goes only to ${url.origin}, not to ${origin}`);
    }
    this.ensureOpen();
    const { locks, holder, signed, token = tokenInSignedToken(signed!) } = this.#grant;
    const fail = (error: unknown): never => {
      throw verifier.reportError({ resource: locks?.[0] ?? pathname, token, holder }, error);
    };
    const outgoing = await this.#addGrant(request, signal).catch(fail);
    // A cached answer was not fenced, and a redirect could take the grant to another service.
    const init = { signal, cache: 'no-store', redirect: 'manual' } as const;
    const response = await send(outgoing, init).catch((cause) => {
      if (signal.aborted) throw abortError(signal, 'unknown');
      const text = `${origin} did not answer: ${errorMessage(cause)}`;
      throw new HoldfastError('unavailable', text, { outcome: 'unknown', cause });
    });
    const rejection = await readRejection(response);
    // The guard may refuse one copy of a signed request, and admit another.
    const isInDoubt = witnesses && !SAFE_METHODS.includes(request.method);
    if (rejection) fail(isInDoubt ? withOutcome(rejection, 'unknown') : rejection);
    const isFenced = response.headers.get(FENCED_HEADER) === `${token}`;
    if (isFenced && !REDIRECTS.includes(response.status)) return response;
    await response.body?.cancel().catch(() => {});
    throw unusableResponse(`${request.method} ${origin}${pathname}`, response.status);
  }

  async #addGrant(request: Request, signal: AbortSignal): Promise<Request> {
    const { witnesses, sendSignedTokens = false } = this.#service;
    if (!witnesses) {
      request.headers.set(TOKEN_HEADER, await headerOf(this.#grant, sendSignedTokens));
      return request;
    }
    this.#grant.ensureHeld?.();
    return await abortable(signRequest(request, certificationOf(this.#grant)), signal).catch(
      (error) => {
        throw signal.aborted ? abortError(signal, 'rejected') : error;
      },
    );
  }
}

/** Errors: `lock-lost`, and those of `Grant.signedToken`. */
async function headerOf(grant: ParsedGrant, isSignedToken: boolean): Promise<string> {
  const { locks: lock, live, ensureHeld, signed, ...data } = grant;
  ensureHeld?.();
  if (isSignedToken && live?.signedToken) return (await live.signedToken()).signed;
  return signed ?? formatGrant({ lock, ...data });
}

const REDIRECTS = [301, 302, 303, 307, 308];

function unusableResponse(request: string, status: number): HoldfastError {
  const problem = REDIRECTS.includes(status)
    ? 'a grant follows no redirect: use the final address'
    : 'no guard has acknowledged the grant: the request must pass guardProxy, or guard.withFence with the option `response`';
  const text = `${request} was answered with ${status}, and ${problem}`;
  const code = status >= 500 ? 'unavailable' : 'unsupported';
  return new HoldfastError(code, text, { outcome: 'unknown' });
}
