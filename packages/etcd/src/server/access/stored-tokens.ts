/**
 * Keeps the signing keys for login tokens in the store, so that logins survive a restart and work
 * on every server that shares the store. Otherwise, all clients would have to log in again after a
 * restart, and short leases would expire while their passwords were being hashed.
 *
 * Anyone with a copy of the store's files can sign tokens, so the keys rotate daily. Servers also
 * accept the next key and the previous key, which means that they don't all have to reload at the
 * same moment. Turning on access control replaces all keys, because every client had full access
 * until then.
 */
import { createSecretKey, randomBytes } from 'node:crypto';
import { isDeepStrictEqual } from 'node:util';
import type { Clock } from 'holdfast';
import { type Bytes, equalBytes, text, utf8 } from 'holdfast/internal';
import type { Kv } from '../../kv/contract.ts';
import { TOKEN_KEYS_KEY } from '../../kv/model/own-keys.ts';
import { type AuthTokens, signedAuthTokens } from './tokens.ts';

const TOKEN_LIFE_MS = 86_400_000;
const READ_EVERY_MS = 3_600_000;
/** The delay after a failed read. It is short, because servers refuse each other's logins until they have the keys. */
const RETRY_MS = 1_000;

interface Keys {
  /** Secrets as base64. */
  readonly signing: string;
  readonly next: string;
  readonly previous: string;
  /** Wall-clock time since which `signing` signs. */
  readonly sinceMs: number;
}

export class StoredAuthTokens implements AuthTokens {
  readonly #kv: Kv;
  readonly #clock: Clock;
  #keys!: Keys;
  #tokens!: AuthTokens;
  #nextReadMs = Number.NEGATIVE_INFINITY;

  constructor(kv: Kv, clock: Clock) {
    this.#kv = kv;
    this.#clock = clock;
    this.replaceKeys();
  }

  /** Ends all logins. Until `refresh` succeeds, new tokens are valid on this server only. */
  replaceKeys(): void {
    const [signing, next, previous] = [newSecret(), newSecret(), newSecret()];
    this.#adopt({ signing, next, previous, sinceMs: this.#clock.wall() });
  }

  issue: AuthTokens['issue'] = (bearer) => this.#current().issue(bearer);
  check: AuthTokens['check'] = (token) => this.#current().check(token);
  cached: AuthTokens['cached'] = (token) => this.#current().cached(token);
  /** Accepts a token until its key is dropped, one to two days after the token was issued. */
  checkFormer: AuthTokens['checkFormer'] = (token) => this.#current().checkFormer(token);

  /** Reads the keys. Creates them if there are none, and rotates them if that is due. */
  async refresh(): Promise<void> {
    this.#nextReadMs = this.#clock.now() + READ_EVERY_MS;
    try {
      await this.#readAndRotate();
    } catch (error) {
      this.#nextReadMs = this.#clock.now() + RETRY_MS;
      throw error;
    }
  }

  async #readAndRotate(): Promise<void> {
    const { kvs } = await this.#kv.range({ key: TOKEN_KEYS_KEY });
    const stored = kvs[0];
    const present = stored && decode(stored.value);
    // Adopt the stored keys first, because the rotation can fail, for example on a full disk.
    if (present) this.#adopt(present);
    const next = rotatedIfDue(this.#keys, this.#clock.wall());
    const value = utf8(JSON.stringify(next));
    if (stored && equalBytes(value, stored.value)) return;
    const { succeeded } = await this.#kv.txn({
      compare: [
        { key: TOKEN_KEYS_KEY, target: 'mod', result: '=', value: stored?.modRevision ?? 0 },
      ],
      success: [{ type: 'put', key: TOKEN_KEYS_KEY, value }],
    });
    // If the transaction failed, another server has changed the keys.
    return succeeded ? this.#adopt(next) : this.#readAndRotate();
  }

  #current(): AuthTokens {
    // If this fails, for example because the disk is full, the present keys stay in use.
    if (this.#clock.now() >= this.#nextReadMs) this.refresh().catch(() => {});
    return this.#tokens;
  }

  /** New keys begin with an empty cache of tokens. */
  #adopt(keys: Keys): void {
    if (isDeepStrictEqual(keys, this.#keys)) return;
    this.#keys = keys;
    this.#tokens = signedAuthTokens({
      secret: createSecretKey(keys.signing, 'base64'),
      accepted: [keys.next, keys.previous].map((secret) => createSecretKey(secret, 'base64')),
      ttlMs: TOKEN_LIFE_MS,
      clock: this.#clock,
    });
  }
}

function newSecret(): string {
  return randomBytes(32).toString('base64');
}

function rotatedIfDue(keys: Keys, wallMs: number): Keys {
  // A time far in the future was written with a wrong wall clock, so the keys rotate then, too.
  if (Math.abs(wallMs - keys.sinceMs) < TOKEN_LIFE_MS) return keys;
  return { signing: keys.next, next: newSecret(), previous: keys.signing, sinceMs: wallMs };
}

/** Returns undefined for a damaged record. New keys can replace it: that only ends all logins. */
function decode(stored: Bytes): Keys | undefined {
  try {
    const { signing, next, previous, sinceMs } = JSON.parse(text(stored)) as Keys;
    const isSecret = (secret: string): boolean => Buffer.from(secret, 'base64').length === 32;
    const isWhole = [signing, next, previous].every(isSecret) && Number.isFinite(sinceMs);
    return isWhole ? { signing, next, previous, sinceMs } : undefined;
  } catch {
    return undefined;
  }
}
