/**
 * Building blocks for services. Each method is a function that works with decoded messages, so the
 * same code serves both gRPC and the JSON gateway.
 */
import { invalidArgument } from 'holdfast/backend';
import type { MessageType, Method } from '../../wire/messages/descriptor.ts';
import type { StreamCall } from '../../wire/net/server/grpc-server.ts';
import type { Call } from '../call.ts';

export interface UnaryHandler {
  readonly kind: 'unary';
  readonly method: Method;
  /** Returns the response without a promise if nothing has to be awaited. */
  run(request: never, call: Call): object | Promise<object>;
}

/** For server streams, which have exactly one request, and bidirectional streams. */
export interface StreamHandler {
  readonly kind: 'stream';
  readonly method: Method;
  run(requests: AsyncIterable<never>, call: Call): AsyncIterable<object>;
  /**
   * Used on gRPC instead of `run`, for streams with too many messages for an iterator. The call ends when the
   * promise settles.
   */
  readonly runOnFrames?: ((frames: StreamCall, call: Call) => Promise<void>) | undefined;
}

export type Handler = UnaryHandler | StreamHandler;

/** The decoded request of a method. */
export type RequestOf<M> = M extends { readonly request: MessageType<infer T, infer _Init> }
  ? T
  : never;
type ResponseOf<M> = M extends { readonly response: MessageType<infer _T, infer Init> }
  ? Init
  : never;

export function unary<M extends Method>(
  method: M,
  run: (
    request: RequestOf<M>,
    call: Call,
  ) => (ResponseOf<M> & object) | Promise<ResponseOf<M> & object>,
): UnaryHandler {
  return { kind: 'unary', method, run: run as UnaryHandler['run'] };
}

export function stream<M extends Method>(
  method: M,
  run: (requests: AsyncIterable<RequestOf<M>>, call: Call) => AsyncIterable<ResponseOf<M> & object>,
  { runOnFrames }: Pick<StreamHandler, 'runOnFrames'> = {},
): StreamHandler {
  return { kind: 'stream', method, run: run as StreamHandler['run'], runOnFrames };
}

/** Returns the request of a server stream. Errors: `invalid-argument`. */
export async function singleRequest<T>(requests: AsyncIterable<T>): Promise<T> {
  for await (const request of requests) return request;
  throw invalidArgument('The call has no message. Send one request message.');
}
