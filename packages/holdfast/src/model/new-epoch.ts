/**
 * Picks the first fencing token for a new or restored store, so that its tokens are higher than any
 * issued before.
 *
 * We can't know how far tokens advanced after the backup was taken, and the same backup may have
 * been restored elsewhere, so we derive the token from the clock. It's the number of 10-microsecond
 * steps since 2020. A store can only get ahead of that by averaging more than 100,000 tokens per
 * second since it started.
 */
import { invalidArgument } from './errors.ts';

export const FIRST_MS: number = Date.UTC(2020, 0, 1);
export const TOKENS_PER_MS = 100;
const TOKENS_PER_DAY: number = 86_400_000 * TOKENS_PER_MS;
/**
 * A store has 48 bits for its tokens. This cap leaves half of them for normal use, even if the
 * clock is far in the future.
 */
const CLOCK_TOKEN_MAX: number = 2 ** 47;
/** The highest value that tokens can be advanced to, which leaves a quarter of all tokens. */
export const ADVANCE_MAX: number = 1.5 * CLOCK_TOKEN_MAX;
/** If tokens are already ahead of the clock, a new epoch advances them by at least this much. */
const RESTORE_GAP = 1_000_000_000;

/** Throws `invalid-argument` unless tokens can be advanced past `above`. */
export function checkAdvance(above = 0): void {
  if (!Number.isInteger(above) || above < 0 || above > ADVANCE_MAX) {
    throw invalidArgument(
      `Can't advance fencing tokens to ${above}. Pass a token that was actually issued, no higher than ${ADVANCE_MAX}.`,
    );
  }
}

export function tokenByClock(wallMs: number): number {
  return Math.min(CLOCK_TOKEN_MAX, Math.floor((wallMs - FIRST_MS) * TOKENS_PER_MS));
}

/**
 * Returns the first token to use after data loss. `known` is the highest token that we still have a
 * record of.
 */
export function tokenAfterLoss(known: number, wallMs: number): number {
  const byClock = tokenByClock(wallMs);
  // If `known` is ahead of the clock, skip well past it. Adding the time of day gives the later of
  // two restores on the same day the higher tokens.
  return byClock > known ? byClock : known + RESTORE_GAP + (Math.max(byClock, 0) % TOKENS_PER_DAY);
}
