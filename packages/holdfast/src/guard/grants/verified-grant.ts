/** A grant that a guard has read and verified, but not yet compared with the mark. */
import { HoldfastError } from '../../model/errors.ts';
import type { Token } from '../../model/token.ts';

export interface VerifiedGrant {
  /** The name of the mark. */
  readonly resource: string;
  readonly token: Token;
  readonly holder: string | undefined;
  /** Whether the guard has verified the server's signature. Any client can invent a grant without one. */
  readonly isSignedToken?: boolean;
  readonly session?: string | undefined;
  readonly backendId?: string | undefined;
  readonly namespace?: string | undefined;
  readonly isPermanent?: boolean | undefined;
  /** The witnesses whose certificate the guard has verified. Such a grant has no `backendId`. */
  readonly certifiedBy?: string | undefined;
  /** The number of a signed request. The mark that `lockMark` names admits each number once, which prevents replays. */
  readonly useNumber?: number | undefined;
  /** The declared lock of the resource, such as `lock orders/42`. Absent where marks belong to locks. */
  readonly lock?: string | undefined;
  /**
   * The name of the resource, if the grant is a permit of a semaphore. `resource` then names the mark of that one
   * permit.
   */
  readonly permitOf?: string | undefined;
  /**
   * The name of the lock's own mark. It makes all resources under the lock refuse an older holder, including the
   * resources of other guards. Absent where marks belong to locks.
   */
  readonly lockMark?: string | undefined;
  /** Whether the holder shares the lock with other readers, and must not write. */
  readonly isReader?: boolean;
  /** Throws when the grant was released or lost. Absent if another process holds it without a certificate. */
  readonly ensureHeld?: (() => void) | undefined;
  /** Calls `listener` when a grant of this process ends. Returns a function that removes it. */
  readonly onEnd?: ((listener: () => void) => () => void) | undefined;
  /** Passes a refusal to the guard's hooks. */
  readonly onReject?: (error: HoldfastError) => void;
}

/** A verified grant for one lock. A grant of several locks gives one of these for each. */
export interface LockGrant extends VerifiedGrant {
  readonly lockName: string;
}

/** Reports the refusal, and throws it. */
export function rejectGrant(grant: VerifiedGrant, error: HoldfastError): never {
  grant.onReject?.(error);
  throw error;
}

/**
 * Checks that the grant is still held and allows writing. A guard calls it right before an effect. Errors:
 * `lock-lost`, `wrong-lock`.
 */
export function ensureCanWrite(grant: VerifiedGrant): void {
  grant.ensureHeld?.();
  if (!grant.isReader) return;
  const text = 'this grant is for reading: acquire the lock for writing first';
  rejectGrant(grant, new HoldfastError('wrong-lock', text));
}
