/**
 * Limits the calls that each client group has in flight to the engine. The engine serves calls in order, so thousands of
 * calls of one client would delay the renewals of all others until their leases end.
 *
 * A task holds its slot until the engine has answered, even if its client leaves. It must not wait for its client, or for
 * another slot.
 */
import { abortable, endOf } from '../../base/abort.ts';
import type { Engine } from '../../engine/contract.ts';
import { ConcurrencyLimit, cancelledBy } from '../../model/concurrency-limit.ts';
import { abortError } from '../../model/errors.ts';
import type { Scheduler } from '../../wire/net/limits/scheduler.ts';
import type { Call } from '../call.ts';

/** The slots of one group. A remote engine has more for costly calls, because they mostly wait for the network. */
export const SLOTS = {
  embedded: { renewal: 256, cheap: 256, costly: 1 },
  remote: { renewal: 128, cheap: 128, costly: 3 },
  /** The owner of a shared directory answers without network delay, and each answer may have megabytes. */
  forwarded: { renewal: 128, cheap: 8, costly: 1 },
} as const;
/** So many groups can fill their costly slots at once. Each answer that is being read takes memory beside the budget. */
const COSTLY_GROUPS_MAX = 2;

type Kind = keyof typeof SLOTS.embedded;

/** Without a signal, a task waits for its turn even after its client has left. */
type Caller = Pick<Call, 'queueKey'> & Partial<Pick<Call, 'signal'>>;

export class Admission {
  readonly #engine: Pick<Engine, 'synchronous' | 'isForwarding'>;
  readonly #scheduler: Scheduler;
  /** By the name of the group, for as long as it has a call in flight. */
  readonly #limits: Record<Kind, Map<string, ConcurrencyLimit>> = {
    renewal: new Map(),
    cheap: new Map(),
    costly: new Map(),
  };
  readonly #allCostly: ConcurrencyLimit;

  constructor(engine: Pick<Engine, 'synchronous' | 'isForwarding'>, scheduler: Scheduler) {
    this.#engine = engine;
    this.#scheduler = scheduler;
    this.#allCostly = new ConcurrencyLimit(COSTLY_GROUPS_MAX * this.#slots.costly);
  }

  /** Whether another process has the store. On a shared directory this can change. */
  get isRemote(): boolean {
    return !this.#engine.synchronous || this.#engine.isForwarding?.() === true;
  }

  get #slots(): Record<Kind, number> {
    if (!this.#engine.synchronous) return SLOTS.remote;
    return this.isRemote ? SLOTS.forwarded : SLOTS.embedded;
  }

  /** Renewals wait for no other kind of call. */
  renewal<T>(caller: Caller, task: () => Promise<T>): Promise<T> {
    return this.#run('renewal', caller, task);
  }

  /** For a call whose work and answer are small. It counts as `weight` calls. */
  cheap<T>(caller: Caller, task: () => Promise<T>, weight = 1): Promise<T> {
    return this.#run('cheap', caller, task, weight);
  }

  /** For a call whose work or answer may have any size. It begins only when its client has read its earlier answers. */
  async costly<T>(
    call: Call,
    task: () => Promise<T>,
    signal: AbortSignal = call.signal,
  ): Promise<T> {
    const caller = { queueKey: call.queueKey, signal };
    const begin = async (): Promise<{ result: T } | { unread: Promise<void> }> => {
      // Lets other work run between two costly calls, and lets the budget count the answer of the first.
      await this.#scheduler.turn(caller.queueKey, endOf(caller));
      if (signal.aborted) throw abortError(signal, 'rejected');
      const unread = call.whenAnswersRead?.();
      return unread ? { unread } : { result: await task() };
    };
    for (;;) {
      const attempt = await this.#run('costly', caller, () => this.#allCostly.run(begin, signal));
      if ('result' in attempt) return attempt.result;
      // The next attempt reports an abort.
      await abortable(attempt.unread, signal).catch(() => {});
    }
  }

  async #run<T>(kind: Kind, caller: Caller, task: () => Promise<T>, weight = 1): Promise<T> {
    const key = caller.queueKey;
    const limits = this.#limits[kind];
    const limit = limits.get(key.group) ?? new ConcurrencyLimit(0);
    limit.max = this.#slots[kind];
    limits.set(key.group, limit);
    const slot = limit.enter(cancelledBy(caller), { weight, key });
    if (slot) await slot;
    try {
      return await task();
    } finally {
      limit.leave(weight);
      if (limit.isIdle) limits.delete(key.group);
    }
  }
}
