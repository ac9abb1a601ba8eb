/**
 * Tracks a held lock's deadline and its lock requests, which live on a shared session called a
 * shift (see `shifts.ts`). Extending the lock moves its requests to a later shift. Only the `Lock`
 * references a lease, and a lease only has a timer while `using` is watching it.
 */

import type { LockRequestId } from '../../backend/contract.ts';
import { abortable } from '../../base/abort.ts';
import { abortAfter, waitAtMost } from '../../base/clock.ts';
import { RESPONSE_MS_MAX } from '../../client/session/requests.ts';
import { HoldfastError } from '../../model/errors.ts';
import type { GrantData } from '../../model/grant.ts';
import type { Token } from '../../model/token.ts';
import type { Context } from './context.ts';
import { type ChangeKeys, limitKeys } from './keys.ts';
import { SharedSession } from './shared-session.ts';
import type { Shift } from './shifts.ts';

/** A safety margin on each deadline, because Redis rounds expiration times. */
const ROUNDING_MS = 2;
export const CLEAN_UP_MS = 1_000;
const BROKEN = 'the lock was forcibly released, or Redis lost it';
const EXPIRED = 'the lock has expired';

export interface Term {
  readonly durationMs: number;
  readonly driftFactor: number;
}

export interface Resources {
  readonly names: readonly string[];
  /** Only set with `changeOver`. */
  readonly changeKeys: ChangeKeys | undefined;
}

/**
 * Where a lock currently lives. It starts as one lock request for all names, and becomes one
 * request per name after a move.
 */
export interface LockRequests {
  readonly shift: Shift;
  readonly ids: readonly LockRequestId[];
  readonly token: Token;
  readonly generation: number;
}

export interface Taken extends LockRequests {
  /** A timestamp from before we requested the keys and the lock. */
  readonly sentMs: number;
}

export class Lease {
  readonly token: Token;
  readonly #context: Context;
  readonly #resources: Resources;
  /** Guards keep seeing this session ID, even after a move. */
  readonly #sessionId: string;
  #lockRequests: LockRequests;
  /** The destination of a move that's in flight or has failed. */
  #unconfirmed: LockRequests | undefined;
  #deadlineMs: number;
  #whyLost: string | undefined;
  #onLost: ((error: HoldfastError) => void) | undefined;
  #cancelTimer: (() => void) | undefined;
  #isReleased = false;
  /** The most recent extension. This promise never rejects. */
  #extending: Promise<unknown> | undefined;

  constructor(context: Context, request: Resources & Term, taken: Taken) {
    this.token = taken.token;
    this.#context = context;
    this.#resources = request;
    this.#sessionId = taken.shift.session!.id;
    this.#lockRequests = taken;
    this.#deadlineMs = deadlineOf(Math.min(taken.sentMs, taken.shift.latestStartMs), request);
  }

  get lock(): string | readonly string[] {
    const { names } = this.#resources;
    return names.length === 1 ? names[0]! : names;
  }

  get remainingMs(): number {
    return this.#whyLost ? 0 : Math.max(this.#deadlineMs - this.#context.clock.now(), 0);
  }

  get grant(): GrantData {
    return {
      lock: this.lock,
      token: this.token,
      backendId: this.#lockRequests.shift.session!.backendId,
      sessionId: this.#sessionId,
      holder: this.#context.identity.holder,
      held: this.remainingMs > 0,
    };
  }

  ensureHeld(): void {
    if (this.remainingMs > 0) return;
    this.#lose(EXPIRED);
    throw this.#lostError();
  }

  /**
   * Calls `onLost` when the lock is lost, no later than its deadline. Returns a function that stops
   * watching.
   */
  watch(onLost: (error: HoldfastError) => void): () => void {
    this.#onLost = onLost;
    this.#setDeadline(this.#deadlineMs);
    return () => {
      this.#onLost = undefined;
      this.#cancelTimer?.();
    };
  }

