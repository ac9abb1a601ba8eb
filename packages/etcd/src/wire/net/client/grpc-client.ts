/**
 * A gRPC client built on our HTTP/2 stack. It keeps one connection to one endpoint.
 *
 *   const grpc = new GrpcClient({ host, port, deadlineMs: 5_000 });
 *   const answer = await grpc.unary(KVService.Range, { key }, { effect: 'read', signal });
 *   const watch = grpc.stream(WatchService.Watch);
 *   watch.send({ createRequest: { key } });
 *   for await (const response of watch.responses()) …
 *   await grpc.close();
 *
 * The client connects on the first call, and reconnects on the next call if the connection is lost.
 * It never retries a call, and every failure is a HoldfastError. `effect: 'read'` declares that a
 * call doesn't change anything, so its errors never have the outcome `unknown`.
 */

import { type Clock, HoldfastError } from 'holdfast';
import { abortError, systemClock } from 'holdfast/backend';
import { type Bytes, inBackground, refProcess, unrefProcess } from 'holdfast/internal';
import type { Metadata } from '../../grpc/metadata.ts';
import { clientHeaders } from '../../grpc/request.ts';
import { formatTimeout } from '../../grpc/timeout.ts';
import type { HeaderList } from '../../http2/headers.ts';
import { encodeFramed } from '../../messages/codec.ts';
import type { MessageType, Method } from '../../messages/descriptor.ts';
import type { CallEffect } from '../../messages/status.ts';
import { DeadlineTimer } from '../deadline-timer.ts';
import { type ClientSession, connect } from './client.ts';
import type { ClientOptions } from './client-session.ts';
import {
  type ClientCall,
  type ClientListener,
  type ClientOwner,
  StreamClientCall,
  UnaryClientCall,
} from './grpc-client-call.ts';

export { type ClientListener, StreamClientCall };

export interface GrpcClientOptions extends Omit<ClientOptions, 'signal' | 'background'> {
  /** Only open unary calls keep the process running. Streams and an idle connection do not. */
  readonly background?: boolean;
  /**
   * The default deadline of unary calls; absent or infinite: none. Streams have none by default.
   */
  readonly deadlineMs?: number;
  /** The longest response. The default is 2 GiB, because etcd's own client has no limit. */
  readonly messageBytesMax?: number;
  /** Sent with every call, such as an auth token. `setMetadata` replaces it. */
  readonly metadata?: Metadata;
  /** Called when the connection is lost (undefined: closed by this client). */
  readonly onDisconnect?: (error: HoldfastError | undefined) => void;
}

export interface CallOptions {
  readonly signal?: AbortSignal | undefined;
  /** Relative to now; infinite: none. */
  readonly deadlineMs?: number | undefined;
  /** Added to the client's metadata. Reuse the object: its encoded headers are cached. */
  readonly metadata?: Metadata | undefined;
  /** Default `write`. */
  readonly effect?: CallEffect | undefined;
}

type RequestOf<M extends Method> = M['request'] extends MessageType<infer _T, infer I> ? I : never;
type ResponseOf<M extends Method> = M['response'] extends MessageType<infer T, never> ? T : never;

const MESSAGE_BYTES = 2 ** 31 - 1;
const NO_METADATA: Metadata = [];
/** How many header lists are cached per metadata object. Each distinct deadline needs its own list. */
const REMEMBERED = 1_000;

export class GrpcClient {
  readonly #options: GrpcClientOptions;
  readonly #clock: Clock;
  readonly #deadlines: DeadlineTimer;
  readonly #owner: ClientOwner;
  readonly #authority: string;
  #metadata: Metadata;
  /** For each metadata object: path and timeout → header list. */
  #headers = new WeakMap<Metadata, Map<string, HeaderList>>();
  #session: ClientSession | undefined;
  #connecting: Promise<ClientSession> | undefined;
  readonly #abort = new AbortController();
  #closed = false;

