/**
 * Decides what a witness may sign for a lock. Any two quorums share an honest witness, so
 * certificates with different keys never have the same fencing token, and they can only overlap in
 * time after a release. `prove witness-model` checks these rules with Spin.
 */

import { HoldfastError, type Token } from 'holdfast';
import { invalidArgument } from 'holdfast/backend';
import {
  FIRST_MS,
  LEASE_MS_MAX,
  type LeaseClaims,
  SKEW_MS,
  TOKENS_PER_MS,
} from 'holdfast/internal';

/** A fencing token encodes the time it was requested. This is the maximum age of a new token. */
export const WINDOW_MS = 5_000;
/**
 * How long a replacement witness waits before it signs. By then, everything its predecessor signed
 * has expired.
 */
export const REPLACEMENT_WAIT_MS: number = LEASE_MS_MAX + WINDOW_MS + 2 * SKEW_MS;

/** The last lease that a witness signed for a lock. */
interface Vote extends Omit<LeaseClaims, 'group' | 'lock'> {
  readonly isReleased: boolean;
  /**
   * When the lease expires on the witness's monotonic clock. A holder's deadline isn't affected if
   * the wall clock jumps, so the witness's can't be either.
   */
  readonly heldUntilMs: number;
  /** When `heldUntilMs` was set, on the witness's monotonic clock. */
  readonly signedAtMs: number;
}

export interface LockState {
  readonly vote?: Vote | undefined;
  /**
   * The highest token that was released without having this witness's vote. A release can arrive
   * before its lease request, and the late request must not block the lock.
   */
  readonly releasedToken: Token;
  /**
   * The latest expiration time of any vote for this lock. We keep the state until then, because a
   * replayed renewal could otherwise revive a released lease.
   */
  readonly keepUntilMs: number;
}

export const UNKNOWN_LOCK: LockState = { releasedToken: 0, keepUntilMs: 0 };

export interface Times {
  /** The wall-clock time, plus the policy's `ahead` offset (see `groupTime`). */
  readonly nowMs: number;
  /**
   * This witness's monotonic time. It never jumps, and it doesn't advance while the witness is
   * down.
   */
  readonly steadyMs: number;
}

interface Situation extends Times {
  /**
   * The highest token of any lock that was pruned. It never decreases, even if the clock is set
   * back.
   */
  readonly floor: Token;
  /** Whether the request includes an unexpired certificate for a grant that this witness missed. */
  readonly isCertified: boolean;
}

export function tokenAt(timeMs: number): Token {
  return Math.floor((timeMs - FIRST_MS) * TOKENS_PER_MS);
}

/**
 * Estimates the time of the newest request that this witness accepted, using a lock's state and the
 * highest pruned token (`floor`).
 */
export function latestTime(state: LockState, floor: Token): number {
  const byToken = FIRST_MS + Math.max(floor, highestToken(state)) / TOKENS_PER_MS;
  return Math.max(byToken, state.keepUntilMs - LEASE_MS_MAX);
}

/** Returns whether the clock has gone backward by more than normal clock skew can explain. */
export function isSetBack(latestMs: number, nowMs: number): boolean {
  return latestMs > nowMs + 2 * SKEW_MS;
}

export function isSameGrant(
  one: Pick<Vote, 'token' | 'key' | 'holder'> | undefined,
  other: LeaseClaims,
): boolean {
  return one?.token === other.token && one.key === other.key && one.holder === other.holder;
}

/**
 * Decides whether to vote for a lease, and returns the state to store before signing. Throws
 * `stale-token` if the lease conflicts with an earlier vote or release, and `invalid-argument` if
 * its token or expiration time is out of range.
 */