  /**
   * Extends the lock, retrying until its deadline. If this fails for any reason, the lock is lost.
   */
  extend(term: Term): Promise<void> {
    const extending = Promise.resolve(this.#extending).then(() => this.#extend(term));
    this.#extending = extending.catch((error) => this.#lose(error.message));
    return extending;
  }

  /** Releases the lock. Throws if it was already lost or released. */
  async release(): Promise<void> {
    if (this.#isReleased) throw this.#lostError('the lock was already released');
    this.#isReleased = true;
    const wasHeld = await this.#context.silence.run((signal) => abortable(this.#release(), signal));
    if (!wasHeld) throw this.#lostError('the lock was lost before it was released');
  }

  async #release(): Promise<boolean> {
    if (this.#extending) await this.#extending;
    const wasHeld = this.remainingMs > 0;
    this.#lose(wasHeld ? 'the lock was released' : EXPIRED);
    const { changeKeys } = this.#resources;
    const releasing = changeKeys
      ? this.#releaseWithKeys(changeKeys)
      : this.#free(this.#lockRequests);
    if (wasHeld) return await releasing;
    const steps = [releasing, this.#unconfirmed && this.#free(this.#unconfirmed)];
    await waitAtMost(this.#context.clock, CLEAN_UP_MS, Promise.allSettled(steps));
    return false;
  }

  /** Releases redlock's keys first, so that they're free for the next waiter in our queue. */
  async #releaseWithKeys(changeKeys: ChangeKeys): Promise<boolean> {
    const hadKeys = limitKeys(this.#context, () => changeKeys('release'));
    await hadKeys.catch(() => {});
    return (await this.#free(this.#lockRequests)) && (await hadKeys);
  }

  /**
   * After Redis restarts, an older shift still holds its locks but can't process releases. We can't
   * end it while it has other locks, so we force the release from a new session.
   */
  #free(lockRequests: LockRequests): Promise<boolean> {
    return releaseLockRequests(lockRequests).catch(async (error) => {
      if (!HoldfastError.is(error, 'session-lost')) throw error;
      const { token, generation } = lockRequests;
      const session = new SharedSession(this.#context, RESPONSE_MS_MAX);
      const breaks = this.#resources.names.map((name) =>
        session.send({ type: 'break', hold: { name, token, generation }, note: 'released' }),
      );
      await waitAtMost(this.#context.clock, CLEAN_UP_MS, Promise.allSettled(breaks));
      void session.end();
      return false;
    });
  }

  async #extend(term: Term): Promise<void> {
    this.ensureHeld();
    const { clock, closed, requests } = this.#context;
    const { names, changeKeys } = this.#resources;
    const deadlineMs = deadlineOf(clock.now(), term);
    // Apply a shorter duration right away, because it may take effect even if the response is lost.
    if (deadlineMs < this.#deadlineMs) this.#setDeadline(deadlineMs);
    const { signal, unlink } = abortAfter(clock, this.remainingMs, EXPIRED, closed);
    const old = this.#lockRequests;
    const next = planMove(this.#context.movedShifts.get(term.durationMs), names, old);
    try {
      // If the move fails, the holder may still be running, so keep both the old and the new
      // requests until the release.
      this.#unconfirmed = next;
      await move(names, next, signal);
      [this.#lockRequests, this.#unconfirmed] = [next, undefined];
      releaseLockRequests(old).catch(() => {});
      const hasKeys =
        !changeKeys || (await requests.retry(() => changeKeys('extend', term.durationMs), signal));
      if (!hasKeys) this.#lose(BROKEN);
    } catch (error) {
      throw error === EXPIRED ? this.#lostError(EXPIRED) : error;
    } finally {
      unlink();
    }
    this.ensureHeld();
    this.#setDeadline(deadlineMs);
  }

  #setDeadline(atMs: number): void {
    this.#deadlineMs = atMs;
    this.#cancelTimer?.();
    if (this.#onLost)
      this.#cancelTimer = this.#context.clock.wakeAt(atMs, () => this.#lose(EXPIRED));
  }

  #lose(why: string): void {
    if (this.#whyLost) return;
    this.#whyLost = why;
    this.#onLost?.(this.#lostError());
  }

  #lostError(why = this.#whyLost): HoldfastError {
    return new HoldfastError('lock-lost', `"${this.lock}": ${why}`, { token: this.token });
  }
}

/**
 * Allocates the lock requests that a lock will have in its new shift. The caller must release them,
 * even if the move fails.
 */
export function planMove(
  shift: Shift,
  names: readonly string[],
  { token, generation }: Pick<LockRequests, 'token' | 'generation'>,
): LockRequests {
  return { shift, ids: names.map(() => shift.newId()), token, generation: generation + 1 };
}

/** Moves a lock to its new shift. Throws `lock-lost` if it's no longer held. */
export async function move(
  names: readonly string[],
  { shift, ids, token, generation }: LockRequests,
  signal: AbortSignal,
): Promise<void> {
  const moves = names.map((name, at) => {
    const hold = { name, token, generation: generation - 1 };
    return shift.send({ type: 'move', id: ids[at]!, hold }, signal);
  });
  const responses = await abortable(Promise.all(moves), signal);
  if (responses.every(({ type }) => type === 'done')) return;
  throw new HoldfastError('lock-lost', `"${names}": ${BROKEN}`, { token });
}

/** Resolves to true if all the lock requests were still held. */
export function releaseLockRequests({
  shift,
  ids,
}: Pick<LockRequests, 'shift' | 'ids'>): Promise<boolean> {
  if (ids.length === 1) return shift.release(ids[0]!);
  return Promise.all(ids.map((id) => shift.release(id))).then((all) => all.every(Boolean));
}

function deadlineOf(sentMs: number, { durationMs, driftFactor }: Term): number {
  return sentMs + durationMs - Math.round(durationMs * driftFactor) - ROUNDING_MS;
}
