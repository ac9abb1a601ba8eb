/** A grant that a guard has read and verified, but not yet compared with the mark. */
import { HoldfastError } from '../../model/errors.ts';
import type { Token } from '../../model/token.ts';

export interface VerifiedGrant {
  /** The name of the mark. */
  readonly resource: string;
  readonly token: Token;
  readonly holder: string | undefined;
  /** The holder has just confirmed at the authority that it holds this grant. */
  readonly fresh: boolean;
  /** The guard has verified the signature of the authority. Any client can invent other grants. */
  readonly isSealed?: boolean;
  readonly generation?: number | undefined;
  readonly authority?: string | undefined;
  /** The declared lock of the resource, such as `lock orders/42`. Absent where marks belong to locks. */
  readonly lock?: string | undefined;
  /** The resource, for a permit of a semaphore. Each permit has a mark of its own. */
  readonly permitOf?: string | undefined;
  /**
   * The name of the lock's own mark. It makes all resources under the lock refuse an older holder, including the
   * resources of other guards. Absent where marks belong to locks.
   */
  readonly lockMark?: string | undefined;
  /** The lock is shared with other readers. */
  readonly isReader?: boolean;
  /** Throws when the grant was released or lost. Absent if another process holds it. */
  readonly ensureHeld?: (() => void) | undefined;
}

/** To be called right before an effect. Errors: `grant-lost`, `wrong-lock`. */
export function ensureCanWrite({ ensureHeld, isReader }: VerifiedGrant): void {
  ensureHeld?.();
  if (!isReader) return;
  throw new HoldfastError(
    'wrong-lock',
    'this grant is for reading: acquire the lock for writing first',
  );
}
