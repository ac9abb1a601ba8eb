/**
 * The protocol between a directory's guests and its owner: the backend contract plus a few extra
 * calls. Each message is one line of JSON. Requests are trusted, because only users with write
 * access to the directory can connect.
 */
import type { Socket } from 'node:net';
import type { ErrorCode, Outcome } from '../../model/errors.ts';
import type { Properties } from '../contract.ts';
import type { LocalBackend } from '../local/backend.ts';

export const PROTOCOL_VERSION = 1;
export const PROPERTIES: Properties = { name: 'directory', allowsPermanentRecords: true };

export interface Calls
  extends Pick<
    LocalBackend,
    'open' | 'renew' | 'end' | 'apply' | 'queues' | 'records' | 'beginEpoch'
  > {
  status(nothing: null): ReturnType<LocalBackend['status']>;
  /**
   * The handshake, which doubles as the heartbeat. It doesn't wait for the disk, because replacing
   * the owner wouldn't fix a slow disk.
   */
  hello(nothing: null): Promise<{ readonly version: number; readonly storeId: string }>;
}

export interface Streams extends Pick<LocalBackend, 'notices' | 'followHolders' | 'followRecords'> {
  /** Streams a backup as base64 chunks. */
  backup(topic: string, signal: AbortSignal): AsyncIterable<string>;
}

export type Argument<M extends keyof Calls> = Parameters<Calls[M]>[0];
export type Value<M extends keyof Calls> = Awaited<ReturnType<Calls[M]>>;
export type Item<M extends keyof Streams> =
  ReturnType<Streams[M]> extends AsyncIterable<infer T> ? T : never;

/** A connection to one particular owner, which may be this process. */
export interface Membership {
  readonly role: 'owner' | 'guest';
  /** Aborts when the owner stops serving, before any calls fail as a result. */
  readonly lost: AbortSignal;
  /** The owner's socket, if we gave up on the owner for being unresponsive. */
  readonly unresponsiveSocket?: string | undefined;
  call<M extends keyof Calls>(method: M, argument: Argument<M>): Promise<Value<M>>;
  follow<M extends keyof Streams>(
    method: M,
    topic: string,
    signal: AbortSignal,
  ): AsyncIterable<Item<M>>;
  close(): Promise<void>;
}

export type Request = { readonly id: number } & (
  | {
      readonly type: 'call';
      readonly method: keyof Calls;
      readonly argument: Argument<keyof Calls>;
    }
  /**
   * Requests a stream's next item, opening the stream on first use. Items are pulled one at a time
   * so that a slow guest can't fill up a buffer.
   */
  | { readonly type: 'next'; readonly method: keyof Streams; readonly topic: string }
  /** Closes a stream. The owner doesn't respond. */
  | { readonly type: 'cancel' }
);

export interface OwnerResponse {
  readonly id: number;
  readonly value?: unknown;
  readonly error?: {
    readonly code: ErrorCode;
    readonly message: string;
    readonly outcome: Outcome;
  };
}

export function send(socket: Socket, message: Request | OwnerResponse): void {
  if (socket.writable) socket.write(`${JSON.stringify(message)}\n`);
}

/** Calls `onMessage` for each message, and closes the socket if one is malformed. */
export function receive<T>(socket: Socket, onMessage: (message: T) => void): void {
  let rest = '';
  socket.setEncoding('utf8').on('data', (chunk: string) => {
    try {
      const lines = chunk.split('\n');
      lines[0] = rest + lines[0];
      rest = lines.pop()!;
      for (const line of lines) onMessage(JSON.parse(line));
    } catch (error) {
      socket.destroy(error as Error);
    }
  });
}
