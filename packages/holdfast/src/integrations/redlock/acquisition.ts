/**
 * Implements one `acquire` call. It first tries to take its locks without waiting. If that fails, a
 * call for a single name joins the queue. A call for several names prefers to retry, because while
 * it's queued, it holds the names that are free, and a nested lock may need them.
 */

import { isTransient } from '../../backend/contract.ts';
import { onAbort } from '../../base/abort.ts';
import { sleep, waitAtMost } from '../../base/clock.ts';
import { RESPONSE_MS_MAX } from '../../client/session/requests.ts';
import { HoldfastError } from '../../model/errors.ts';
import type { Token } from '../../model/token.ts';
import type { Context } from './context.ts';
import { ResourceLockedError } from './errors.ts';
import { limitKeys } from './keys.ts';
import {
  CLEAN_UP_MS,
  Lease,
  move,
  planMove,
  type Resources,
  releaseLockRequests,
  type Taken,
  type Term,
} from './lease.ts';
import { SLACK_MS_MIN } from './shifts.ts';

/**
 * How long a queued call for several names may hold the free ones. This is half the default wait.
 */
const LIST_QUEUE_MS = 1_000;

interface Request extends Resources, Term {
  /** When to stop waiting for other holders. */
  readonly untilMs: number;
  readonly drawDelayMs: () => number;
}

export class Acquisition {
  hasWaited = false;
  readonly #context: Context;
  readonly #request: Request;
  /** With `changeOver`, when we sent the last successful request for redlock's keys. */
  #keysSentMs = Infinity;

  constructor(context: Context, request: Request) {
    this.#context = context;
    this.#request = request;
  }

  async run(): Promise<Lease> {
    const { clock, closed } = this.#context;
    const { names, untilMs, changeKeys, drawDelayMs } = this.#request;
    for (;;) {
      try {
        const lease = await (changeKeys ? this.#attemptWithKeys() : this.#attempt());
        if (lease) return lease;
        if (clock.now() >= untilMs) throw new ResourceLockedError(`The lock "${names}" is taken.`);
      } catch (error) {
        closed.throwIfAborted();
        // Losing a session or lock request doesn't mean that the lock is taken, so try again even
        // if retries are turned off.
        const isLoss = HoldfastError.is(error, 'session-lost', 'lock-lost');
        if (isLoss && clock.now() < untilMs + RESPONSE_MS_MAX) continue;
        if (!isTransient(error) || clock.now() >= untilMs) throw error;
      }
      this.hasWaited = true;
      await sleep(clock, Math.min(drawDelayMs(), untilMs - clock.now()), closed);
    }
  }

  /**
   * Takes redlock's keys before our own lock. In the opposite order, waiters in our queue would
   * hand the keys straight to each other and starve processes that still use redlock.
   */
  async #attemptWithKeys(): Promise<Lease | undefined> {
    let isBusy = false;
    let lease: Lease | undefined;
    try {
      isBusy = !(await this.#takeKeys());
      if (!isBusy) lease = await this.#attempt();
      return lease;
    } finally {
      if (!isBusy && !lease) {
        // It's safe to ignore a failed release, because redlock's keys expire on their own.
        const release = this.#request.changeKeys!('release');
        await waitAtMost(this.#context.clock, CLEAN_UP_MS, release).catch(() => {});
      }
    }
  }

  async #attempt(): Promise<Lease | undefined> {
    const { clock, waiters } = this.#context;
    const { names, untilMs } = this.#request;
    const isList = names.length > 1;
    const canQueue = (): boolean => clock.now() < untilMs;
    let lease: Lease | undefined;
    if (isList || !waiters.isContended(names[0]!) || !canQueue()) {
      try {
        lease = await this.#context.silence.run((signal) => this.#try(signal));
      } catch (error) {
        // During the grace period after Redis loses data, an immediate attempt is rejected, but we
        // can still join the queue.
        if (isList || !isTransient(error) || !canQueue()) throw error;
      }
      if (lease || !canQueue() || (isList && !(await this.#hasWaiters()))) return lease;
    }
    this.hasWaited = true;
    const onTurn = async (token: Token): Promise<void> => {
      lease = await this.#leaveQueue(token);
    };
    const leaveMs = isList ? Math.min(untilMs, clock.now() + LIST_QUEUE_MS) : untilMs;
    if (await waiters.wait({ names, untilMs: leaveMs, onTurn })) return lease;
    // Make one last attempt. It throws if we were held up by the grace period after data loss,
    // which callers must not mistake for another holder.
    return await this.#context.silence.run((signal) => this.#try(signal));
  }

  /**
   * A lock with waiters is handed directly from one to the next, so retrying would never find it
   * free.
   */
  async #hasWaiters(): Promise<boolean> {
    const { backend, silence } = this.#context;
    const query = { exactly: this.#request.names };
    const { items } = await silence.run((signal) => backend.queues(query, signal));
    return items.some(({ waiters }) => waiters.length > 0);
  }

  async #try(signal: AbortSignal): Promise<Lease | undefined> {
    const { clock, tries, newShifts } = this.#context;
    const { names, durationMs } = this.#request;
    const turn = tries.enter((fail) => onAbort(signal, () => fail(signal.reason)));
    if (turn) await turn;
    const sentMs = Math.min(clock.now(), this.#keysSentMs);
    const shift = newShifts.get(durationMs);
    const id = shift.newId();
    try {
      const lockRequest = { type: 'request', id, names, mode: 'exclusive', wait: false } as const;
      const response = await shift.send(lockRequest, signal);
      if (response.type !== 'requested') {
        shift.forget();
        return undefined;
      }
      return this.#begin({ shift, ids: [id], token: response.token, generation: 0, sentMs });
    } catch (error) {
      shift.release(id).catch(() => {});
      throw error;
    } finally {
      tries.leave();
    }
  }

  async #leaveQueue(token: Token): Promise<Lease> {
    const { clock, silence, movedShifts } = this.#context;
    const { names, durationMs, changeKeys } = this.#request;
    // Take the keys again, because they may have expired while we were in the queue.
    if (changeKeys && !(await this.#takeKeys())) {
      throw new HoldfastError(
        'lock-lost',
        `The lock "${names}" was taken by a process that still uses redlock.`,
      );
    }
    const sentMs = Math.min(clock.now(), this.#keysSentMs);
    const lockRequests = planMove(movedShifts.get(durationMs), names, { token, generation: 0 });
    try {
      await silence.run((signal) => move(names, lockRequests, signal));
      return this.#begin({ ...lockRequests, sentMs });
    } catch (error) {
      releaseLockRequests(lockRequests).catch(() => {});
      throw error;
    }
  }

  #begin(taken: Taken): Lease {
    const lease = new Lease(this.#context, this.#request, taken);
    // A very short lock may always expire before the response arrives. redlock returns it anyway,
    // so we do too.
    if (this.#request.durationMs > SLACK_MS_MIN) lease.ensureHeld();
    return lease;
  }

  async #takeKeys(): Promise<boolean> {
    const { changeKeys, durationMs } = this.#request;
    const sentMs = this.#context.clock.now();
    const hasKeys = await limitKeys(this.#context, () => changeKeys!('take', durationMs));
    if (hasKeys) this.#keysSentMs = sentMs;
    return hasKeys;
  }
}
