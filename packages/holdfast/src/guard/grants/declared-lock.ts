/**
 * The lock that a file or object guard is configured with. It's stored next to the high-water
 * marks, because two guards with different locks would let two holders in at once.
 */
import { invalidArgument } from '../../model/errors.ts';
import type { LockKind } from '../../model/grant.ts';
import { checkPlaceholders, type GuardOptions, hasLockForEach, lockOf } from './guard-options.ts';

export interface DeclaredLock {
  readonly lock: string;
  readonly kind: LockKind;
}

/** Returns the lock from the guard's options. Throws `invalid-argument` if there isn't one. */
export function declaredLock({ lock, kind = 'lock' }: GuardOptions, place: string): DeclaredLock {
  if (typeof lock === 'string' && lock !== '') {
    checkPlaceholders({ lock });
    return { lock, kind };
  }
  throw invalidArgument(
    `Set the \`lock\` option to say which lock protects ${place}. Use lock: 'orders/{name}' for a separate lock per name, or lock: 'orders' for a single lock.`,
  );
}

/** Throws `invalid-argument` if a different lock was declared earlier. */
export function ensureSameLock(stored: unknown, declared: DeclaredLock, place: string): void {
  const { lock, kind } = stored as DeclaredLock;
  if (lock === declared.lock && kind === declared.kind) return;
  throw invalidArgument(
    `Can't guard ${place} with the ${declared.kind} "${declared.lock}", because it's already protected by the ${kind} "${lock}". Open it with the same lock everywhere.`,
  );
}

/**
 * Returns the lock for one file or object. `{name}` stands for its path without the extension, such
 * as `eu/42` for `eu/42.json`. Throws `invalid-argument` if the lock depends on the path and the
 * path is empty.
 */
export function lockOfPath(declared: DeclaredLock, path: string): string {
  const name = path.replace(/(?<=[^/])\.[^./]*$/, '');
  if (name !== '' || !hasLockForEach(declared)) return lockOf(declared, name).lock;
  throw invalidArgument(
    `The name can't be empty, because the lock "${declared.lock}" depends on it.`,
  );
}
