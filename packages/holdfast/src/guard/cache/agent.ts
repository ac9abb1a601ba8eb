/**
 * Prevents caches from serving old content after a purge. The agent is a proxy between the caches and their origin.
 *
 * For each content it keeps a *floor*, the newest token that has purged it. It refuses purges below the floor, and
 * does not let older content into the caches. The origin names the token under which a content was written in the
 * header `Holdfast-Token`. Once a content has a floor, answers without this header are forwarded, but not stored.
 *
 * Purges can overtake each other, and an answer that was fetched before a purge can arrive after it. So a purge has
 * four steps:
 *   1. Raise the floor durably.
 *   2. Cut off older answers on their way to the caches, and wait for those that a cache may still store.
 *   3. Purge each cache.
 *   4. Fetch the content through each cache. If the cache had received an old answer but not yet stored it, the old
 *      content shows here, and the cache is purged again.
 *
 * A holder may change a content twice under one token. So each purge also has a random name, and the answers that are
 * requested after the purge carry it in the header `Holdfast-Purge`.
 */
import { request as httpRequest, type IncomingMessage, type ServerResponse } from 'node:http';
import { unescape as decode } from 'node:querystring';
import { toHex } from '../../base/bytes.ts';
import { waitAtMost } from '../../base/clock.ts';
import { systemRandom } from '../../base/node/system.ts';
import { type Duration, parseDuration } from '../../model/duration.ts';
import { HoldfastError, invalidArgument } from '../../model/errors.ts';
import { checkOptions } from '../../model/options.ts';
import { NAME_LENGTH_MAX } from '../../model/signed-token.ts';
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
  /** The address at which it serves: `http://127.0.0.1:6081`. */
  readonly url: string;
  /** Removes the content of a path. */
  purge(path: string): Promise<void>;
  /**
   * Whether `purge` removes all variants of a content (`Vary`). If it does not, the agent prevents the caches from
   * storing answers with `Vary`. @default false
   */
  readonly purgesVariants?: boolean;
}

/** @beta */
export interface CacheGuardOptions extends Omit<GuardOptions, 'markRetention'> {
  /** The directory of the marks. */
  readonly marks: string | URL;
  readonly caches: readonly CacheTarget[];
  /** How long the purge of a cache is retried before it fails. The last attempt may end later. @default '20s' */
  readonly purgeTimeout?: Duration | undefined;
}

export type CacheAgentOptions = Omit<CacheGuardOptions, 'marks'> & { readonly origin: string };

/** The token up to which a purge removes content. Needed only if it is lower than the token of the grant. */
export const FLOOR_HEADER = 'holdfast-floor';
/** Tells the confirmation of a purge from a `204` of the origin, or of another service. */
export const CONFIRMED_HEADER = 'holdfast-purged';
const PURGE_HEADER = 'holdfast-purge';
/** The target under which a cache would store the answer. nginx may rewrite or normalize a target before it forwards it. */
const CACHE_KEY_HEADER = 'holdfast-cache-key';
/** A cache sends this, so that purges wait until it has stored an answer; see `refills.ts`. */
const STORES_LATE_HEADER = 'holdfast-stores-late';
/** The `Cache-Control` directives that let caches store an answer to a request with `Authorization`. */
const SHARED = /(^|,)\s*(public|s-maxage|must-revalidate)\s*(=|,|$)/i;
/** A healthy cache has finished with its old answers within this time. */
const CUT_MS = 200;
const TIMEOUT_MS = 10_000;

/**
 * `origin` is the site that the caches are filled from: `http://127.0.0.1:8080`. It receives this `Host` instead of that
 * of the client, because the caches keep one content for each path.
 * @beta
 */
