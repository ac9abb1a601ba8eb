/** The events that a run emits. Checks, diagrams, and printed traces are all built from them. */
import type { Message } from '../machine.ts';
import type { Host } from './host.ts';
import type { Queueing } from './network.ts';
import type { Fault } from './setup.ts';

/**
 * Events of the group: what members believe, and what the resource accepted. `entry` numbers the entries of all members
 * in the order in which they happened. No member knows it.
 */
export type GroupEvent = { readonly atMs: number } & (
  | { readonly type: 'request'; readonly member: number }
  | {
      readonly type: 'enter';
      readonly member: number;
      readonly entry: number;
      readonly token: number | undefined;
    }
  /** `why` the member no longer holds: it released, its deadline passed, or it crashed. */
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
  /** The end of a pause. */
  | { readonly type: 'resume'; readonly member: number }
);

/** Events that are recorded only for a trace. `id` connects the sending of a message with its arrival. */
type DetailEvent = { readonly atMs: number } & (
  | {
      readonly type: 'send';
      readonly id: number;
      readonly from: number;
      readonly to: number;
      readonly message: Message;
      /** `Infinity` if the message is lost. */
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
  /** Costs time, so only a trace should have it. */
  detail?(event: DetailEvent): void;
  /** Called whenever the state, the timers or the clock of a host may have changed. */
  inspect?(host: Host, atMs: number): void;
}
