/**
 * The request context that services receive, whether the request arrived over gRPC or the JSON
 * gateway.
 */

import type { QueueKey } from 'holdfast/internal';
import type { Identity } from './access/authorizer.ts';

/** The context of one request: its caller, its connection, and the signal that ends it. */
export interface Call {
  readonly identity: Identity;
  /** Ends waits when the call ends. A write that has been sent to the store is not cancelled. */
  readonly signal: AbortSignal;
  /** If false, `signal` has not aborted. Cheaper to check than `signal`, which is created lazily. */
  readonly isOver?: boolean;
  /** The same object for all calls of one connection. */
  readonly connection: object;
  /** Identifies the client in queues, where clients take turns. */
  readonly queueKey: QueueKey;
  /** Records that the connection has renewed a lease. */
  onRenewal?(): void;
  /** IP address of the client; empty for a Unix socket. */
  readonly address: string;
  /** Sets the memory that is counted for the response. Call this before the response is created. */
  countAnswerBytes(bytes: number): void;
  /** That memory; 0 when the response has been sent. */
  readonly answerBytes?: number;
  /**
   * Returns a promise if the client has left many other responses unread. It resolves when the
   * client has read them, or when the call ends. Absent if the connection has one call at a time.
   */
  whenAnswersRead?(): Promise<void> | undefined;
  /**
   * Counts memory that is held until the call ends. A negative number releases it earlier. Returns
   * false if the connection holds too much.
   */
  countBytesUntilEnd(bytes: number): boolean;
  /** Returns gRPC metadata or an HTTP header, by its name in lower case. */
  header(name: string): string | undefined;
  /** Common name of the verified client certificate; empty without one. */
  readonly certificate?: string;
}
