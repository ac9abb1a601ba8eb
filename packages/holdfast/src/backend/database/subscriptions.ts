/** Routes notifications and responses to the streams that they affect. */
import type { Clock } from '../../base/clock.ts';
import { parseObject } from '../../base/text.ts';
import type { HoldfastError } from '../../model/errors.ts';
import type { LockRequestId, Notice } from '../contract.ts';
import { Mailbox } from '../mailbox.ts';
import type { Address, LockRequestState } from './protocol.ts';

/** `stale` means that the stream must reread its state, and `due` means that its timer fired. */
export type Event = 'stale' | 'due' | LockRequestChanges;

export interface LockRequestChanges {
  readonly notices: readonly LockRequestState[];
  readonly released?: readonly LockRequestId[];
  readonly dueMs?: number | null;
}

export class Subscription extends Mailbox<Event> {
  /**
   * True while the stream is asleep and isn't tracking any lock requests, in which case releases
   * don't need to wake it.
   */
  isIndifferent = false;
  readonly #clock: Clock;
  #timer: { readonly atMs: number; readonly cancel: () => void } | undefined;

  constructor(clock: Clock) {
    super();
    this.#clock = clock;
  }

  override add(event: Event): void {
    if (this.isIndifferent && typeof event === 'object' && event.notices.length === 0) return;
    this.isIndifferent = false;
    super.add(event);
  }

  /** Schedules a `due` event in `ms`, unless one is already scheduled sooner. */
  wakeWithin(ms: number): void {
    const atMs = this.#clock.now() + ms;
    if (this.#timer && this.#timer.atMs <= atMs) return;
    this.stopTimer();
    const fire = (): void => {
      this.#timer = undefined;
      this.add('due');
    };
    this.#timer = { atMs, cancel: this.#clock.wakeAt(atMs, fire, true) };
  }

  stopTimer(): void {
    this.#timer?.cancel();
    this.#timer = undefined;
  }
}

const keyOf = ({ kind, topic }: Address): string => `${kind} ${topic}`;

export class Subscriptions {
  readonly #byAddress = new Map<string, Set<Subscription>>();

  get isEmpty(): boolean {
    return this.#byAddress.size === 0;
  }

  /** Subscribes to an address, and returns a function that unsubscribes. */
  add(address: Address, subscription: Subscription): () => void {
    const key = keyOf(address);
    const all = this.#byAddress.get(key) ?? new Set();
    this.#byAddress.set(key, all.add(subscription));
    return () => {
      subscription.stopTimer();
      all.delete(subscription);
      if (all.size === 0) this.#byAddress.delete(key);
    };
  }

  has(address: Address): boolean {
    return this.#byAddress.has(keyOf(address));
  }

  tell(address: Address, event: Event): void {
    for (const subscription of this.#byAddress.get(keyOf(address)) ?? []) subscription.add(event);
  }

  /**
   * Forwards a notification without verifying it. This is only safe if the server restricts
   * publishing to clients with write access. A notification without an address announces a new
   * epoch.
   */
  onNotification(payload: string): void {
    const message = parseObject(payload) as (Address & { notice?: Notice }) | undefined;
    if (!message?.kind) this.markAllStale();
    else this.tell(message, message.notice ? { notices: [message.notice] } : 'stale');
  }

  markAllStale(): void {
    for (const subscription of this.#all()) subscription.add('stale');
  }

  fail(error: HoldfastError): void {
    for (const subscription of this.#all()) subscription.fail(error);
  }

  *#all(): Iterable<Subscription> {
    for (const subscriptions of this.#byAddress.values()) yield* subscriptions;
  }
}
