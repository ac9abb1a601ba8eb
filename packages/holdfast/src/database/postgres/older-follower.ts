/**
 * Takes over from a holder that used `follow`, on behalf of a transaction that's stricter than
 * `read committed`. Such a transaction can't replace the follower itself, because its snapshot would
 * miss the follower's last writes (see `sql/001g-followers.sql`). So we replace the follower in a
 * separate transaction, and the strict transaction starts again with a new snapshot.
 */
import { abortable } from '../../base/abort.ts';
import { abortAfter, type Clock } from '../../base/clock.ts';
import { HoldfastError } from '../../model/errors.ts';
import { OPENING_MS_MIN, type TokenCheck } from '../transaction.ts';
import { findServerError, STATES } from './errors.ts';
import { type Driver, evaluate } from './gate.ts';
import { tokenCheckSql } from './token-check.ts';

export function isBlockedByFollower(error: unknown): boolean {
  return findServerError(error)?.state === STATES.olderFollower;
}

/**
 * Replaces the older followers so that the application can retry its own transaction, and returns the
 * `conflict` error that tells it to.
 */
export async function prepareRetry(
  driver: Driver,
  clock: Clock,
  tokenCheck: TokenCheck,
): Promise<HoldfastError> {
  // The application's transaction may have the pool's last connection. In that case, the replacement
  // only runs after we've returned, so we can't wait for it indefinitely.
  const { signal, unlink } = abortAfter(clock, OPENING_MS_MIN, undefined);
  // Ignoring a failure is safe, because the retry checks the token and looks for followers again.
  await abortable(replaceFollowers(driver, clock, tokenCheck), signal).catch(() => {});
  unlink();
  return new HoldfastError(
    'conflict',
    "The lock's previous holder used holdfast.follow, so this transaction's snapshot may be missing its writes. Roll back, and run the transaction again.",
  );
}

/** Advances the grants' high-water marks at `read committed`, which replaces their older followers. */
export function replaceFollowers(
  driver: Driver,
  clock: Clock,
  tokenCheck: TokenCheck,
): Promise<unknown> {
  return evaluate(driver, clock, tokenCheckSql({ ...tokenCheck, rule: 'fence' }, 0));
}
