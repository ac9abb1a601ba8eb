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

/** A token is the time of its request. A new one may be this old. */
export const WINDOW_MS = 5_000;
/**
 * How long a replacement witness waits before it signs. By then, everything its predecessor signed
 * has expired.
 */
export const REPLACEMENT_WAIT_MS: number = LEASE_MS_MAX + WINDOW_MS + 2 * SKEW_MS;

/** The last lease that the witness has signed. */
interface Vote extends Omit<LeaseClaims, 'group' | 'lock'> {
  readonly isReleased: boolean;
  /** The end of the lease in steady time. The holder's deadline ignores jumps of the clocks, so the witness must too. */
  readonly heldUntilMs: number;
  /** The steady time at which `heldUntilMs` was set. */
  readonly signedAtMs: number;
}

export interface LockState {
  readonly vote?: Vote | undefined;
  /** A release may overtake its request, which must then not block the lock. */
  readonly releasedToken: Token;
  /** The last expiry of any vote. Until then, a replayed renewal could bring a released lease back. */
  readonly keepUntilMs: number;
}

export const UNKNOWN_LOCK: LockState = { releasedToken: 0, keepUntilMs: 0 };

export interface Times {
  /** The group's time. */
  readonly nowMs: number;
  /**
   * This witness's monotonic time. It never jumps, and it doesn't advance while the witness is
   * down.
   */
  readonly steadyMs: number;
}

interface Situation extends Times {
  /** The highest token of all forgotten locks. It never falls, even if the clock does. */
  readonly floor: Token;
  /** The request shows a live certificate of its grant, which this witness has missed. */
  readonly isCertified: boolean;
}

export function tokenAt(timeMs: number): Token {
  return Math.floor((timeMs - FIRST_MS) * TOKENS_PER_MS);
}

/** The latest time of a request that the witness has accepted, as far as the state of a lock and the floor show it. */
export function latestTime(state: LockState, floor: Token): number {
  const byToken = FIRST_MS + Math.max(floor, highestToken(state)) / TOKENS_PER_MS;
  return Math.max(byToken, state.keepUntilMs - LEASE_MS_MAX);
}

/** Whether the clock shows an earlier time than it has shown before, by more than honest clocks differ. */
export function isSetBack(latestMs: number, nowMs: number): boolean {
  return latestMs > nowMs + 2 * SKEW_MS;
}

export function isSameGrant(
  one: Pick<Vote, 'token' | 'key' | 'holder'> | undefined,
  other: LeaseClaims,
): boolean {
  return one?.token === other.token && one.key === other.key && one.holder === other.holder;
}

/** Returns what to store before signing. Errors: `stale-token` if another grant is in the way; `invalid-argument` for wrong times. */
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

/** How long a vote still keeps other grants out. A damaged vote never ends. */
function timeLeft(vote: Vote | undefined, { nowMs, steadyMs }: Times): number {
  if (!vote || vote.isReleased) return 0;
  const leftMs = Math.max(vote.expiresAtMs + SKEW_MS - nowMs, vote.heldUntilMs - steadyMs);
  return Number.isNaN(leftMs) ? Infinity : Math.ceil(leftMs);
}

/** Errors: `invalid-argument` for wrong times. */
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

/** The floor must rise to `highestToken` in the same write. */
export function canForget(state: LockState, times: Times): boolean {
  const { nowMs } = times;
  return (
    timeLeft(state.vote, times) <= 0 &&
    nowMs >= state.keepUntilMs + SKEW_MS &&
    highestToken(state) <= tokenAt(nowMs - WINDOW_MS)
  );
}

/** So no number can block a lock for long. */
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
