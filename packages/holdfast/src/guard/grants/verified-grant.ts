/**
 * A grant that a guard has parsed and verified, but hasn't compared with the high-water mark yet.
 */
import { HoldfastError } from '../../model/errors.ts';
import type { Token } from '../../model/token.ts';

export interface VerifiedGrant {
  /** The name of the high-water mark that the token is compared with. */
  readonly resource: string;
  readonly token: Token;
  readonly holder: string | undefined;
  readonly session?: string | undefined;
  readonly backendId?: string | undefined;
  readonly namespace?: string | undefined;
  readonly isPermanent?: boolean | undefined;
  /**
   * The witnesses whose certificate the guard verified. Certified grants don't have a `backendId`.
   */
  readonly certifiedBy?: string | undefined;
  /**
   * A signed request's sequence number. To prevent replays, the `lockMark` mark accepts each number
   * only once.
   */
  readonly useNumber?: number | undefined;
  /**
   * The resource's declared lock, such as `lock orders/42`. Missing if the guard keeps marks per
   * lock.
   */
  readonly lock?: string | undefined;
  /**
   * For a semaphore permit, the name of the resource that the semaphore protects. `resource` can't
   * serve as that name, because each permit has a separate high-water mark.
   */
  readonly permitOf?: string | undefined;
  /**
   * The name of the lock-wide mark, which fences an older holder off from every resource under the
   * lock, even those behind other guards. Missing if the guard keeps marks per lock.
   */
  readonly lockMark?: string | undefined;
  /** Whether the holder shares the lock with other readers, and must not write. */
  readonly isReader?: boolean;
  /**
   * Throws if the grant was released or lost. Missing for an uncertified grant from another
   * process.
   */
  readonly ensureHeld?: (() => void) | undefined;
  /**
   * Calls `listener` when a grant held by this process is released or lost. Returns a function that
   * removes the listener.
   */
  readonly onEnd?: ((listener: () => void) => () => void) | undefined;
  /** Reports a rejection to the guard's hooks. */
  readonly onReject?: (error: HoldfastError) => void;
}

/** A verified grant for one lock. A grant that covers several locks produces one per lock. */
export interface LockGrant extends VerifiedGrant {
  readonly lockName: string;
}

/** Reports the rejection, and then throws it. */
export function rejectGrant(grant: VerifiedGrant, error: HoldfastError): never {
  grant.onReject?.(error);
  throw error;
}

/**
 * Guards call this right before a write. Throws `lock-lost` if the grant is no longer held, and
 * `wrong-lock` if it's a read lock.
 */
export function ensureCanWrite(grant: VerifiedGrant): void {
  grant.ensureHeld?.();
  if (!grant.isReader) return;
  const text = 'This grant only allows reading. Acquire the lock for writing first.';
  rejectGrant(grant, new HoldfastError('wrong-lock', text));
}
