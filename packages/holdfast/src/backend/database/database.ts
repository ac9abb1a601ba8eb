/**
 * The interface to a server that stores locks. PostgreSQL and Redis run the locking rules themselves,
 * and notify the processes affected by each change. For MySQL and MongoDB, `rows/` runs the rules.
 */
import type { Clock } from '../../base/clock.ts';
import type { BackendLocation, Properties } from '../contract.ts';
import type { Calls, Reply } from './protocol.ts';
import type { Subscriptions } from './subscriptions.ts';

export interface Database {
  readonly properties: Properties;
  readonly clock: Clock;
  /**
   * The channel that this process receives notifications on. The name is random, so it's unique to
   * this process. Undefined behind a connection pooler, and on servers without notifications.
   */
  readonly channel: string | undefined;
  /** Maximum polling interval when notifications aren't available. @default 250 */
  readonly pollMsMax?: number;
  /** How many characters of a lock name or prefix fit in a notification. */
  readonly topicLength?: number;
  readonly subscriptions: Subscriptions;
  /** Sends one request. Throws `session-lost` if the session is gone, or any server error. */
  call<T extends keyof Calls>(
    type: T,
    request: Calls[T][0],
    options?: CallOptions,
  ): Promise<Reply<Calls[T][1]>>;
  /**
   * Starts listening, and resolves once notifications can arrive. Returns the same promise until
   * the connection is lost, or `undefined` if there's no channel.
   */
  listen(): Promise<unknown> | undefined;
  locate?(): Promise<Omit<BackendLocation, 'backendId'>>;
  /** Closes the connections and fails their pending requests. The next request reconnects. */
  disconnect(): void;
  close(): void;
}

export interface CallOptions {
  readonly signal?: AbortSignal | undefined;
  /** If the call takes longer than this, the connection is considered dead. */
  readonly limitMs?: number | undefined;
}
