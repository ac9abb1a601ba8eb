/**
 * A gRPC server built on our HTTP/2 stack. It routes calls by path and creates one `StreamHandler`
 * per connection.
 *
 *   const grpc = new GrpcServer();
 *   grpc.unary(KVService.Range, (request, call) => ({ header, kvs, count }));   // or a promise
 *   grpc.stream(WatchService.Watch, async (call) => { for await (const r of call.requests()) … });
 *   const server = await listen({ port: 0, accept: (session) => grpc.accept(session) });
 *
 * - `unary` registers a handler that returns a response or a promise. The handler runs in the same
 *   event loop turn that read the request, unless the peer has too much unread data
 *   (`ServerSession.isCongested`). A synchronous response doesn't allocate a promise, iterator, or
 *   closure.
 * - `stream` registers a handler for server, client, or bidirectional streaming. See `StreamCall`.
 *
 * `messages/status.ts` maps errors to gRPC statuses. Anything other than a HoldfastError is passed
 * to `onHandlerError`, and the client gets an internal error without the original message.
 * Deadlines and cancellations abort `call.signal`.
 */
import type { Clock } from 'holdfast';
import { systemClock } from 'holdfast/backend';
import {
  type RequestHead,
  type RequestRefusal,
  readRequest,
  trailersOnly,
} from '../../grpc/request.ts';
import { NO_ERROR } from '../../http2/errors.ts';
import type { HeaderList } from '../../http2/headers.ts';
import type { Stream } from '../../http2/stream.ts';
import type { MessageType, Method } from '../../messages/descriptor.ts';
import { UNIMPLEMENTED } from '../../messages/status.ts';
import { DeadlineTimer } from '../deadline-timer.ts';
import {
  type CallOwner,
  ServerCall,
  UnaryCall,
  type UnaryHandler,
  type UnaryRoute,
} from './grpc-server-call.ts';
import { StreamCall, type StreamingHandler, type StreamRoute } from './grpc-server-stream.ts';
import type { ServerSession, ServerStreamHandler } from './server-session.ts';

export { ServerCall, StreamCall, UnaryCall };

export interface GrpcServerOptions {
  /** The longest request; etcd's default. */
  readonly messageBytesMax?: number;
  /** The maximum number of fields in a request, nested messages included. */
  readonly fieldsMax?: number;
  readonly clock?: Clock;
  /** Called when a request exceeds `SHORT_REQUEST_BYTES`. Throws to refuse it. Must be fast. */
  readonly onLongRequest?: (call: ServerCall) => void;
  /** If this returns a promise, the call waits for it before any request is decoded. Then it is called again. */
  readonly beforeHandler?: (call: ServerCall) => Promise<void> | undefined;
  /** Called when a handler throws anything but a HoldfastError, which is a bug. */
  readonly onHandlerError?: (error: unknown) => void;
  /** Called when a call has ended, with its gRPC code. */
  readonly onCallEnd?: (call: ServerCall, code: number) => void;
}

/** The decoded request of a method, and the response that its handler may return. */
type RequestOf<M extends Method> = M['request'] extends MessageType<infer T, never> ? T : never;
type ResponseOf<M extends Method> =
  M['response'] extends MessageType<infer _T, infer I> ? I : never;

const MESSAGE_BYTES = 1_572_864 + 524_288;

type Route = UnaryRoute | StreamRoute;

type Prepared =
  | RequestRefusal
  | { readonly type: 'ready'; readonly head: RequestHead; readonly route: Route };

export class GrpcServer {
  readonly #options: GrpcServerOptions;
  readonly #clock: Clock;
  readonly #routes = new Map<string, Route>();
  /** Parsed header lists. Equal lists of one connection are the same object. */
  readonly #prepared = new WeakMap<HeaderList, Prepared>();
  readonly #deadlines: DeadlineTimer;
  readonly #owner: CallOwner;
  #active = 0;

