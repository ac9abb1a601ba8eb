/**
 * Prevents caches from serving old content after a purge. The agent is a proxy between the caches
 * and their origin.
 *
 * For each page, it keeps a *floor*: the newest fencing token that has purged the page. It rejects
 * purges below the floor, and keeps older content out of the caches. The origin uses the
 * `Holdfast-Token` header to say which token a page was written with. Once a page has a floor,
 * responses without that header are forwarded but not cached.
 *
 * Purges can arrive out of order, and a response that was fetched before a purge can arrive after
 * it. To handle that, a purge has four steps:
 *
 * 1. Durably raise the floor.
 * 2. Cut off older responses on their way to the caches, and wait for any that a cache could still
 *    store.
 * 3. Purge each cache.
 * 4. Fetch the page through each cache. If a cache had received an old response but hadn't stored
 *    it yet, the old content shows up here, and that cache is purged again.
 *
 * A holder can change a page twice with the same token, so each purge also gets a random ID.
 * Responses that are requested after the purge carry that ID in the `Holdfast-Purge` header.
 */
import { request as httpRequest, type IncomingMessage, type ServerResponse } from 'node:http';
import { unescape as decode } from 'node:querystring';
import { toHex } from '../../base/bytes.ts';
import { waitAtMost } from '../../base/clock.ts';
import { systemRandom } from '../../base/node/system.ts';
import { type Duration, parseDuration } from '../../model/duration.ts';
import { HoldfastError, invalidArgument } from '../../model/errors.ts';
import { NAME_LENGTH_MAX } from '../../model/names.ts';
import { checkOptions } from '../../model/options.ts';
import { parseToken, type Token } from '../../model/token.ts';
import { attempts } from '../attempts.ts';
import { GrantVerifier } from '../grants/grant-verifier.ts';
import {
  checkGuardOptions,
  ensureNoPruning,
  ensureNotSemaphore,
  type GuardOptions,
  lockOf,
} from '../grants/guard-options.ts';
import type { PresentedGrant } from '../grants/presented-grant.ts';
import { rejectGrant, type VerifiedGrant } from '../grants/verified-grant.ts';
import { respond, waitForPipeline } from '../http/connection.ts';
import {
  endToEndHeaders,
  type ForwardedRequest,
  forwardedRequest,
  methodOverrides,
  SAFE_METHODS,
  toHeaderList,
} from '../http/headers.ts';
import { rejection } from '../http/problems.ts';
import { onResponse } from '../http/proxy.ts';
import {
  isPlain,
  originForm,
  pathAsSent,
  serviceAddress,
  withoutLastSlash,
} from '../http/target.ts';
import { presentedIn, TOKEN_HEADER } from '../http/tokens.ts';
import { forwardBody, OWN_CONNECTION } from '../http/upload.ts';
import { FileMarks, type MarkStore } from '../marks/mark-store.ts';
import { Refills } from './refills.ts';

/** A cache in front of the agent. @beta */
export interface CacheTarget {
  /** The cache's URL, such as `http://127.0.0.1:6081`. */
  readonly url: string;
  /** Removes a path from the cache. */
  purge(path: string): Promise<void>;
  /**
   * Whether `purge` removes every variant of a page (see the `Vary` header). If it doesn't, the
   * agent prevents the caches from storing responses with `Vary`.
   * @default false
   */
  readonly purgesVariants?: boolean;
}

/** @beta */
export interface CacheGuardOptions extends Omit<GuardOptions, 'markRetention'> {
  /** The directory where the guard stores its high-water marks. */
  readonly marks: string | URL;
  readonly caches: readonly CacheTarget[];
  /**
   * How long to keep retrying a cache's purge before failing. The last attempt can run past this
   * timeout.
   * @default '20s'
   */
  readonly purgeTimeout?: Duration | undefined;
}

export type CacheAgentOptions = Omit<CacheGuardOptions, 'marks'> & { readonly origin: string };

/** The header with a purge's original token, for when a later holder retries that purge. */
export const FLOOR_HEADER = 'holdfast-floor';
/** Distinguishes a confirmed purge from a `204` sent by the origin or another service. */
export const CONFIRMED_HEADER = 'holdfast-purged';
const PURGE_HEADER = 'holdfast-purge';
/**
 * The key that a cache would store the response under. It can differ from the request target, which
 * nginx may rewrite or normalize.
 */