export async function guardCache(origin: string, options: CacheGuardOptions): Promise<CacheAgent> {
  checkGuardOptions(options, { marks: true, caches: true, purgeTimeout: true });
  ensureNotSemaphore(options, 'pages');
  ensureNoPruning(options, 'a page keeps its old token for as long as it is not changed');
  checkCaches(options.caches);
  if (serviceAddress(origin).protocol !== 'http:') {
    throw invalidArgument('origin: expected an address with http://');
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
  /** The name of the newest purge of each path. */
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
   * Resolves when no cache serves older content for this path. A purge can be repeated with the same token. Errors:
   * `stale-token`; `invalid-token`; `unavailable` when a cache still serves old content. Then the floor is raised,
   * `details.caches` names all caches that have not confirmed the purge, and it has to be repeated.
   *
   * A later holder can repeat the purge of an earlier holder: it passes its own grant, and the earlier token as
   * `floor`. Without `floor`, the current content would count as old until it is written again.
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

  /** The listener that caches use as their backend. */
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
      // A purge has ended this connection, so no answer could be sent.
      if (!request.socket.writable) return void request.socket.destroy();
      this.#refill(path, request, response, parts);
    } catch (error) {
      respond(request, response, rejection(error).problem);
    }
  }

  /** The listener for purges: `POST /path` or `PURGE /path`, with `Holdfast-Token`, and `Holdfast-Floor` if needed. */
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
      // A purge can be repeated at any time.
      respond(request, response, rejection(error).problem);
    }
  }

  /** Close the servers of `serve` and `control` first. */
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
    // Reads are sent without conditions. An origin that compares versions by whole seconds could answer "not modified",
    // and the cache would then reuse a page that was purged.
    if (isRead) for (const name of ['if-none-match', 'if-modified-since']) delete headers[name];
    // The agent does not guard writes, so they keep their conditions and their method overrides.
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
      // Writes and queries are not compared with the floor, and no cache stores their answers. A client would repeat a
      // write whose answer is withheld. A query may select content other than the page that was purged.
      const isCompared = isRead && !hasQuery(request.url ?? '/');
      const version = isCompared ? versionOf(incoming.headers[TOKEN_HEADER]) : undefined;
      // A cache keeps other spellings, queries and variants as separate entries, which a purge does not remove.
      const { [CACHE_KEY_HEADER]: key = request.url } = request.headers;
      const isExact = key === request.url && key === encodeURI(path) && canBePurged(path);
      const isPurgeable = isRead && isExact && (!headers.vary || this.#purgesVariants());
      const isStorable =
        isPurgeable && (version !== undefined || floor === 0) && isShareable(request, incoming);
      if (!isStorable) {
        headers['cache-control'] = 'no-store';
        // nginx prefers this header to `Cache-Control`.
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

  /** Steps 2 to 4. A cache that is slow to finish with an old answer does not delay the purge of the others. */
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
      `the cache ${url}${others} may still have old content of ${path} (${reason}): repeat the purge`,
      { outcome: 'unknown', cause: reason, caches: unconfirmed.map((cache) => cache.url) },
    );
  }

  /** Returns why the cache has not confirmed the purge, or undefined if it has. */
  async #purgeCache(cache: CacheTarget, path: string, token: Token): Promise<unknown> {
    let reason: unknown;
    for await (const _ of attempts(this.#verifier.clock, this.#purgeMs)) {
      try {
        // A late or repeated purge must not remove newer content: a lagging origin could refill it with older content.
        // If this check fails, as when the origin hangs, the cache may still have an old variant, and is purged.
        const before = await servedVersion(cache, path, TIMEOUT_MS).catch(() => undefined);
        if (before?.served !== undefined && before.served > token) return undefined;
        await cache.purge(path);
        // This check waits for the origin, which may be slow.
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
  const text = "caches: expected a list such as [varnishCache('http://127.0.0.1:6081')]";
  throw invalidArgument(text);
}

/** Normalizes a path, so that the floor of a page applies to all its usual spellings. */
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

/** Errors: `invalid-argument` for a path of which caches store nothing. */
export function purgeablePath(target: string): string {
  const path = pagePath(target);
  const shown = JSON.stringify(target.slice(0, 200));
  if (!path.startsWith('/')) {
    throw invalidArgument(`${shown} is not a path: begin it with a slash`);
  }
  if (canBePurged(path) && !hasQuery(target)) return path;
  const text = `caches store nothing for the path ${shown}, so it needs no purge: it has a query, is longer than ${NAME_LENGTH_MAX} characters, or has others than letters, digits and _ - . : @ ~`;
  throw invalidArgument(text);
}

/**
 * Returns what `{name}` stands for in the lock of a page. The leading slash is dropped, because a lock name cannot
 * begin with a slash. `(home)` cannot collide with another page, because purgeable paths have no parentheses.
 */
export function lockNameOfPage(target: string): string {
  return purgeablePath(target).slice(1) || '(home)';
}

/** Gives the grant the token of the purge that it repeats. Mutates the grant, because a copy has no trace span. */
function withFloor(grant: VerifiedGrant, floor: Token): VerifiedGrant {
  if (floor === grant.token) return grant;
  // Several later holders may repeat the purge, so their sessions are not compared.
  if (floor < grant.token) return Object.assign(grant, { token: floor, session: undefined });
  const text = `a grant with token ${grant.token} cannot purge content up to token ${floor}`;
  return rejectGrant(grant, invalidArgument(text));
}

/**
 * Returns the token of the content that a cache serves, and the purge after which that content was requested. For
 * content without a token, `served` is undefined if the cache does not store it. Otherwise it is 0, because such
 * content was stored before the purge.
 */
async function servedVersion(
  cache: CacheTarget,
  path: string,
  timeoutMs: number,
): Promise<{ readonly served: Token | undefined; readonly purge?: string | null }> {
  const signal = AbortSignal.timeout(Math.min(Math.ceil(timeoutMs), 2 ** 31 - 1));
  // A redirect is itself the content of this path, so it is not followed.
  const url = new URL(encodeURI(path), cache.url);
  const { headers, body } = await fetch(url, { signal, redirect: 'manual' });
  // Discards the body and ignores its errors: a page whose body is damaged or very long must be purged, too.
  await body?.pipeTo(new WritableStream()).catch(() => {});
  const version = versionOf(headers.get(TOKEN_HEADER));
  if (version !== undefined) return { served: version, purge: headers.get(PURGE_HEADER) };
  return { served: headers.get('cache-control')?.includes('no-store') ? undefined : 0 };
}

/**
 * An answer to a request with `Authorization` is private, unless its `Cache-Control` says otherwise (RFC 9111, 3.5).
 * The agent enforces this rule, because nginx would store the answer.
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

/** Names all caches, because the agent cannot tell which cache a connection belongs to. */
function stillStoring(path: string, caches: readonly CacheTarget[]): HoldfastError {
  const text = `a cache has received old content of ${path}, and may still store it: repeat the purge`;
  return new HoldfastError('unavailable', text, {
    outcome: 'unknown',
    caches: caches.map(({ url }) => url),
  });
}

function badGateway(): { status: number; headers: object; body: string } {
  const headers = { 'cache-control': 'no-store' };
  return { status: 502, headers, body: 'the origin did not answer, or not with valid HTTP\n' };
}

/** The answer that replaces content that predates a purge, such as content from a lagging replica. */
function tooOld(version: Token, floor: Token): { status: number; headers: object; body: string } {
  const headers = { 'cache-control': 'no-store', 'retry-after': '1' };
  const body =
    version < floor
      ? `the origin is at ${version}, the floor is ${floor}\n`
      : 'the page was purged while the origin answered\n';
  return { status: 503, headers, body };
}
