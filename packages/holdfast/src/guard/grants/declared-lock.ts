/**
 * The lock that a guard of files or objects declares. It is stored beside the marks, because two guards with different
 * locks would each admit a holder.
 */
import { invalidArgument } from '../../model/errors.ts';
import type { LockKind } from '../../model/grant.ts';
import { checkPlaceholders, type GuardOptions, hasLockForEach, lockOf } from './guard-options.ts';

export interface DeclaredLock {
  readonly lock: string;
  readonly kind: LockKind;
}

/** Errors: `invalid-argument` when no lock is declared. */
export function declaredLock({ lock, kind = 'lock' }: GuardOptions, place: string): DeclaredLock {
  if (typeof lock === 'string' && lock !== '') {
    checkPlaceholders({ lock });
    return { lock, kind };
  }
  throw invalidArgument(
    `say which lock protects ${place}: lock: 'orders/{name}' for one each, or lock: 'orders' for all`,
  );
}

/** Errors: `invalid-argument` when another lock was declared before. */
export function ensureSameLock(stored: unknown, declared: DeclaredLock, place: string): void {
  const { lock, kind } = stored as DeclaredLock;
  if (lock === declared.lock && kind === declared.kind) return;
  throw invalidArgument(
    `${place} is protected by the ${kind} "${lock}", not by the ${declared.kind} "${declared.lock}": open it with the same lock everywhere`,
  );
}

/**
 * The lock of one file or object. `{name}` is its path without the extension: `eu/42` for `eu/42.json`. Errors:
 * `invalid-argument` when the lock depends on the path, and the path is empty.
 */
export function lockOfPath(declared: DeclaredLock, path: string): string {
  const name = path.replace(/(?<=[^/])\.[^./]*$/, '');
  if (name !== '' || !hasLockForEach(declared)) return lockOf(declared, name).lock;
  throw invalidArgument(`name the file: its lock is "${declared.lock}"`);
}
