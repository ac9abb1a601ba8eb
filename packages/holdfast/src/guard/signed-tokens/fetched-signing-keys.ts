/**
 * Fetches and caches a server's public keys.
 *
 * The keys are refetched when they expire, or when a signed token uses an unknown key. Fetches are
 * rate limited, so that clients can't flood the server by sending the guard made-up key IDs. If the
 * server is unreachable, the guard keeps using the cached keys for up to `keepFor`.
 */

import type { KeyObject } from 'node:crypto';
import { text } from '../../base/bytes.ts';
import type { Clock } from '../../base/clock.ts';
import { clientTls } from '../../base/node/client-tls.ts';
import { httpsGet } from '../../base/node/https-get.ts';
import { systemClock } from '../../base/node/system.ts';
import { readBody } from '../../base/read-body.ts';
import { type Duration, parseDuration } from '../../model/duration.ts';
import { HoldfastError, invalidArgument } from '../../model/errors.ts';
import { checkOptions, type OptionNames } from '../../model/options.ts';
import { keyIdOf } from '../../model/signed-token.ts';
import {
  type PublicSigningKey,
  readSigningKeys,
  SIGNING_KEYS_PATH,
} from '../../model/signing-keys.ts';
import { type SigningKeySet, signingKeySet } from './signed-token.ts';

/** @beta */
export interface FetchSigningKeysOptions {
  /** A saved copy of the keys, so that the guard can start while the server is unreachable. */
  readonly initial?: readonly PublicSigningKey[] | undefined;
  /** How long cached keys stay valid if the server doesn't respond. @default 1 day */
  readonly keepFor?: Duration | undefined;
  /** The timeout for each fetch. @default '2s' */
  readonly timeout?: Duration | undefined;
  /**
   * Allows plain HTTP to another machine. An attacker on the network could then replace the keys.
   */
  readonly insecure?: boolean | undefined;
  readonly fetch?: typeof globalThis.fetch | undefined;
  /** @internal */
  readonly clock?: Clock | undefined;
}

const FETCH_OPTIONS: OptionNames<FetchSigningKeysOptions> = {
  initial: true,
  keepFor: true,
  timeout: true,
  insecure: 'boolean',
  fetch: 'function',
  clock: true,
};
const MAX_AGE_MS = 300_000;
const MAX_AGE_MS_MAX = 3_600_000;
/** The minimum time between fetches. */
const RETRY_MS = 5_000;
const KEEP_MS = 86_400_000;
const TIMEOUT_MS = 2_000;
const DOCUMENT_BYTES_MAX = 65_536;
const LOOPBACK = /^(localhost|127(\.\d{1,3}){3}|\[::1\])$/;

/**
 * Fetches the public keys that a guard needs to verify signed tokens. `url` is either the server's
 * address or the full URL of its keys. For `https`, you can append `?ca=FILE&cert=FILE&key=FILE`.
 *
 * Throws `unavailable` if the keys can't be fetched and you didn't pass `initial`.
 * @beta
 */
export async function fetchSigningKeys(
  url: string,
  options: FetchSigningKeysOptions = {},
): Promise<FetchedSigningKeys> {
  checkOptions(options, FETCH_OPTIONS);
  const keys = new FetchedSigningKeys(keysAddress(url, options.insecure === true), options);
  const failure = await keys.refresh();
  if (failure && !options.initial) throw failure;
  return keys;
}

function parseTimes(options: FetchSigningKeysOptions) {
  const parse = (name: 'keepFor' | 'timeout'): number | undefined =>
    options[name] === undefined ? undefined : parseDuration(options[name], name);
  return {
    keepMs: parse('keepFor'),
    timeoutMs: parse('timeout'),
  };
}

function keysAddress(url: string, insecure: boolean): URL {
  const address = URL.canParse(url) ? new URL(url) : undefined;
  if (!address || !/^https?:$/.test(address.protocol)) {
    throw invalidArgument(`${JSON.stringify(url)} isn't an HTTP or HTTPS URL.`);
  }
  if (address.protocol === 'http:' && !LOOPBACK.test(address.hostname) && !insecure) {
    throw invalidArgument(
      `Keys fetched from ${address.host} over plain HTTP could be forged. Use HTTPS, or set \`insecure\`.`,
    );
  }
  if (address.pathname === '/') address.pathname = SIGNING_KEYS_PATH;
  return address;
}

