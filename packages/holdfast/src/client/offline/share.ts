/**
 * A share is a number of units reserved with `locks.stock(name).share(size)`. It never expires, and
 * a process can take from it without contacting the backend, even while offline.
 *
 * Guards treat each share as a separate lock, such as `seats/9f86d081884c7d65`. When a lost
 * process's share is reclaimed, that lock gets a newer token, so guards reject anything the process
 * hadn't recorded yet.
 */
import { HoldfastError, invalidArgument } from '../../model/errors.ts';
import { formatGrant, parseGrant, validateGrant } from '../../model/grant.ts';
import type { Token } from '../../model/token.ts';

/** @beta */
export interface ShareInit {
  /** The stock's name (including the namespace), followed by a slash and the share's ID. */
  readonly lock: string;
  readonly token: Token;
  readonly backendId?: string | undefined;
  readonly holder?: string | undefined;
  /** How many units the backend reserved for this share. */
  readonly size: number;
}

/** @beta */
export class Share {
  /** The share's lock name, as guards see it. */
  readonly lock: string;
  readonly token: Token;
  readonly backendId: string | undefined;
  readonly holder: string | undefined;
  /** Tells guards that the token isn't backed by a lease. */
  readonly isPermanent = true;
  #size: number;
  /** This is negative if more units were returned than taken. */
  #used: number;
  #held = true;

  constructor({ lock, token, backendId, holder, size }: ShareInit, used = 0) {
    this.lock = lock;
    this.token = token;
    this.backendId = backendId;
    this.holder = holder;
    this.#size = size;
    this.#used = used;
  }

  /**
   * Resumes a share after a restart, even while offline. `text` is the result of `String(share)`,
   * and `used` is how many units this machine has recorded for the share.
   *
   * Throws `invalid-token` if `text` isn't a share, and `lock-lost` if the share was released
   * before it was serialized.
   */
  static resume(text: string, { used }: { readonly used: number }): Share {
    const data = parseGrant(text);
    const { locks, token, backendId, holder, ensureHeld } = validateGrant(data);
    ensureHeld?.();
    const { size } = data as { readonly size?: unknown };
    const [lock] = locks ?? [];
    if (!lock || !token || !isAmount(size)) {
      throw new HoldfastError(
        'invalid-token',
        "Can't parse the share. Pass the output of String(share).",
      );
    }
    if (!Number.isSafeInteger(used)) {
      throw invalidArgument(`used: expected a whole number, got ${used}`);
    }
    return new Share({ lock, token, backendId, holder, size }, used);
  }

  /**
   * Identifies the share within its stock. Record it with each unit you use, so that you can count
   * them if this process is lost.
   */
  get id(): string {
    return this.lock.slice(this.lock.lastIndexOf('/') + 1);
  }

  get size(): number {
    return this.#size;
  }

  get used(): number {
    return this.#used;
  }

  /** The number of units that can still be taken. */
  get left(): number {
    // The size may be too low if the share was resumed from a string saved before the last refill.
    return Math.max(0, this.#size - this.#used);
  }

  get held(): boolean {
    return this.#held;
  }

  /**
   * Throws `lock-lost` if the share was released, or if this process has learned that it was
   * reclaimed.
   */
  readonly ensureHeld = (): void => {
    if (this.#held) return;
    const text = `The share "${this.lock}" was released or reclaimed. Reserve a new share.`;
    throw new HoldfastError('lock-lost', text, { token: this.token });
  };

  /**
   * Takes units from the share, or returns false if there aren't enough left. Throws `lock-lost` if
   * the share is no longer held.
   */
  take(amount = 1): boolean {
    this.ensureHeld();
    if (checkAmount(amount) > this.left) return false;
    this.#used += amount;
    return true;
  }

  /**
   * Puts back units that went unused or that a customer returned. Throws `lock-lost` if the share
   * is no longer held.
   */
  add(amount = 1): void {
    this.ensureHeld();
    this.#used -= checkAmount(amount);
  }

  /** `Stock` calls this with the total number of units that the backend has reserved. @internal */
  confirmSize(size: number): void {
    // Responses to concurrent requests may arrive in any order.
    this.#size = Math.max(this.#size, size);
  }

  /** Prevents any more units from being taken. `Stock` calls this for you. */
  end(): void {
    this.#held = false;
  }

  toJSON(): object {
    const { lock, token, backendId, holder, size, held, isPermanent } = this;
    return { lock, token, backendId, holder, size, held, isPermanent };
  }

  /** Serializes the share for `Share.resume`, or for a guard in another process. */
  toString(): string {
    return formatGrant(this);
  }
}

function isAmount(value: unknown): value is number {
  return Number.isSafeInteger(value) && (value as number) >= 0;
}

/** Throws `invalid-argument` unless the amount is a non-negative integer. */
export function checkAmount(amount: number): number {
  if (isAmount(amount)) return amount;
  throw invalidArgument(`The amount must be a non-negative whole number, but got ${amount}.`);
}
