/** A server that runs the rules itself, and notifies the processes that a change concerns: PostgreSQL or Redis. */
import type { Clock } from '../../base/clock.ts';
import type { BackendLocation, Properties } from '../contract.ts';
import type { Calls, Reply } from './protocol.ts';
import type { Subscriptions } from './subscriptions.ts';

export interface Database {
  readonly properties: Properties;
  readonly clock: Clock;
  /**
   * The channel on which this process gets notifications. Its name is random, so that no other process has it. There is
   * none behind a pooler.
   */
  readonly channel: string | undefined;
  /** The longest pause between two polls while there are no notifications. @default 250 */
  readonly pollMsMax?: number;
  /** The number of characters of a name or prefix that a notification can carry. */
  readonly topicLength?: number;
  readonly subscriptions: Subscriptions;
  /** Errors: `session-lost`, and those of the server. */
  call<T extends keyof Calls>(
    type: T,
    request: Calls[T][0],
    options?: CallOptions,
  ): Promise<Reply<Calls[T][1]>>;
  /**
   * Starts to listen, and resolves once notifications can arrive. It returns the same promise until the connection is
   * lost, and `undefined` without a channel.
   */
  listen(): Promise<unknown> | undefined;
  locate?(): Promise<Omit<BackendLocation, 'backendId'>>;
  /** Closes the connections, which makes their requests fail. The next request opens them again. */
  disconnect(): void;
  close(): void;
}

export interface CallOptions {
  readonly signal?: AbortSignal | undefined;
  /** The connection counts as dead if the call takes longer. */
  readonly limitMs?: number | undefined;
}
