/**
 * Queued calls share one session with a short TTL, which is renewed as long as any of them is
 * waiting. When a call's turn comes, it moves its lock request to a shift (see `shifts.ts`).
 */

import type { LockRequestId } from '../../backend/contract.ts';
import { sleep, waitAtMost } from '../../base/clock.ts';
import type { Token } from '../../model/token.ts';
import { type SessionContext, SharedSession } from './shared-session.ts';
import type { SilenceLimit } from './silence-limit.ts';

/** The longest that a crashed waiter can hold up its queue. It's shorter than the default wait. */
const TTL_MS = 1_500;

interface Wait {
  readonly names: readonly string[];
  readonly untilMs: number;
  /** Moves the lock request to another session, or throws. */
  readonly onTurn: (token: Token) => Promise<void>;
}

interface Turn extends PromiseWithResolvers<true> {
  readonly awaited: Set<string>;
}

export class Waiters {
  readonly #context: SessionContext;
  readonly #silence: SilenceLimit;
  #present: WaitingSession | undefined;

  constructor(context: SessionContext, silence: SilenceLimit) {
    this.#context = context;
    this.#silence = silence;
  }

  /**
   * Whether a call recently had to wait for this lock, in which case an immediate attempt would
   * probably be wasted.
   */
  isContended(name: string): boolean {
    return this.#present?.contended.has(name) ?? false;
  }

  /**
   * Resolves to true if the call's turn came in time. Throws `session-lost` if it loses its place
   * in the queue.
   */
  wait(wait: Wait): Promise<boolean> {
    if (!this.#present || this.#present.isRetired) {
      this.#present = new WaitingSession(this.#context, this.#silence);
    }
    return this.#present.wait(wait);
  }

  async closeIfUnused(): Promise<void> {
    if (!this.#present?.hasWaiters) await this.close();
  }

  async close(): Promise<void> {
    await this.#present?.end();
  }
}

class WaitingSession extends SharedSession {
  /** The names that calls have started waiting for since the last renewal. */
  readonly contended = new Set<string>();
  readonly #context: SessionContext;
  readonly #silence: SilenceLimit;
  readonly #turns = new Map<LockRequestId, Turn>();
  /**
   * Leftover lock requests whose locks have moved. We release them with the next batch to save a
   * round trip.
   */
  readonly #moved: LockRequestId[] = [];

  constructor(context: SessionContext, silence: SilenceLimit) {
    super(context, TTL_MS);
    this.#context = context;
    this.#silence = silence;
    // Open the notice stream before sending the first lock request, because a notice may arrive
    // before the response.
    this.opened
      .then(({ id }) => Promise.all([this.#follow(id), this.#renew(id)]))
      .catch((error) => {
        this.contended.clear();
        for (const turn of this.#turns.values()) turn.reject(error);
        return this.end();
      });
  }

  get hasWaiters(): boolean {
    return this.#turns.size > 0;
  }

  async wait({ names, untilMs, onTurn }: Wait): Promise<boolean> {
    const { clock } = this.#context;
    const [id, turn] = [
      this.newId(),
      { ...Promise.withResolvers<true>(), awaited: new Set(names) },
    ];
    turn.promise.catch(() => {});
    this.#turns.set(id, turn);
    let hasMoved = false;
    try {
      this.#releaseMoved();
      const lockRequest = { type: 'request', id, names, mode: 'exclusive', wait: true } as const;
      const response = await this.#silence.run((signal) => this.send(lockRequest, signal));
      if (response.type !== 'requested') return false;
      for (const name of names) this.contended.add(name);
      for (const { name } of response.notices) {
        this.contended.delete(name);
        turn.awaited.delete(name);
      }
      if (turn.awaited.size > 0 && !(await waitAtMost(clock, untilMs - clock.now(), turn.promise)))
        return false;
      await onTurn(response.token);
      hasMoved = true;
      return true;
    } finally {
      this.#turns.delete(id);
      if (hasMoved) this.#moved.push(id);
      else await waitAtMost(clock, TTL_MS / 3, this.release(id)).catch(() => {});
    }
  }

  /**
   * Wakes waiters as notices arrive. A request that was forcibly released is woken too, and then
   * fails when it tries to move.
   */
  async #follow(session: string): Promise<void> {
    const { backend, requests } = this.#context;
    const open = (limit: AbortSignal) => backend.notices(session, limit);
    for await (const notices of requests.follow(open, this.ended, { isOfSession: true })) {
      for (const { id, name } of notices) {
        const turn = this.#turns.get(id);
        if (turn?.awaited.delete(name) && turn.awaited.size === 0) turn.resolve(true);
      }
    }
  }

  async #renew(session: string): Promise<void> {
    const { backend, requests, clock } = this.#context;
    for (;;) {
      await sleep(clock, TTL_MS / 3, this.ended);
      this.contended.clear();
      if (this.#turns.size === 0) return await this.end();
      this.#releaseMoved();
      await requests.retry((limit) => backend.renew(session, limit), this.ended);
    }
  }

  #releaseMoved(): void {
    for (const id of this.#moved.splice(0)) this.release(id).catch(() => {});
  }
}
