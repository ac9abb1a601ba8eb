/**
 * The simulated machine that runs one member, with its state, durable record, clock, and timers.
 */
import type { Random } from '../../../holdfast/src/base/random.ts';
import type { Message, Output } from '../machine.ts';

/** What can happen to a host. While it is busy, these events wait in its inbox. */
export type HostEvent =
  | {
      readonly type: 'message';
      readonly member: number;
      readonly from: number;
      readonly message: Message;
      readonly id: number;
    }
  | {
      readonly type: 'timer';
      readonly member: number;
      readonly name: string;
      readonly localMs: number;
    }
  | { readonly type: 'request'; readonly member: number; readonly incarnation: number }
  /** The application is due to write to the resource again. */
  | { readonly type: 'work'; readonly member: number; readonly entry: number }
  /** The application has finished what it needed the lock for. */
  | { readonly type: 'finish'; readonly member: number; readonly entry: number };

/** Outputs that wait for a durable write. */
export interface UnfinishedWrite {
  readonly record: unknown;
  readonly outputs: readonly Output[];
  readonly next: number;
}

export class Host {
  readonly id: number;
  readonly random: Random;
  /** How fast its clock runs. */
  readonly rate: number;
  state: unknown;
  record: unknown;
  isRunning = false;
  starts = 0;
  /** While it is paused or writes: the time at which it continues. */
  busyUntilMs: number | undefined;
  write: UnfinishedWrite | undefined;
  readonly inbox: HostEvent[] = [];
  /** The times of its timers, on its own clock. */
  readonly timers: Map<string, number> = new Map();
  /** The number of its current entry, if it believes that it holds the lock. */
  entry: number | undefined;
  token: number | undefined;
  isWaiting = false;
  requests = 0;
  /** Messages from and to this host arrive at this time or later. */
  delayedUntilMs = 0;
  /** The total time that this host's clock has been stopped. */
  stoppedMs = 0;

  constructor(id: number, random: Random, rate: number) {
    this.id = id;
    this.random = random;
    this.rate = rate;
  }

  localTime(nowMs: number): number {
    return (nowMs - this.stoppedMs) * this.rate;
  }

  /** The time at which the host's clock will show `localMs`, if it does not stop until then. */
  realTime(localMs: number): number {
    return localMs / this.rate + this.stoppedMs;
  }

  /** Loses everything but the durable record. */
  crash(): void {
    this.isRunning = false;
    this.busyUntilMs = undefined;
    this.write = undefined;
    this.inbox.length = 0;
    this.timers.clear();
    this.isWaiting = false;
  }
}
