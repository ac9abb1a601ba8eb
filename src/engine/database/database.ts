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
  /** Without a channel: the longest pause between two polls. */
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

/** A notification can be lost, and `dueMs` misses a session that is just opening. So listeners also read this often. */
const RECHECK_MS = 5_000;

/** The time until a stream that waits reads again. `pollMs` is what it wants if there are no notifications. */
export function choosePause(
  { channel, pollMsMax = RECHECK_MS }: Database,
  dueMs: number | null | undefined,
  pollMs: number,
): number {
  const pauseMs = channel ? RECHECK_MS : Math.min(pollMs, pollMsMax);
  return Math.max(1, Math.min(pauseMs, (dueMs ?? pauseMs) + 1));
}