const CACHE_KEY_HEADER = 'holdfast-cache-key';
/**
 * A cache sends this header to make purges wait until it has stored the response. See `refills.ts`.
 */
const STORES_LATE_HEADER = 'holdfast-stores-late';
/**
 * The `Cache-Control` directives that allow caching the response to a request with `Authorization`.
 */
const SHARED = /(^|,)\s*(public|s-maxage|must-revalidate)\s*(=|,|$)/i;
/** A healthy cache finishes handling old responses within this time. */
const CUT_MS = 200;
const TIMEOUT_MS = 10_000;

/**
 * Creates an agent that sits between your caches and their origin, and keeps purged content from
 * being cached again.
 *
 * `origin` is the site that fills the caches, such as `http://127.0.0.1:8080`. The agent replaces
 * the client's `Host` header with the origin's host, because the caches keep one entry per path.
 * @beta
 */
export async function guardCache(origin: string, options: CacheGuardOptions): Promise<CacheAgent> {
  checkGuardOptions(options, { marks: true, caches: true, purgeTimeout: true });
  ensureNotSemaphore(options, 'pages');
  ensureNoPruning(options, 'a page keeps its old fencing token until it changes');
  checkCaches(options.caches);
  if (serviceAddress(origin).protocol !== 'http:') {
    throw invalidArgument('`origin` must be an http:// URL.');
  }
  return new CacheAgent(FileMarks.open(options.marks), { ...options, origin });
}

/** @beta */
export class CacheAgent {
  readonly #verifier: GrantVerifier;
  readonly #marks: MarkStore;
  readonly #options: CacheAgentOptions;
  readonly #purgeMs: number;
  readonly #floors = new Map<string, Token>();
  /** The ID of each path's latest purge. */
  readonly #purges = new Map<string, string>();
  readonly #refills = new Refills();

  /** @internal */
  constructor(marks: MarkStore, options: CacheAgentOptions) {
    this.#purgeMs = parseDuration(options.purgeTimeout ?? '20s', 'purgeTimeout');
    this.#verifier = new GrantVerifier('cache', options);
    this.#marks = marks;
    this.#options = options;
  }