/** @beta */
export class FetchedSigningKeys implements SigningKeySet {
  readonly signer = undefined;
  readonly #address: URL;
  readonly #options: FetchSigningKeysOptions;
  readonly #clock: Clock;
  readonly #times: ReturnType<typeof parseTimes>;
  #verifiers: ReadonlyMap<string, KeyObject>;
  #maxAgeMs = 0;
  #fetchedAtMs: number;
  #triedAtMs = Number.NEGATIVE_INFINITY;
  #failure: HoldfastError | undefined;
  #refreshing: Promise<HoldfastError | undefined> | undefined;

  /** @internal */
  constructor(address: URL, options: FetchSigningKeysOptions) {
    this.#address = address;
    this.#options = options;
    this.#times = parseTimes(options);
    this.#clock = options.clock ?? systemClock;
    this.#verifiers = signingKeySet(options.initial ?? []).verifiers;
    this.#fetchedAtMs = this.#clock.now();
  }

  get verifiers(): ReadonlyMap<string, KeyObject> {
    return this.#verifiers;
  }

  /**
   * Refetches the keys if that's needed to verify this signed token. If the fetch fails, throws
   * `unavailable` unless the token's key is cached and still within `keepFor`.
   */
  async ready(signedToken: string): Promise<void> {
    const keyId = keyIdOf(signedToken);
    if (keyId === undefined) return;
    const ageMs = this.#clock.now() - this.#fetchedAtMs;
    if (this.#verifiers.has(keyId) && ageMs < this.#maxAgeMs) return;
    const sinceMs = this.#clock.now() - this.#triedAtMs;
    const canRetry = sinceMs >= RETRY_MS;
    const failure = canRetry || this.#refreshing ? await this.refresh() : this.#failure;
    if (!failure) return;
    const tooOld = ageMs >= (this.#times.keepMs ?? KEEP_MS);
    if (tooOld || !this.#verifiers.has(keyId)) throw failure;
  }

  /** Fetches the keys now, and returns the error if that fails. Concurrent calls share one fetch. */
  refresh(): Promise<HoldfastError | undefined> {
    this.#refreshing ??= this.#refresh().finally(() => {
      this.#refreshing = undefined;
    });
    return this.#refreshing;
  }

  async #refresh(): Promise<HoldfastError | undefined> {
    const startedAtMs = this.#clock.now();
    this.#triedAtMs = startedAtMs;
    try {
      const { verifiers, maxAgeMs } = await this.#fetch();
      this.#verifiers = verifiers;
      this.#maxAgeMs = maxAgeMs;
      this.#fetchedAtMs = startedAtMs;
      this.#failure = undefined;
    } catch (cause) {
      const { message } = HoldfastError.from(cause);
      this.#failure = new HoldfastError(
        'unavailable',
        `Couldn't fetch the signing keys from ${this.#address.href}: ${message}`,
        { cause },
      );
    }
    return this.#failure;
  }

  async #get(signal: AbortSignal): Promise<Response> {
    const { fetch } = this.#options;
    const { protocol, origin, pathname, searchParams } = this.#address;
    if (!fetch && protocol === 'https:')
      return await httpsGet(origin + pathname, clientTls(searchParams), signal);
    // Don't follow redirects, which could lead to another server's keys.
    return await (fetch ?? globalThis.fetch)(this.#address, { redirect: 'error', signal });
  }

  async #fetch(): Promise<{ verifiers: ReadonlyMap<string, KeyObject>; maxAgeMs: number }> {
    const { timeoutMs = TIMEOUT_MS } = this.#times;
    const timeout = new AbortController();
    const cancel = this.#clock.wakeAt(this.#clock.now() + timeoutMs, () =>
      timeout.abort(new HoldfastError('deadline-exceeded', 'The request timed out.')),
    );
    try {
      const response = await this.#get(timeout.signal);
      if (!response.ok) {
        await response.body?.cancel();
        throw new HoldfastError(
          'unavailable',
          `The server responded with status ${response.status}.`,
        );
      }
      const body = await readBody(response, timeout.signal, DOCUMENT_BYTES_MAX);
      if (!body) throw invalidArgument('The response is too long to be a key set.');
      const { verifiers } = signingKeySet(readSigningKeys(text(body)));
      return { verifiers, maxAgeMs: maxAgeOf(response.headers.get('cache-control')) };
    } finally {
      cancel();
    }
  }
}

function maxAgeOf(cacheControl: string | null): number {
  const seconds = /(?:^|[,\s])max-age=(\d{1,9})/.exec(cacheControl ?? '')?.[1];
  const stated = seconds === undefined ? MAX_AGE_MS : Number(seconds) * 1_000;
  return Math.min(stated, MAX_AGE_MS_MAX);
}
