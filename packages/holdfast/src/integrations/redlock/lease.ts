/**
 * A lock as its holder sees it: its lock requests in a shift, and its deadline. An extension moves the lock requests to a later shift.
 * Nothing but the `Lock` refers to a lease, and it has a timer only while `using` watches it.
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

/** Redis rounds the times of expiry. */
const ROUNDING_MS = 2;
export const CLEAN_UP_MS = 1_000;
const BROKEN = 'the lock was broken, or Redis has lost it';
const EXPIRED = 'the lock has expired';

export interface Term {
  readonly durationMs: number;
  readonly driftFactor: number;
}

export interface Resources {
  readonly names: readonly string[];
  /** Only during a change-over. */
  readonly changeKeys: ChangeKeys | undefined;
}

/** Where a lock is: one lock request for all names at first, and one for each name after a move. */
export interface LockRequests {
  readonly shift: Shift;
  readonly ids: readonly LockRequestId[];
  readonly token: Token;
  readonly generation: number;
}

export interface Taken extends LockRequests {
  /** From before the keys and the lock requests were requested. */
  readonly sentMs: number;
}

export class Lease {
  readonly token: Token;
  readonly #context: Context;
  readonly #resources: Resources;
  /** Guards see this session, also after a move. */
  readonly #sessionId: string;
  #lockRequests: LockRequests;
  /** The target of a move that is on its way, or has failed. */
  #unconfirmed: LockRequests | undefined;
  #deadlineMs: number;
  #whyLost: string | undefined;
  #onLost: ((error: HoldfastError) => void) | undefined;
  #cancelTimer: (() => void) | undefined;
  #isReleased = false;
  /** The last extension. It never rejects. */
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

  /** Calls `onLost` at the deadline at the latest. Returns a function that ends the watch. */
  watch(onLost: (error: HoldfastError) => void): () => void {
    this.#onLost = onLost;
    this.#setDeadline(this.#deadlineMs);
    return () => {
      this.#onLost = undefined;
      this.#cancelTimer?.();
    };
  }

  /** Tries until the deadline. Any failure loses the lock. */
  extend(term: Term): Promise<void> {
    const extending = Promise.resolve(this.#extending).then(() => this.#extend(term));
    this.#extending = extending.catch((error) => this.#lose(error.message));
    return extending;
  }

  /** Throws if the lock was lost before. */
  async release(): Promise<void> {
    if (this.#isReleased) throw this.#lostError('the lock was released before');
    this.#isReleased = true;
    const wasHeld = await this.#context.silence.run((signal) => abortable(this.#release(), signal));
    if (!wasHeld) throw this.#lostError('the lock was lost before its release');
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

  /** The keys go first, so that the next in the queue finds them free. */
  async #releaseWithKeys(changeKeys: ChangeKeys): Promise<boolean> {
    const hadKeys = limitKeys(this.#context, () => changeKeys('release'));
    await hadKeys.catch(() => {});
    return (await this.#free(this.#lockRequests)) && (await hadKeys);
  }

  /**
   * After a restart of Redis, an older shift keeps its names but serves no release. It cannot be ended while it has other
   * locks, so another session breaks the holds.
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
    // A shorter duration may take effect although its answer is lost.
    if (deadlineMs < this.#deadlineMs) this.#setDeadline(deadlineMs);
    const { signal, unlink } = abortAfter(clock, this.remainingMs, EXPIRED, closed);
    const old = this.#lockRequests;
    const next = planMove(this.#context.movedShifts.get(term.durationMs), names, old);
    try {
      // After a failure the holder may still be at work, so both lock requests stay until the release.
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

/** The lock requests that the names of a lock will have in a shift. The caller releases them, also if the move fails. */
export function planMove(
  shift: Shift,
  names: readonly string[],
  { token, generation }: Pick<LockRequests, 'token' | 'generation'>,
): LockRequests {
  return { shift, ids: names.map(() => shift.newId()), token, generation: generation + 1 };
}

/** Errors: `lock-lost`. */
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

/** Resolves to whether all lock requests were intact. */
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
