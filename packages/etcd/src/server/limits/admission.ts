/**
 * Limits how many store calls each client group can have in flight. The store handles calls in
 * order, so thousands of calls from one client could delay everyone else's renewals until their
 * leases expire.
 *
 * A task keeps its slot until the store responds, even if its client disconnects. A task must never
 * wait for its client or for another task.
 */

import type { Clock } from 'holdfast';
import { abortError } from 'holdfast/backend';
import {
  abortable,
  ConcurrencyLimit,
  cancelledBy,
  endOf,
  inBackground,
  sleep,
} from 'holdfast/internal';
import type { Kv } from '../../kv/contract.ts';
import type { Scheduler } from '../../wire/net/limits/scheduler.ts';
import type { Call } from '../call.ts';

/** The slots of one group. A remote store has more for costly calls, because they mostly wait for the network. */
export const SLOTS = {
  embedded: { renewal: 256, cheap: 256, costly: 1 },
  remote: { renewal: 128, cheap: 128, costly: 3 },
} as const;
/** So many groups can fill their costly slots at once. Each answer that is being read takes memory beside the budget. */
const COSTLY_GROUPS_MAX = 2;
/** How long a costly call keeps its slot while its answer is sent, and how often that is checked. */
const SENDING_MS_MAX = 1_000;
const SENDING_CHECK_MS = 2;
/** Login tokens are verified by the threads that also write to the disk. */
const VERIFICATIONS_MAX = 8;

type Kind = keyof typeof SLOTS.embedded;

/** Without a signal, a task waits for its turn even after its client has left. */
type Caller = Pick<Call, 'queueKey'> & Partial<Pick<Call, 'signal'>>;

export interface AdmissionOptions {
  readonly kv: Pick<Kv, 'capabilities' | 'synchronous'>;
  readonly scheduler: Scheduler;
  readonly clock: Clock;
  /** The memory for the values that cheap calls have requested from a remote store. */
  readonly valueBytesMax: number;
}

export class Admission {
  readonly #kv: AdmissionOptions['kv'];
  readonly #scheduler: Scheduler;
  readonly #clock: Clock;
  /** By the name of the group, for as long as it has a call in flight. */
  readonly #limits: Record<Kind, Map<string, ConcurrencyLimit>> = {
    renewal: new Map(),
    cheap: new Map(),
    costly: new Map(),
  };
  readonly #allCostly: ConcurrencyLimit;
  readonly #remoteValues: ConcurrencyLimit;
  readonly #verifications = new ConcurrencyLimit(VERIFICATIONS_MAX);

  constructor({ kv, scheduler, clock, valueBytesMax }: AdmissionOptions) {
    this.#clock = inBackground(clock);
    this.#remoteValues = new ConcurrencyLimit(
      Math.ceil(valueBytesMax / kv.capabilities.requestBytesMax),
    );
    this.#kv = kv;
    this.#scheduler = scheduler;
    this.#allCostly = new ConcurrencyLimit(COSTLY_GROUPS_MAX * this.#slots.costly);
  }

  /** Whether another process has the store. */
  get isRemote(): boolean {
    return !this.#kv.synchronous;
  }

  get #slots(): Record<Kind, number> {
    return this.isRemote ? SLOTS.remote : SLOTS.embedded;
  }

  /** Renewals wait for no other kind of call. */
  renewal<T>(caller: Caller, task: () => Promise<T>): Promise<T> {
    return this.#run('renewal', caller, task);
  }

  /** For a call whose work and answer are small. It counts as `weight` calls. */
  cheap<T>(caller: Caller, task: () => Promise<T>, weight = 1): Promise<T> {
    return this.#run('cheap', caller, task, weight);
  }

  /** How many values a cheap call may request from a remote store. */
  get remoteValuesMax(): number {
    return Math.min(SLOTS.remote.cheap, this.#remoteValues.max);
  }

  /** Within a cheap task: reserves room for values of the largest size, because a remote store sends whatever it has. */
  withRoomFor<T>(values: number, caller: Caller, task: () => Promise<T>): Promise<T> {
    return values === 0 ? task() : inSlot(this.#remoteValues, caller, task, values);
  }

  /** For a call whose work or answer may have any size. It begins only when its client has read its earlier answers. */
  costly<T>(call: Call, task: () => Promise<T>, signal: AbortSignal = call.signal): Promise<T> {
    const caller = { queueKey: call.queueKey, signal };
    // The caller gets the result while the slot is still taken, because it must send the answer.
    return new Promise((resolve, reject) => {
      const attempt = async (): Promise<void> => {
        await this.#turn(caller);
        const unread = call.whenAnswersRead?.();
        if (unread) {
          // The next attempt reports an abort.
          abortable(unread, signal).then(enqueue, enqueue);
          return;
        }
        resolve(await task());
        await this.#whileSending(call);
      };
      const enqueue = (): void => {
        this.#run('costly', caller, () => inSlot(this.#allCostly, caller, attempt)).catch(reject);
      };
      enqueue();
    });
  }

  /** For the check of a login token that is new to this server. Strangers can send any number of them. */
  verification<T>(caller: Required<Caller>, task: () => Promise<T>): Promise<T> {
    return inSlot(this.#verifications, caller, () => this.#turn(caller).then(task));
  }

  async #turn(caller: Required<Caller>): Promise<void> {
    await this.#scheduler.turn(caller.queueKey, endOf(caller));
    if (caller.signal.aborted) throw abortError(caller.signal, 'rejected');
  }

  /** Without this wait the server would read faster than it sends, and honest clients would exceed the memory budget. */
  async #whileSending(call: Call): Promise<void> {
    // The answer is counted by then.
    await this.#scheduler.turn(call.queueKey);
    const untilMs = this.#clock.now() + SENDING_MS_MAX;
    while (call.answerBytes && this.#clock.now() < untilMs)
      await sleep(this.#clock, SENDING_CHECK_MS);
  }

  async #run<T>(kind: Kind, caller: Caller, task: () => Promise<T>, weight = 1): Promise<T> {
    const { group } = caller.queueKey;
    const limits = this.#limits[kind];
    const limit = limits.get(group) ?? new ConcurrencyLimit(0);
    limit.max = this.#slots[kind];
    limits.set(group, limit);
    try {
      return await inSlot(limit, caller, task, weight);
    } finally {
      if (limits.get(group)?.isIdle) limits.delete(group);
    }
  }
}

async function inSlot<T>(
  limit: ConcurrencyLimit,
  caller: Caller,
  task: () => Promise<T>,
  weight = 1,
): Promise<T> {
  const slot = limit.enter(cancelledBy(caller), { weight, key: caller.queueKey });
  if (slot) await slot;
  try {
    return await task();
  } finally {
    limit.leave(weight);
  }
}