  /**
   * Purges a path, and resolves once no cache serves older content for it. It's safe to retry with
   * the same token.
   *
   * Throws `unavailable` if a cache may still serve old content. The token has already been
   * recorded at that point, but you need to retry the purge. `details.caches` lists the caches that
   * haven't confirmed it. Can also throw `stale-token` or `invalid-token`.
   *
   * To retry an earlier holder's purge, pass your own grant, and set `floor` to the earlier token.
   * Without `floor`, the current content would be treated as old until it's written again.
   */
  async purge(
    presented: PresentedGrant,
    target: string,
    options: { readonly floor?: Token | string | undefined } = {},
  ): Promise<void> {
    checkOptions(options, { floor: true });
    const { floor } = options;
    const path = purgeablePath(target);
    const [verified] = await this.#verifier.verify(presented, {
      resource: path,
      storedLock: this.#lockOf(path).lock,
    });
    const grant = floor === undefined ? verified : withFloor(verified, parseToken(floor));
    const atMs = this.#verifier.clock.wall();
    const { accepted, mark } = await this.#marks.raise(grant, 'reusable', atMs);
    if (!accepted) throw this.#verifier.reportRejected(grant, mark);
    this.#raiseFloor(path, grant.token);
    this.#purges.set(path, toHex(systemRandom.bytes(16)));
    await this.#removeOld(path, grant.token);
    this.#verifier.reportAccepted(grant);
  }

  async floor(target: string): Promise<Token> {
    return (await this.#marks.mark(purgeablePath(target))).token;
  }

  /** The request listener that your caches use as their backend. */
  async serve(request: IncomingMessage, response: ServerResponse): Promise<void> {
    response.on('error', () => {});
    if (!(await waitForPipeline(response))) return void request.socket.destroy();
    try {
      const path = pagePath(request.url ?? '/');
      const parts = forwardedRequest(request);
      this.#raiseFloor(path, (await this.#marks.mark(path)).token);
      // The response has already emitted `close`, so nothing would clean up a refill that starts now.
      if (response.destroyed) return;
      this.#refills.onRequest(request.socket);
      // A purge has closed this connection, so we can't respond.
      if (!request.socket.writable) return void request.socket.destroy();
      this.#refill(path, request, response, parts);
    } catch (error) {
      respond(request, response, rejection(error).problem);
    }
  }

  /**
   * The request listener for purges. It accepts `POST /path` or `PURGE /path`, with a
   * `Holdfast-Token` header and an optional `Holdfast-Floor` header.
   */
  async control(request: IncomingMessage, response: ServerResponse): Promise<void> {
    const { url = '/' } = request;
    if (!(await waitForPipeline(response))) return;
    try {
      const { [FLOOR_HEADER]: text } = request.headers;
      const { presented, floor } = this.#verifier.reporting(pathAsSent(url), () => ({
        presented: presentedIn(request.headers, this.#lockOf(purgeablePath(url))),
        floor: text === undefined ? undefined : parseToken(text),
      }));
      await this.purge(presented, url, { floor });
      respond(request, response, { status: 204, headers: { [CONFIRMED_HEADER]: '1' }, body: '' });
    } catch (error) {
      // A 503 is fine here, because a purge is always safe to retry.
      respond(request, response, rejection(error).problem);
    }
  }

  /** Closes the agent. Close the servers that use `serve` and `control` first. */
  close(): Promise<void> {
    return this.#marks.close();
  }

  [Symbol.asyncDispose](): Promise<void> {
    return this.close();
  }

  #lockOf(path: string): ReturnType<typeof lockOf> {
    return lockOf(this.#options, lockNameOfPage(path));
  }

  #raiseFloor(path: string, token: Token): void {
    if (token > (this.#floors.get(path) ?? 0)) this.#floors.set(path, token);
  }

  #refill(
    path: string,
    request: IncomingMessage,
    response: ServerResponse,
    { headers, hasBody }: ForwardedRequest,
  ): void {
    headers.host = new URL(this.#options.origin).host;
    const isRead = SAFE_METHODS.includes(request.method ?? '');
    // Make reads unconditional. An origin that compares timestamps in whole seconds could respond
    // with "not modified", and the cache would then reuse a purged page.
    if (isRead) for (const name of ['if-none-match', 'if-modified-since']) delete headers[name];
    // The agent doesn't guard writes, so they keep their conditional headers and method overrides.
    else Object.assign(headers, methodOverrides(request));
    const purge = this.#purges.get(path);
    const out = httpRequest(this.#options.origin, {
      path: originForm(request.url ?? '/'),
      method: request.method,
      agent: OWN_CONNECTION,
      headers: toHeaderList(headers),
    });
    response.once('close', () => out.destroy());
    const fail = (): void => {
      if (response.headersSent) response.destroy();
      else if (!response.destroyed) respond(request, response, badGateway());
    };
    const relay = (incoming: IncomingMessage): void => {
      incoming.once('error', () => response.destroy());
      const headers = endToEndHeaders(incoming);
      const floor = this.#floors.get(path) ?? 0;
      // Writes and requests with a query string aren't checked against the floor or cached.
      // Withholding a write's response would make the client retry it, and a query can select
      // different content than the purged page.
      const isCompared = isRead && !hasQuery(request.url ?? '/');
      const version = isCompared ? versionOf(incoming.headers[TOKEN_HEADER]) : undefined;
      // Caches store other spellings, queries, and variants as separate entries, which a purge
      // doesn't remove.
      const { [CACHE_KEY_HEADER]: key = request.url } = request.headers;
      const isExact = key === request.url && key === encodeURI(path) && canBePurged(path);
      const isPurgeable = isRead && isExact && (!headers.vary || this.#purgesVariants());
      const isStorable =
        isPurgeable && (version !== undefined || floor === 0) && isShareable(request, incoming);
      if (!isStorable) {
        headers['cache-control'] = 'no-store';
        // Remove `X-Accel-Expires` too, because nginx would prefer it to `Cache-Control`.
        delete headers['x-accel-expires'];
      }
      const isBeforePurge = purge !== this.#purges.get(path);
      if (version !== undefined && (version < floor || (version === floor && isBeforePurge))) {
        incoming.destroy();
        respond(request, response, tooOld(version, floor));
        return;
      }
      // Content without a token counts as older than every purge.
      const mayBeStoredLate = isStorable && STORES_LATE_HEADER in request.headers;
      const refill = { version: version ?? 0, incoming, response, mayBeStoredLate };
      if (isStorable || version !== undefined) this.#refills.add(path, refill);
      if (purge !== undefined) headers[PURGE_HEADER] = purge;
      response.writeHead(incoming.statusCode ?? 502, toHeaderList(headers));
      incoming.pipe(response);
    };
    onResponse(out, relay, fail);
    if (hasBody) forwardBody(request, out);
    else out.end();
  }

  #purgesVariants(): boolean {
    return this.#options.caches.every(({ purgesVariants }) => purgesVariants);
  }

  /**
   * Runs steps 2 to 4 from the file header. A cache that's slow to finish with an old response
   * doesn't delay purging the others.
   */
  async #removeOld(path: string, token: Token): Promise<void> {
    const { caches } = this.#options;
    const cutting = this.#refills.cut(path, token);
    const isCutWithin = async (ms: number): Promise<boolean> => {
      let isCut = false;
      await waitAtMost(
        this.#verifier.clock,
        ms,
        cutting.then(() => (isCut = true)),
      );
      return isCut;
    };
    if (!(await isCutWithin(CUT_MS))) {
      const purging = this.#purgeCaches(path, token);
      const [isCut] = await Promise.all([isCutWithin(this.#purgeMs), purging.catch(() => {})]);
      // This error takes precedence over a failed purge, because it names all caches.
      if (!isCut) throw stillStoring(path, caches);
      await purging;
    }
    await this.#purgeCaches(path, token);
  }

  async #purgeCaches(path: string, token: Token): Promise<void> {
    const purges = this.#options.caches.map(async (cache) => {
      const reason = await this.#purgeCache(cache, path, token);
      return reason === undefined ? [] : { url: cache.url, reason };
    });
    const unconfirmed = (await Promise.all(purges)).flat();
    const [first] = unconfirmed;
    if (!first) return;
    const { url, reason } = first;
    const others = unconfirmed.length > 1 ? ` and ${unconfirmed.length - 1} others` : '';
    throw new HoldfastError(
      'unavailable',
      `The cache ${url}${others} may still have old content for ${path}. Retry the purge. Cause: ${reason}`,
      { outcome: 'unknown', cause: reason, caches: unconfirmed.map((cache) => cache.url) },
    );
  }

  /** Returns the reason that the cache didn't confirm the purge, or `undefined` if it did. */
  async #purgeCache(cache: CacheTarget, path: string, token: Token): Promise<unknown> {
    let reason: unknown;
    for await (const _ of attempts(this.#verifier.clock, this.#purgeMs)) {
      try {
        // A delayed or retried purge must not remove newer content, because a lagging origin could
        // replace it with older content. If this check fails, for example because the origin hangs,
        // purge anyway in case the cache has an old variant.
        const before = await servedVersion(cache, path, TIMEOUT_MS).catch(() => undefined);
        if (before?.served !== undefined && before.served > token) return undefined;
        await cache.purge(path);
        // Allow extra time, because the cache now has to fetch the page from the origin.
        const { served, purge } = await servedVersion(
          cache,
          path,
          Math.max(TIMEOUT_MS, this.#purgeMs),
        );
        if (served === undefined || served > token) return undefined;
        if (served === token && purge === this.#purges.get(path)) return undefined;
        reason = `it still serves ${served ? `token ${served}` : 'content without Holdfast-Token'}`;
      } catch (error) {
        reason = error;
      }
    }
    return reason;
  }
}

function checkCaches(caches: readonly CacheTarget[]): void {
  if (Array.isArray(caches) && caches.every((cache) => typeof cache?.purge === 'function')) return;
  const text = "`caches` must be an array such as [varnishCache('http://127.0.0.1:6081')].";
  throw invalidArgument(text);
}

/** Normalizes a path, so that a page's floor applies to all of its common spellings. */
function pagePath(target: string): string {
  const [path = ''] = originForm(target).split('?', 1);
  return withoutLastSlash(decode(path).replace(/\/+/g, '/'));
}

function hasQuery(target: string): boolean {
  return /\?./.test(target);
}

function canBePurged(path: string): boolean {
  return path.length <= NAME_LENGTH_MAX && isPlain(path);
}

/** Returns the normalized path. Throws `invalid-argument` for a path that's never cached. */
export function purgeablePath(target: string): string {
  const path = pagePath(target);
  const shown = JSON.stringify(target.slice(0, 200));
  if (!path.startsWith('/')) {
    throw invalidArgument(`${shown} isn't a path. It must start with a slash.`);
  }
  if (canBePurged(path) && !hasQuery(target)) return path;
  const text = `The path ${shown} is never cached, so it doesn't need to be purged. Paths aren't cached if they have a query string, are longer than ${NAME_LENGTH_MAX} characters, or contain characters other than letters, digits, spaces, and _ - . : @ ~.`;
  throw invalidArgument(text);
}

/**
 * Returns the `{name}` for a page's lock. The leading slash is dropped, because lock names can't
 * start with one. `(home)` can't collide with another page, because purgeable paths don't contain
 * parentheses.
 */
export function lockNameOfPage(target: string): string {
  return purgeablePath(target).slice(1) || '(home)';
}

/**
 * Sets the grant's token to the token of the purge it's retrying. This mutates the grant, because a
 * copy has no trace span.
 */
function withFloor(grant: VerifiedGrant, floor: Token): VerifiedGrant {
  if (floor === grant.token) return grant;
  // Several later holders can retry the same purge, so don't compare their sessions.
  if (floor < grant.token) return Object.assign(grant, { token: floor, session: undefined });
  const text = `A grant with fencing token ${grant.token} can't purge content up to the newer token ${floor}.`;
  return rejectGrant(grant, invalidArgument(text));
}

/**
 * Returns the token of the content that a cache serves, and the ID of the last purge before it was
 * fetched. If the content has no token, `served` is `undefined` when it isn't cacheable. Otherwise
 * it's 0, because that content must have been cached before the purge.
 */
async function servedVersion(
  cache: CacheTarget,
  path: string,
  timeoutMs: number,
): Promise<{ readonly served: Token | undefined; readonly purge?: string | null }> {
  const signal = AbortSignal.timeout(Math.min(Math.ceil(timeoutMs), 2 ** 31 - 1));
  // Don't follow redirects, because the redirect itself is what's cached for this path.
  const url = new URL(encodeURI(path), cache.url);
  const { headers, body } = await fetch(url, { signal, redirect: 'manual' });
  // Discard the body and ignore its errors, because a page with a broken or very long body still
  // has to be purged.
  await body?.pipeTo(new WritableStream()).catch(() => {});
  const version = versionOf(headers.get(TOKEN_HEADER));
  if (version !== undefined) return { served: version, purge: headers.get(PURGE_HEADER) };
  return { served: headers.get('cache-control')?.includes('no-store') ? undefined : 0 };
}

/**
 * The response to a request with `Authorization` is private unless its `Cache-Control` says
 * otherwise (RFC 9111, 3.5). The agent enforces this because nginx would cache it anyway.
 */
function isShareable(request: IncomingMessage, { headers }: IncomingMessage): boolean {
  if (request.headers.authorization === undefined) return true;
  return SHARED.test(headers['cache-control'] ?? '');
}

/** A header that is not a valid token is treated as absent. */
function versionOf(version: unknown): Token | undefined {
  if (typeof version !== 'string') return undefined;
  try {
    return parseToken(version);
  } catch {
    return undefined;
  }
}

/** Lists every cache, because the agent can't tell which one a connection belongs to. */
function stillStoring(path: string, caches: readonly CacheTarget[]): HoldfastError {
  const text = `A cache received old content for ${path} and may still store it. Retry the purge.`;
  return new HoldfastError('unavailable', text, {
    outcome: 'unknown',
    caches: caches.map(({ url }) => url),
  });
}

function badGateway(): { status: number; headers: object; body: string } {
  const headers = { 'cache-control': 'no-store' };
  return { status: 502, headers, body: "The origin didn't send a valid HTTP response.\n" };
}

/**
 * The response to send instead of content that predates a purge, such as content from a lagging
 * replica.
 */
function tooOld(version: Token, floor: Token): { status: number; headers: object; body: string } {
  const headers = { 'cache-control': 'no-store', 'retry-after': '1' };
  const body =
    version < floor
      ? `The origin returned content with token ${version}, but this page was purged with token ${floor}.\n`
      : 'The page was purged while the origin was responding.\n';
  return { status: 503, headers, body };
}
