/** A server that runs the rules itself, and notifies the processes that a change concerns: PostgreSQL or Redis. */
import type { Clock } from '../../base/clock.ts';
import type { EngineLocation, Properties } from '../contract.ts';
import type { Calls, Reply } from './protocol.ts';
import type { Subscriptions } from './subscriptions.ts';

export interface Database {
  readonly properties: Properties;
  readonly clock: Clock;
  /** Where this process gets notifications. It is random, so that no other process has it. Absent behind a pooler. */
  readonly channel: string | undefined;
  /** Without notifications: the longest pause between two polls. @default 250 */
  readonly pollMsMax?: number;
  /** Notifications carry only so many characters of a name or prefix. */
  readonly topicLength?: number;
  readonly subscriptions: Subscriptions;
  /** Errors: `session-lost`, and those of the server. */
  call<T extends keyof Calls>(
    type: T,
    request: Calls[T][0],
    options?: CallOptions,
  ): Promise<Reply<Calls[T][1]>>;
  /** Resolves when notifications arrive. It returns the same promise until the connection is lost; none without a channel. */
  listen(): Promise<unknown> | undefined;
  locate?(): Promise<Omit<EngineLocation, 'authority'>>;
  close(): void;
}

export interface CallOptions {
  readonly signal?: AbortSignal | undefined;
  /** The connection counts as dead if the call takes longer. */
  readonly limitMs?: number | undefined;
}
