/**
 * The simulated machine that runs one member, with its state, durable record, clock, and timers.
 */
import type { Random } from '../../../holdfast/src/base/random.ts';
import type { Message, Output } from '../machine.ts';

/** The events that a host can receive. They wait in its inbox while it's busy. */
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

/** A durable write in progress, with the outputs that have to wait for it. */
export interface UnfinishedWrite {
  readonly record: unknown;
  readonly outputs: readonly Output[];
  readonly next: number;
}

export class Host {
  readonly id: number;
  readonly random: Random;
  /** The speed of this host's clock, relative to real time. */
  readonly rate: number;
  state: unknown;
  record: unknown;
  isRunning = false;
  starts = 0;
  /** When the host will resume, if it's paused or in the middle of a durable write. */
  busyUntilMs: number | undefined;
  write: UnfinishedWrite | undefined;
  readonly inbox: HostEvent[] = [];
  /** When each timer fires, according to this host's own clock. */
  readonly timers: Map<string, number> = new Map();
  /** The number of this host's current acquisition, if it believes that it holds the lock. */
  entry: number | undefined;
  token: number | undefined;
  isWaiting = false;
  requests = 0;
  /** Messages to and from this host are held back until this time. */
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

  /**
   * Returns the real time at which this host's clock will show `localMs`, unless it stops before
   * then.
   */
  realTime(localMs: number): number {
    return localMs / this.rate + this.stoppedMs;
  }

  /** Crashes the host, which loses everything except its durable record. */
  crash(): void {
    this.isRunning = false;
    this.busyUntilMs = undefined;
    this.write = undefined;
    this.inbox.length = 0;
    this.timers.clear();
    this.isWaiting = false;
  }
}
