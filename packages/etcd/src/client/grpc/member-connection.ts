/**
 * Calls one etcd member through grpc-js. It never retries, and every failure is a `HoldfastError`.
 * A unary call keeps the process alive until it settles, but a stream doesn't.
 */
import type { ConnectionOptions } from 'node:tls';
import {
  CallCredentials,
  type CallOptions,
  type ChannelOptions,
  type Client,
  connectivityState,
  Metadata,
  type StatusObject,
  status,
} from '@grpc/grpc-js';
import { type Clock, HoldfastError } from 'holdfast';
import { abortError, backendClosed, withOutcome } from 'holdfast/backend';
import { onAbort, refProcess, unrefProcess } from 'holdfast/internal';
import { authorityOf, type Endpoint } from '../config.ts';
import { type CallEffect, toError } from './errors.ts';
import type { Method } from './messages.ts';
import { MemberSockets } from './sockets.ts';

export type Headers = readonly (readonly [name: string, value: string])[];

export interface MemberOptions {
  readonly endpoint: Endpoint;
  readonly tls: ConnectionOptions | undefined;
  readonly clock: Clock;
  /** How long to wait for the response to a ping before the connection counts as dead. */
  readonly pingTimeoutMs: number;
}

export interface UnaryOptions {
  readonly effect: CallEffect;
  readonly headers: Headers;
  readonly timeoutMs: number;
  readonly signal?: AbortSignal | undefined;
}

export interface StreamListener<Response> {
  onMessage(response: Response): void;
  /** Called exactly once, no matter how the stream ends. */
  onEnd(error: HoldfastError): void;
}

export interface Stream<Request> {
  send(request: Request): void;
  /** Tells etcd that there are no more requests, so that it closes the stream. */
  finish(): void;
  cancel(): void;
}

/** A call or stream that hasn't ended yet. */
interface OpenCall {
  /** Whether the request may have reached etcd. */
  isSent: boolean;
  /** Ends the call early. */
  readonly fail: (error: HoldfastError) => void;
  cancelConnectTimeout?: () => void;
}

const CONNECT_TIMEOUT_MS = 1_500;
/**
 * After this long without a response, a NAT or firewall may have dropped the connection. It's a
 * little longer than the renewal interval for a 30-second TTL, so those renewals don't reconnect.
 */
const STALE_MS = 12_000;

const CHANNEL_OPTIONS: ChannelOptions = {
  // Only our `Channel` decides whether a call is safe to retry.
  'grpc.enable_retries': 0,
  // Otherwise, a new client would share the dead connection that it's meant to replace.
  'grpc.use_local_subchannel_pool': 1,
  // Otherwise, the `https_proxy` environment variable would redirect every call.
  'grpc.enable_http_proxy': 0,
  'grpc.enable_channelz': 0,
  // The default is 4 MiB, and etcd doesn't limit the size of its responses.
  'grpc.max_receive_message_length': -1,
  'grpc-node.flow_control_window': 4 * 2 ** 20,
  // etcd disconnects clients that ping more often than every five seconds.
  'grpc.keepalive_time_ms': 6_000,
};

export class MemberConnection {
  readonly #options: MemberOptions;
  readonly #sockets: MemberSockets;
  readonly #client: Client;
  readonly #calls = new Set<OpenCall>();
  #onDrained: (() => void) | undefined;
  #heardAtMs: number;

