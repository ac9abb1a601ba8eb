/**
 * A share of a stock: the right to take a number of units without asking the backend, without a time limit and even
 * offline. `locks.stock(name).share(size)` hands it out.
 *
 * Guards treat each share as a separate lock, such as `seats/9f86d081884c7d65`. If the backend reclaims the share of
 * a lost process, a newer token of this lock makes guards refuse everything that the process has not recorded by then.
 */
import { HoldfastError, invalidArgument } from '../../model/errors.ts';
import { formatGrant, parseGrant, validateGrant } from '../../model/grant.ts';
import type { Token } from '../../model/token.ts';

/** @beta */
export interface ShareInit {
  /** The name of the stock with the namespace, a slash, and the id of the share. */
  readonly lock: string;
  readonly token: Token;
  readonly backendId?: string | undefined;
  readonly holder?: string | undefined;
  /** The number of units that the backend has handed out with this share. */
  readonly size: number;
}

/** @beta */
export class Share {
  /** The name of the lock, for guards. */
  readonly lock: string;
  readonly token: Token;
  readonly backendId: string | undefined;
  readonly holder: string | undefined;
  /** Tells guards that no lease stands behind the token. */
  readonly isPermanent = true;
  #size: number;
  /** Less than 0 if more was returned than taken. */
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
   * Continues with a share after a restart, also offline. `text` is what `String(share)` returned, and `used` the number of
   * units that this machine has recorded under it. Errors: `invalid-token`, `lock-lost` if the share was released before
   * the text was made.
   */
  static resume(text: string, { used }: { readonly used: number }): Share {
    const data = parseGrant(text);
    const { locks, token, backendId, holder, ensureHeld } = validateGrant(data);
    ensureHeld?.();
    const { size } = data as { readonly size?: unknown };
    const [lock] = locks ?? [];
    if (!lock || !token || !isAmount(size)) {
      throw new HoldfastError('invalid-token', 'this is not the text of a share');
    }
    if (!Number.isSafeInteger(used)) {
      throw invalidArgument(`used: expected a whole number, got ${used}`);
    }
    return new Share({ lock, token, backendId, holder, size }, used);
  }

  /** Identifies the share within its stock. Record it with each unit, so that the units of a lost process can be counted. */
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
    // The size may be too low, if the text of `resume` is older than the last refill.
    return Math.max(0, this.#size - this.#used);
  }

  get held(): boolean {
    return this.#held;
  }

  /** Throws `lock-lost` if the share was released, or taken back by the backend as far as this process knows. */
  readonly ensureHeld = (): void => {
    if (this.#held) return;
    const text = `"${this.lock}": this share has been released or taken back`;
    throw new HoldfastError('lock-lost', text, { token: this.token });
  };

  /** Takes units, or returns false if fewer are left. Errors: `lock-lost`. */
  take(amount = 1): boolean {
    this.ensureHeld();
    if (checkAmount(amount) > this.left) return false;
    this.#used += amount;
    return true;
  }

  /** Adds units that were taken and then not used, or that a customer has brought back. Errors: `lock-lost`. */
  add(amount = 1): void {
    this.ensureHeld();
    this.#used -= checkAmount(amount);
  }

  /** For `Stock`: the backend has handed out this many units in total. @internal */
  confirmSize(size: number): void {
    // The answers to concurrent requests may arrive in any order.
    this.#size = Math.max(this.#size, size);
  }

  /** For `Stock`: from now on nothing can be taken. */
  end(): void {
    this.#held = false;
  }

  toJSON(): object {
    const { lock, token, backendId, holder, size, held, isPermanent } = this;
    return { lock, token, backendId, holder, size, held, isPermanent };
  }

  /** The text for guards in other processes, and for `Share.resume`. */
  toString(): string {
    return formatGrant(this);
  }
}

function isAmount(value: unknown): value is number {
  return Number.isSafeInteger(value) && (value as number) >= 0;
}

/** Errors: `invalid-argument`. */
export function checkAmount(amount: number): number {
  if (isAmount(amount)) return amount;
  throw invalidArgument(`expected a whole number from 0, got ${amount}`);
}
