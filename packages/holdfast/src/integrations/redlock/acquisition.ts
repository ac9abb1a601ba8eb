/**
 * One call of `acquire`. It tries to take its names, and then waits in the queue if it has only one. A call with several
 * names prefers to try again: in the queues it keeps the free names, which a nested lock may need.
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

/** The longest time for which a call with several names keeps the free ones. A call waits twice as long by default. */
const LIST_QUEUE_MS = 1_000;

interface Request extends Resources, Term {
  /** When the wait for other holders ends. */
  readonly untilMs: number;
  readonly drawDelayMs: () => number;
}

export class Acquisition {
  hasWaited = false;
  readonly #context: Context;
  readonly #request: Request;
  /** When the keys of a change-over were last requested with success. */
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
        if (clock.now() >= untilMs) throw new ResourceLockedError(`"${names}" is taken`);
      } catch (error) {
        closed.throwIfAborted();
        // A lost session or lock request says nothing about other holders, so even a call without retries gets another attempt.
        const isLoss = HoldfastError.is(error, 'session-lost', 'lock-lost');
        if (isLoss && clock.now() < untilMs + RESPONSE_MS_MAX) continue;
        if (!isTransient(error) || clock.now() >= untilMs) throw error;
      }
      this.hasWaited = true;
      await sleep(clock, Math.min(drawDelayMs(), untilMs - clock.now()), closed);
    }
  }

  /** The keys come first. Waiters in our queue would pass them on at once, and starve processes with redlock. */
  async #attemptWithKeys(): Promise<Lease | undefined> {
    let isBusy = false;
    let lease: Lease | undefined;
    try {
      isBusy = !(await this.#takeKeys());
      if (!isBusy) lease = await this.#attempt();
      return lease;
    } finally {
      if (!isBusy && !lease) {
        // If the release fails, the keys expire.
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
        // During the pause after a loss a try is refused, but a waiter gets its place.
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
    // A try throws if the reason is the pause after a loss, which callers must not take for another holder.
    return await this.#context.silence.run((signal) => this.#try(signal));
  }

  /** A name with waiters passes from one to the next, so that a retry would never find it free. */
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
    // Again, because the keys may have expired in the queue.
    if (changeKeys && !(await this.#takeKeys())) {
      throw new HoldfastError('lock-lost', `"${names}" was taken by a process with redlock`);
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
    // A very short lock may always be over when the answer arrives. redlock returns it nevertheless.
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
