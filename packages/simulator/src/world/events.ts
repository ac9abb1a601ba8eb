/** The events that a run emits. Checks, diagrams, and printed traces are all built from them. */
import type { Message } from '../machine.ts';
import type { Host } from './host.ts';
import type { Queueing } from './network.ts';
import type { Fault } from './setup.ts';

/**
 * Events that show what members believe and what the resource accepted. `entry` numbers all
 * acquisitions in the order that they really happened, which the members themselves can't see.
 */
export type GroupEvent = { readonly atMs: number } & (
  | { readonly type: 'request'; readonly member: number }
  | {
      readonly type: 'enter';
      readonly member: number;
      readonly entry: number;
      readonly token: number | undefined;
    }
  /**
   * A member stopped holding the lock, because it released it, its lease expired, or it crashed.
   */
  | {
      readonly type: 'exit';
      readonly member: number;
      readonly entry: number;
      readonly why: 'released' | 'expired' | 'crashed';
    }
  | {
      readonly type: 'effect';
      readonly member: number;
      readonly entry: number;
      readonly token: number | undefined;
      readonly sentAtMs: number;
      readonly isAccepted: boolean;
      /** The highest token that the resource has seen, including this one. */
      readonly mark: number | undefined;
    }
  | { readonly type: 'fault'; readonly fault: Fault }
  /** A paused member resumed. */
  | { readonly type: 'resume'; readonly member: number }
);

/**
 * Events that are only recorded in a trace. A message's `send` and `receive` events share an `id`.
 */
type DetailEvent = { readonly atMs: number } & (
  | {
      readonly type: 'send';
      readonly id: number;
      readonly from: number;
      readonly to: number;
      readonly message: Message;
      /** When the message will arrive, or `Infinity` if it's lost. */
      readonly arrivesAtMs: number;
      readonly queueing: Queueing | undefined;
    }
  | {
      readonly type: 'receive';
      readonly id: number;
      readonly from: number;
      readonly to: number;
      readonly message: Message;
    }
  | { readonly type: 'timer'; readonly member: number; readonly name: string }
  | { readonly type: 'write'; readonly member: number; readonly record: unknown }
);

export type TraceEvent = GroupEvent | DetailEvent;

export interface Observer {
  group(event: GroupEvent): void;
  /**
   * Receives every message, timer, and write. This slows down the run, so only set it for a trace.
   */
  detail?(event: DetailEvent): void;
  /** Called whenever a host's state, timers, or clock may have changed. */
  inspect?(host: Host, atMs: number): void;
}