  constructor(options: GrpcClientOptions) {
    this.#options = options;
    const clock = options.clock ?? systemClock;
    this.#clock = options.background ? inBackground(clock) : clock;
    this.#deadlines = new DeadlineTimer(this.#clock);
    this.#metadata = options.metadata ?? NO_METADATA;
    this.#authority =
      options.path === undefined
        ? `${options.host ?? '127.0.0.1'}:${options.port ?? 2379}`
        : 'localhost';
    this.#owner = {
      messageBytesMax: options.messageBytesMax ?? MESSAGE_BYTES,
      ended: (call) => {
        if (options.background && call instanceof UnaryClientCall) unrefProcess();
        if (call.deadlineSlot) this.#deadlines.remove(call);
      },
    };
  }

  /** Replaces the metadata for all following calls. */
  setMetadata(metadata: Metadata): void {
    this.#metadata = metadata;
    this.#headers = new WeakMap();
  }

  /** A call with one request and one response. */
  unary<M extends Method>(
    method: M,
    request: RequestOf<M>,
    options: CallOptions = {},
  ): Promise<ResponseOf<M>> {
    return new Promise<ResponseOf<M>>((resolve, reject) => {
      // Encoding may throw, and only the end of a call releases the process.
      const framed = encodeFramed(method.request, request as object);
      if (this.#options.background) refProcess();
      const call = new UnaryClientCall(
        method,
        options.effect ?? 'write',
        this.#owner,
        resolve as (response: never) => void,
        reject,
      );
      const deadlineMs = options.deadlineMs ?? this.#options.deadlineMs;
      this.#begin(call, deadlineMs, options, framed);
    });
  }

  /** A streaming call. Responses go to the listener, or without one to `responses()`. */
  stream<M extends Method>(
    method: M,
    options: CallOptions & { readonly listener?: ClientListener<ResponseOf<M>> } = {},
  ): StreamClientCall<RequestOf<M> & object, ResponseOf<M> & object> {
    const call = new StreamClientCall<RequestOf<M> & object, ResponseOf<M> & object>(
      method,
      options.effect ?? 'write',
      this.#owner,
      options.listener as ClientListener<ResponseOf<M> & object> | undefined,
    );
    this.#begin(call, options.deadlineMs, options, undefined);
    return call;
  }

  /** Stops accepting calls, waits for the open ones to finish, and closes the connection. */
  async close(): Promise<void> {
    this.#closed = true;
    const session = this.#session ?? (await this.#connecting?.catch(() => undefined));
    await session?.close();
    this.#deadlines.stop();
  }

  /** Closes the connection immediately. All open calls fail with the error. */
  destroy(error: HoldfastError = new HoldfastError('closed', 'The client was closed.')): void {
    this.#closed = true;
    this.#abort.abort(error);
    this.#session?.destroy(error);
    this.#deadlines.stop();
  }

  #begin(
    call: ClientCall,
    deadlineMs: number | undefined,
    options: CallOptions,
    framed: Bytes | undefined,
  ): void {
    if (options.signal?.aborted) {
      call.fail(abortError(options.signal, 'rejected'));
      return;
    }
    try {
      const timed = deadlineMs !== undefined && deadlineMs < Number.POSITIVE_INFINITY;
      const headers = this.#headersFor(
        call.method,
        timed ? deadlineMs : undefined,
        options.metadata,
      );
      if (timed) {
        const now = this.#clock.now();
        this.#deadlines.add(call, now + deadlineMs, now);
      }
      if (options.signal) call.watch(options.signal);
      this.#session?.discardIfSilent();
      if (this.#session && !this.#session.isEnding) {
        this.#start(this.#session, call, headers, framed);
      } else this.#startLater(call, headers, framed);
    } catch (error) {
      call.fail(HoldfastError.from(error, 'rejected'));
    }
  }

  #startLater(call: ClientCall, headers: HeaderList, framed: Bytes | undefined): void {
    this.#connect().then(
      (session) => {
        if (call.isOver) return;
        try {
          this.#start(session, call, headers, framed);
        } catch (error) {
          call.fail(HoldfastError.from(error, 'rejected'));
        }
      },
      (error: unknown) => call.fail(HoldfastError.from(error, 'rejected')),
    );
  }

  #start(
    session: ClientSession,
    call: ClientCall,
    headers: HeaderList,
    framed: Bytes | undefined,
  ): void {
    const started = session.request(headers, call, framed ? UNARY : STREAMING);
    call.attach(started);
    if (!framed) return;
    started.sendData(framed, true);
    session.sendAhead();
  }

  #connect(): Promise<ClientSession> {
    if (this.#closed) {
      return Promise.reject(new HoldfastError('closed', 'The client is closed.'));
    }
    if (this.#session && !this.#session.isEnding) return Promise.resolve(this.#session);
    this.#connecting ??= this.#open().finally(() => {
      this.#connecting = undefined;
    });
    return this.#connecting;
  }

  async #open(): Promise<ClientSession> {
    const session = await connect({ ...this.#options, signal: this.#abort.signal });
    this.#session = session;
    void session.closed.then((error) => {
      if (this.#session === session) this.#session = undefined;
      this.#options.onDisconnect?.(error);
    });
    return session;
  }

  #headersFor(
    method: Method,
    deadlineMs: number | undefined,
    metadata: Metadata | undefined,
  ): HeaderList {
    const timeout = deadlineMs === undefined ? undefined : formatTimeout(deadlineMs);
    const owner = metadata ?? this.#metadata;
    let lists = this.#headers.get(owner);
    if (lists === undefined || lists.size > REMEMBERED) {
      lists = new Map();
      this.#headers.set(owner, lists);
    }
    const key = timeout === undefined ? method.path : `${method.path} ${timeout}`;
    let list = lists.get(key);
    if (list === undefined) {
      list = clientHeaders({
        path: method.path,
        scheme: this.#options.tls ? 'https' : 'http',
        authority: this.#authority,
        timeout,
        metadata: metadata ? [...this.#metadata, ...metadata] : this.#metadata,
      });
      lists.set(key, list);
    }
    return list;
  }
}

const UNARY = { holdCredit: false } as const;
/** Only streams use flow control to slow down the server. */
const STREAMING = { holdCredit: true } as const;