  constructor(options: GrpcServerOptions = {}) {
    this.#options = options;
    this.#clock = options.clock ?? systemClock;
    this.#deadlines = new DeadlineTimer(this.#clock);
    this.#owner = {
      messageBytesMax: options.messageBytesMax ?? MESSAGE_BYTES,
      fieldsMax: options.fieldsMax,
      onLongRequest: (call) => options.onLongRequest?.(call),
      beforeHandler: (call) => options.beforeHandler?.(call),
      ended: (call, code) => this.#ended(call, code),
      handlerFailed: (error) => options.onHandlerError?.(error),
    };
  }

  /** The number of calls in progress. */
  get active(): number {
    return this.#active;
  }

  unary<M extends Method>(
    method: M,
    handle: (request: RequestOf<M>, call: UnaryCall) => ResponseOf<M> | Promise<ResponseOf<M>>,
  ): void {
    this.#routes.set(method.path, { type: 'unary', method, handle: handle as UnaryHandler });
  }

  stream(method: Method, handle: StreamingHandler): void {
    const start: StreamingHandler = (call) => {
      const waiting = this.#owner.beforeHandler(call);
      return waiting ? waiting.then(() => (call.isOver ? undefined : start(call))) : handle(call);
    };
    this.#routes.set(method.path, { type: 'stream', method, handle: start });
  }

  /**
   * A call whose handler returns the stream of responses. Reads it only as fast as the peer reads.
   */
  bidiStream<M extends Method>(
    method: M,
    handle: (
      requests: AsyncIterable<RequestOf<M>>,
      call: StreamCall,
    ) => AsyncIterable<ResponseOf<M>>,
  ): void {
    this.stream(method, (call) =>
      pump(call, handle(call.requests<RequestOf<M> & object>(), call) as AsyncIterable<object>),
    );
  }

  /** For `listen({ accept })`. Passes the events of the connection's streams to their calls. */
  accept(session: ServerSession): ServerStreamHandler {
    return {
      onHeaders: (stream, headers, end) => this.#open(stream, session, headers, end),
      onData: (stream, bytes, end) => callOn(stream)?.onData(bytes, end),
      onTrailers: (stream) => callOn(stream)?.onEnd(),
      onReset: (stream) => callOn(stream)?.onReset(),
      onDrain: (stream) => callOn(stream)?.onDrain(),
      onCheck: (stream, now) => callOn(stream)?.onCheck(now),
    };
  }

  /** Stops the timer for deadlines. Call this when all connections are closed. */
  stop(): void {
    this.#deadlines.stop();
  }

  /** Begins the call of a new stream. */
  #open(stream: Stream, session: ServerSession, headers: HeaderList, end: boolean): void {
    const prepared = this.#prepare(headers);
    if (prepared.type === 'refused') {
      stream.sendHeaders(prepared.answer, true);
      if (!end) stream.reset(NO_ERROR);
      return;
    }
    const { head, route } = prepared;
    const call =
      route.type === 'stream'
        ? new StreamCall(stream, session, head, route, this.#owner)
        : new UnaryCall(stream, session, head, route, this.#owner);
    stream.context = call;
    this.#active++;
    this.#time(call);
    if (end) call.onEnd();
  }

  #time(call: ServerCall): void {
    const { timeoutMs } = call.head;
    call.startedAtMs = call.session.receivedAtMs;
    if (timeoutMs === undefined) return;
    const now = this.#clock.now();
    call.deadlineAtMs = now + timeoutMs;
    this.#deadlines.add(call, call.deadlineAtMs, now);
  }

  #ended(call: ServerCall, code: number): void {
    this.#active--;
    if (call.deadlineSlot) this.#deadlines.remove(call);
    this.#options.onCallEnd?.(call, code);
  }

  #prepare(headers: HeaderList): Prepared {
    let prepared = this.#prepared.get(headers);
    if (prepared === undefined) {
      prepared = this.#read(headers);
      this.#prepared.set(headers, prepared);
    }
    return prepared;
  }

  #read(headers: HeaderList): Prepared {
    const head = readRequest(headers);
    if (head.type === 'refused') return head;
    const route = this.#routes.get(head.path);
    if (route) return { type: 'ready', head, route };
    return {
      type: 'refused',
      answer: trailersOnly({ code: UNIMPLEMENTED, message: unknownMethod(head.path) }),
    };
  }
}

/** Undefined for a stream that was refused. */
function callOn({ context }: Stream): ServerCall | undefined {
  return context instanceof ServerCall ? context : undefined;
}

/** The same text as grpc-go's, so that a search for it finds the cause. */
function unknownMethod(path: string): string {
  const [, service = '', method = ''] = path.split('/');
  return `unknown method ${method} for service ${service}`.slice(0, 300);
}

async function pump(call: StreamCall, answers: AsyncIterable<object>): Promise<void> {
  await call.room();
  if (call.isOver) return;
  for await (const answer of answers) await call.sendAndWait(answer);
}
