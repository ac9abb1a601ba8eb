/**
 * What a process asks of the owner of a directory: the contract, and a little more. Between processes, each message is
 * one line of JSON. Only users who may write the directory can connect, so requests are trusted.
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
  /** Also the heartbeat. It does not wait for the disk, because another owner would have the same one. */
  hello(nothing: null): Promise<{ readonly version: number; readonly storeId: string }>;
}

export interface Streams extends Pick<LocalBackend, 'notices' | 'followHolders' | 'followRecords'> {
  /** Chunks in base64. */
  backup(topic: string, signal: AbortSignal): AsyncIterable<string>;
}

export type Argument<M extends keyof Calls> = Parameters<Calls[M]>[0];
export type Value<M extends keyof Calls> = Awaited<ReturnType<Calls[M]>>;
export type Item<M extends keyof Streams> =
  ReturnType<Streams[M]> extends AsyncIterable<infer T> ? T : never;

/** The way to one owner, which may be this process. */
export interface Membership {
  readonly role: 'owner' | 'guest';
  /** Aborts when that owner no longer serves, before calls fail for that reason. */
  readonly lost: AbortSignal;
  /** The socket of the owner, if it was lost because it did not answer. */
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
  /** Asks for one item of a stream, which the first such request opens. So a slow guest fills no buffer. */
  | { readonly type: 'next'; readonly method: keyof Streams; readonly topic: string }
  /** Ends a stream. Has no answer. */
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

/** Closes the socket after a message that cannot be read. */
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
