/**
 * Fetches the public keys of a server, and caches them.
 *
 * The keys are fetched again when they are old, and when a signed token names an unknown key. The rate is limited, so that
 * clients with invented key ids cannot make a guard flood its server. While the server cannot be reached, the
 * guard uses the cached keys for up to `keepFor`.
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
  /** A copy of the keys, to start without a connection. */
  readonly initial?: readonly PublicSigningKey[] | undefined;
  /** How long cached keys are valid while the server does not answer. @default 1 day */
  readonly keepFor?: Duration | undefined;
  /** @default '2s' */
  readonly timeout?: Duration | undefined;
  /** Allow plain HTTP to another machine. An attacker in the network can then replace the keys. */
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
/** The shortest time between two fetches. */
const RETRY_MS = 5_000;
const KEEP_MS = 86_400_000;
const TIMEOUT_MS = 2_000;
const DOCUMENT_BYTES_MAX = 65_536;
const LOOPBACK = /^(localhost|127(\.\d{1,3}){3}|\[::1\])$/;

/**
 * Fetches the keys of a server. `url` is the server's address, or the complete address of the keys. With
 * `https` it takes `?ca=FILE&cert=FILE&key=FILE`. Errors: `unavailable` when they cannot be fetched and `initial` is missing.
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
    throw invalidArgument(`${JSON.stringify(url)} is not an http address`);
  }
  if (address.protocol === 'http:' && !LOOPBACK.test(address.hostname) && !insecure) {
    throw invalidArgument(
      `keys from ${address.host} over plain HTTP could be forged: use https, or set \`insecure\``,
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
   * Fetches the keys if that is needed to verify this signed token. Errors: `unavailable` when the key is unknown, or all
   * keys are too old, and the server does not answer.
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
        `cannot get the server's keys from ${this.#address.href}: ${message}`,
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
    // A redirect could lead to the keys of another server.
    return await (fetch ?? globalThis.fetch)(this.#address, { redirect: 'error', signal });
  }

  async #fetch(): Promise<{ verifiers: ReadonlyMap<string, KeyObject>; maxAgeMs: number }> {
    const { timeoutMs = TIMEOUT_MS } = this.#times;
    const timeout = new AbortController();
    const cancel = this.#clock.wakeAt(this.#clock.now() + timeoutMs, () =>
      timeout.abort(new HoldfastError('deadline-exceeded', 'no answer came in time')),
    );
    try {
      const response = await this.#get(timeout.signal);
      if (!response.ok) {
        await response.body?.cancel();
        throw new HoldfastError('unavailable', `it answered with status ${response.status}`);
      }
      const body = await readBody(response, timeout.signal, DOCUMENT_BYTES_MAX);
      if (!body) throw invalidArgument('this is too long for a set of keys');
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