  constructor(options: MemberOptions) {
    this.#options = options;
    this.#heardAtMs = options.clock.now();
    this.#sockets = new MemberSockets(options.endpoint, options.tls);
    this.#client = this.#sockets.createClient({
      ...CHANNEL_OPTIONS,
      'grpc.keepalive_timeout_ms': options.pingTimeoutMs,
    });
  }

  /** Whether the connection may have been dropped while this process was idle or frozen. */
  get isStale(): boolean {
    return this.#options.clock.now() - this.#heardAtMs > STALE_MS;
  }

  async unary<Request, Response>(
    method: Method<Request, Response>,
    request: Request,
    { effect, headers, timeoutMs, signal }: UnaryOptions,
  ): Promise<Response> {
    if (signal?.aborted) throw abortError(signal, 'rejected');
    const { clock } = this.#options;
    const [bytes, metadata] = [method.encode(request), toMetadata(headers)];
    const result = Promise.withResolvers<Response>();
    const isSentWrite = (): boolean => effect === 'write' && call.isSent;
    const fail = (error: HoldfastError): void => {
      if (!this.#end(call)) return;
      result.reject(withOutcome(error, isSentWrite() ? 'unknown' : 'rejected'));
      grpcCall.cancel();
    };
    const call: OpenCall = { isSent: false, fail };
    const grpcCall = this.#client.makeUnaryRequest(
      method.path,
      () => bytes,
      method.decode,
      request,
      metadata,
      this.#begin(call),
      (error, response) => {
        if (!this.#end(call)) return;
        if (error) return result.reject(this.#explain(error, call, isSentWrite()));
        this.#heardAtMs = clock.now();
        result.resolve(response!);
      },
    );
    const cancelTimeout = clock.wakeAt(clock.now() + timeoutMs, () => fail(this.#timedOut()));
    const stopListening = signal && onAbort(signal, () => fail(abortError(signal, 'rejected')));
    refProcess();
    try {
      return await result.promise;
    } finally {
      unrefProcess();
      cancelTimeout();
      stopListening?.();
    }
  }

  stream<Request, Response>(
    { path, encode, decode }: Method<Request, Response>,
    headers: Headers,
    listener: StreamListener<Response>,
  ): Stream<Request> {
    const metadata = toMetadata(headers);
    const fail = (error: HoldfastError): void => {
      if (!this.#end(call)) return;
      stream.cancel();
      listener.onEnd(error);
    };
    const call: OpenCall = { isSent: false, fail };
    const stream = this.#client.makeBidiStreamRequest(
      path,
      encode,
      decode,
      metadata,
      this.#begin(call),
    );
    stream.on('data', (response: Response) => {
      this.#heardAtMs = this.#options.clock.now();
      try {
        if (this.#calls.has(call)) listener.onMessage(response);
      } catch (error) {
        fail(HoldfastError.from(error));
      }
    });
    // Ignore `error` events, because `status` reports every error too. It can arrive before
    // buffered messages, so we also wait for `end`.
    stream.on('error', () => {});
    stream.on('status', (ending: StatusObject) => {
      const end = (): void => fail(this.#explain(ending, call, false));
      if (stream.readableEnded) end();
      else stream.once('end', end);
    });
    return {
      send: (request) => void (this.#calls.has(call) && stream.write(request)),
      finish: () => void stream.end(),
      cancel: () => fail(new HoldfastError('cancelled', 'The stream was canceled.')),
    };
  }

  /** Disconnects once the open calls have ended, and then calls `onDrained`. */
  drain(onDrained: () => void): void {
    this.#onDrained = onDrained;
    this.#disconnectIfDrained();
  }

  /** Fails the open calls and disconnects. */
  close(): void {
    this.drain(() => {});
    for (const { fail } of this.#calls) fail(backendClosed());
  }

  /**
   * Registers a call, and tracks whether it reaches a connection, because only an unsent write may
   * move to another member. grpc-js doesn't report that, but it asks for a call's credentials after
   * it has connected and before it sends anything. It doesn't have a connect timeout either.
   */
  #begin(call: OpenCall): CallOptions {
    this.#calls.add(call);
    call.isSent = this.#client.getChannel().getConnectivityState(false) === connectivityState.READY;
    if (call.isSent) return {};
    const { clock } = this.#options;
    const onTimeout = (): void => call.fail(this.#cannotConnect('The connection timed out.'));
    call.cancelConnectTimeout = clock.wakeAt(clock.now() + CONNECT_TIMEOUT_MS, onTimeout, true);
    const credentials = CallCredentials.createFromMetadataGenerator((_, proceed) => {
      if (!this.#calls.has(call)) return proceed(new Error('The call has already ended.'));
      call.isSent = true;
      call.cancelConnectTimeout?.();
      proceed(null, new Metadata());
    });
    return { credentials };
  }

  /** Unregisters a call. Returns false if it had already ended. */
  #end(call: OpenCall): boolean {
    if (!this.#calls.delete(call)) return false;
    call.cancelConnectTimeout?.();
    this.#disconnectIfDrained();
    return true;
  }

  #disconnectIfDrained(): void {
    if (!this.#onDrained || this.#calls.size > 0) return;
    this.#client.close();
    this.#sockets.destroy();
    this.#onDrained();
  }

  #explain(ending: StatusObject, { isSent }: OpenCall, isSentWrite: boolean): HoldfastError {
    if (ending.code === status.OK)
      return new HoldfastError('unavailable', 'etcd closed the stream.');
    if (isSent) return toError(ending, isSentWrite);
    // grpc-js wraps the socket's error in text that wouldn't help anyone.
    const [, reason = ending.details] =
      /Last error: (?:Error: )?(.*?)\.? ?(?:\(\d{4}-.*|Resolution note.*)?$/s.exec(
        ending.details,
      ) ?? [];
    return this.#cannotConnect(reason.trim(), this.#sockets.advice);
  }

  #cannotConnect(reason: string, advice?: string): HoldfastError {
    const message = `Can't connect to etcd at ${this.#address}${advice ? ` (${advice})` : ''}: ${reason}`;
    return new HoldfastError('unavailable', message);
  }

  #timedOut(): HoldfastError {
    return new HoldfastError(
      'deadline-exceeded',
      `etcd at ${this.#address} didn't respond in time.`,
    );
  }

  get #address(): string {
    const { endpoint } = this.#options;
    return endpoint.path ?? authorityOf(endpoint);
  }
}

function toMetadata(headers: Headers): Metadata {
  const metadata = new Metadata();
  for (const [name, value] of headers) metadata.set(name, value);
  return metadata;
}