export function admit(state: LockState, claims: LeaseClaims, situation: Situation): LockState {
  checkNotAhead(claims, situation.nowMs);
  if (claims.expiresAtMs <= situation.nowMs) throw clockError('The lease has expired');
  const renewed = isSameGrant(state.vote, claims) ? state.vote : undefined;
  if (renewed?.isReleased) throw staleError('This grant was released.');
  if (!renewed) checkNewGrant(state, claims, situation);
  const { token, key, holder } = claims;
  const expiresAtMs = Math.max(claims.expiresAtMs, renewed?.expiresAtMs ?? 0);
  const signedAtMs = Math.floor(situation.steadyMs);
  const heldUntilMs = signedAtMs + Math.ceil(claims.expiresAtMs - situation.nowMs);
  const held =
    renewed && renewed.heldUntilMs >= heldUntilMs ? renewed : { signedAtMs, heldUntilMs };
  const vote = { ...held, token, key, holder, expiresAtMs, isReleased: false };
  return { ...state, vote, keepUntilMs: Math.max(state.keepUntilMs, expiresAtMs) };
}

function checkNewGrant(
  { vote, releasedToken }: LockState,
  { token }: LeaseClaims,
  { floor, isCertified, ...times }: Situation,
): void {
  const leftMs = timeLeft(vote, times);
  if (vote && leftMs > 0)
    throw staleError(`${vote.holder.split('+')[0]} has the lock for another ${leftMs} ms.`);
  if (vote && token <= vote.token) throw staleError(`Token ${token} is not above ${vote.token}.`);
  if (isCertified) return;
  if (token <= Math.max(floor, tokenAt(times.nowMs - WINDOW_MS)))
    throw clockError(`Token ${token} is too old`);
  if (token <= releasedToken) throw staleError(`Token ${token} is not above ${releasedToken}.`);
}

/** Returns how much longer a vote blocks other grants. A corrupt vote blocks them forever. */
function timeLeft(vote: Vote | undefined, { nowMs, steadyMs }: Times): number {
  if (!vote || vote.isReleased) return 0;
  const leftMs = Math.max(vote.expiresAtMs + SKEW_MS - nowMs, vote.heldUntilMs - steadyMs);
  return Number.isNaN(leftMs) ? Infinity : Math.ceil(leftMs);
}

/**
 * Returns a lock's state after a release. Throws `invalid-argument` if the token or expiration time
 * is too far in the future.
 */
export function release(state: LockState, claims: LeaseClaims, nowMs: number): LockState {
  checkNotAhead(claims, nowMs);
  const { vote } = state;
  if (vote && isSameGrant(vote, claims)) {
    const keepUntilMs = Math.max(state.keepUntilMs, claims.expiresAtMs);
    return { ...state, vote: { ...vote, isReleased: true }, keepUntilMs };
  }
  if (claims.token <= tokenAt(nowMs - WINDOW_MS)) return state;
  return { ...state, releasedToken: Math.max(state.releasedToken, claims.token) };
}

export function highestToken({ vote, releasedToken }: LockState): Token {
  return Math.max(vote?.token ?? 0, releasedToken);
}

/**
 * Returns whether a lock's state can be pruned. The write that deletes it must also raise the
 * witness's floor to `highestToken`, so that the same token is never signed again.
 */
export function canPrune(state: LockState, times: Times): boolean {
  const { nowMs } = times;
  return (
    timeLeft(state.vote, times) <= 0 &&
    nowMs >= state.keepUntilMs + SKEW_MS &&
    highestToken(state) <= tokenAt(nowMs - WINDOW_MS)
  );
}

/**
 * Rejects a token or expiration time that's too far in the future, because either one could block
 * the lock for a long time.
 */
function checkNotAhead({ token, expiresAtMs }: LeaseClaims, nowMs: number): void {
  if (token > tokenAt(nowMs + SKEW_MS)) throw clockError(`Token ${token} is from the future`);
  if (expiresAtMs > nowMs + SKEW_MS + LEASE_MS_MAX) throw clockError('The lease is too long');
}

function staleError(why: string): HoldfastError {
  return new HoldfastError('stale-token', why);
}

function clockError(why: string): HoldfastError {
  return invalidArgument(
    `${why}. Either the request was delayed, the clocks differ by more than ${SKEW_MS} ms, or the policies have different "ahead" lines.`,
  );
}
