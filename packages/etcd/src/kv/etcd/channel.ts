/**
 * Sends calls to a cluster. The channel connects to one member at a time and fails over to the
 * next.
 *
 * A call is retried until its timeout if it's read-only or definitely wasn't executed. A write that
 * might have been executed is never retried, and fails with the outcome `unknown`. When a
 * connection stops responding, the channel connects to the next member (or reconnects, if there's
 * only one), so a dead connection costs a single bounded wait.
 */

import { type Clock, HoldfastError } from 'holdfast';
import { abortError, parseDuration } from 'holdfast/backend';
import { abortable, sleep } from 'holdfast/internal';
import type { MessageType, Method } from '../../wire/messages/descriptor.ts';
import { AuthService } from '../../wire/messages/methods.ts';
import type { CallEffect } from '../../wire/messages/status.ts';
import {
  type ClientListener,
  GrpcClient,
  type StreamClientCall,
} from '../../wire/net/client/grpc-client.ts';
import { LAST_TOKEN_HEADER } from '../model/login-header.ts';
import { NOT_A_STORE, SERVER_HEADER } from '../model/server-loop.ts';
import type { Endpoint, EtcdConfig } from './config.ts';

type RequestOf<M extends Method> = M['request'] extends MessageType<infer _T, infer I> ? I : never;
type ResponseOf<M extends Method> = M['response'] extends MessageType<infer T, never> ? T : never;

export interface UnaryOptions {
  readonly effect: CallEffect;
  readonly signal?: AbortSignal | undefined;
  readonly metadata?: readonly (readonly [string, string])[] | undefined;
  /** Replaces the time limit of the channel for a whole call. */
  readonly timeoutMs?: number | undefined;
}

interface Login {
  readonly atMs: number;
  /** Resolves when the token has arrived. From then on it is sent with every call. */
  readonly done: Promise<void>;
}

/** A token younger than this cannot have expired. */
const TOKEN_FRESH_MS = 1_000;
const DEFAULT_ATTEMPT_MS = 2_000;
const DEFAULT_CALL_MS = 8_000;
const CONNECT_TIMEOUT_MS = 1_500;
/** How long a connection with open calls may be silent before a ping. */
const KEEPALIVE_MS = 5_000;
/** The minimum time to wait for the answer to a ping before the connection counts as dead. */
const KEEPALIVE_TIMEOUT_MS_MIN = 2_000;
/** The pause after all members have refused a call. */
const ROUND_PAUSE_MS = 100;

export class Channel {
  readonly #config: EtcdConfig;
  readonly #clock: Clock;
  readonly #endpoints: readonly Endpoint[];
  /** The number of the current connection. Each connection goes to the next endpoint. */
  #current = 0;
  #client: GrpcClient;
  /** The current client, and former ones with open calls. */
  readonly #open = new Set<GrpcClient>();
  #login: Login | undefined;
  #token: string | undefined;
  /** Sent with the next login. */
  #lastToken: string | undefined;
  readonly #onReplaced: ((connection: number) => void)[] = [];
  #closed = false;

  constructor(config: EtcdConfig, clock: Clock) {
    this.#config = config;
    this.#clock = clock;
    this.#endpoints = config.endpoints;
    this.#client = this.#connection();
    this.#updateMetadata();
  }

  async unary<M extends Method>(
    method: M,
    request: RequestOf<M>,
    options: UnaryOptions,
  ): Promise<ResponseOf<M>> {
    let leftMs = options.timeoutMs ?? this.callTimeoutMs;
    const until = this.#clock.now() + leftMs;
    let authenticated = false;
    let refusal: HoldfastError | undefined;
    for (let attempt = 1; ; attempt++) {
      if (this.#config.user !== undefined) await this.#authenticateWithin(options.signal);
      const connection = this.#current;
      const login = this.#login;
      try {
        return await this.#attempt(this.#client, method, request, options, leftMs);
      } catch (error) {
        leftMs = until - this.#clock.now();
        const failure = HoldfastError.from(error);
        if (options.signal?.aborted) throw abortError(options.signal, failure.outcome);
        if (needsLogin(failure) && this.#config.user !== undefined && !authenticated) {
          authenticated = true;
          this.#forget(login);
          continue;
        }
        // Another endpoint may be an etcd.
        if (failure.message === NOT_A_STORE) this.replace(connection);
        if (!isMemberFault(failure) || this.#closed) throw failure;
        this.replace(connection);
        const again = failure.outcome === 'rejected' || options.effect === 'read';
        if (!again || leftMs <= 0) throw withReason(failure, refusal);
        if (failure.code === 'unavailable') refusal = failure;
        this.#config.onRetry?.(failure);
        if (attempt % this.#endpoints.length === 0) {
          await this.#pause(options.signal);
          leftMs = until - this.#clock.now();
        }
      }
    }
  }

  /** Opens a stream on the current connection. When it ends, the caller opens another one. */
  async stream<M extends Method>(
    method: M,
    listener?: ClientListener<ResponseOf<M>>,
  ): Promise<{
    call: StreamClientCall<RequestOf<M> & object, ResponseOf<M> & object>;
    connection: number;
  }> {
    await this.#authenticate();
    const connection = this.#current;
    const call = this.#client.stream(method, listener ? { listener: listener as never } : {});
    return {
      call: call as StreamClientCall<RequestOf<M> & object, ResponseOf<M> & object>,
      connection,
    };
  }

  /** Replaces the connection with this number by a new one. Does nothing if that has already happened. */
  replace(connection: number): void {
    if (connection !== this.#current || this.#closed) return;
    const left = this.#client;
    this.#current++;
    this.#client = this.#connection();
    this.#updateMetadata();
    // Open calls on the old connection may still be answered.
    void left
      .close()
      .catch(() => {})
      .finally(() => this.#open.delete(left));
    for (const listener of this.#onReplaced) listener(connection);
  }

  /** Uses the next member from now on. */
  moveOn(): void {
    this.replace(this.#current);
  }

  /** Calls the listener when a connection is replaced, so that its streams can move before it breaks. */
  onReplaced(listener: (connection: number) => void): void {
    this.#onReplaced.push(listener);
  }

  get callTimeoutMs(): number {
    return parseDuration(this.#config.callTimeout ?? DEFAULT_CALL_MS, 'callTimeout');
  }

  get attemptMs(): number {
    return parseDuration(this.#config.attemptTimeout ?? DEFAULT_ATTEMPT_MS, 'attemptTimeout');
  }

  close(): void {
    this.#closed = true;
    for (const client of this.#open) client.destroy();
  }

  #connection(): GrpcClient {
    const { tls, onDisconnect, connectTimeout = CONNECT_TIMEOUT_MS } = this.#config;
    const client = new GrpcClient({
      ...this.#endpoints[this.#current % this.#endpoints.length]!,
      ...(tls ? { tls } : {}),
      clock: this.#clock,
      background: true,
      connectTimeoutMs: parseDuration(connectTimeout, 'connectTimeout'),
      keepaliveMs: KEEPALIVE_MS,
      keepaliveTimeoutMs: Math.max(KEEPALIVE_TIMEOUT_MS_MIN, this.attemptMs),
      onDisconnect: () => onDisconnect?.(),
    });
    this.#open.add(client);
    return client;
  }

  /** How long to wait for one member. Unlimited if there is only one member: reconnecting would not be faster. */
  get #patienceMs(): number {
    return this.#endpoints.length === 1 ? Number.POSITIVE_INFINITY : this.attemptMs;
  }

  #attempt<M extends Method>(
    client: GrpcClient,
    method: M,
    request: RequestOf<M>,
    options: UnaryOptions,
    leftMs: number,
  ): Promise<ResponseOf<M>> {
    const deadlineMs = Math.max(1, Math.min(this.#patienceMs, leftMs));
    const { effect, signal } = options;
    const traced = this.#config.tracer?.fields();
    const metadata = traced?.length ? [...traced, ...(options.metadata ?? [])] : options.metadata;
    // A call without metadata of its own reuses the encoded headers of the last one.
    if (!metadata?.length) return client.unary(method, request, { effect, signal, deadlineMs });
    return client.unary(method, request, { effect, signal, deadlineMs, metadata });
  }

  /**
   * Drops the login and returns true if it is old enough to have expired. The caller can then reopen its stream with
   * a new login. Call this after a stream was refused: etcd does not report whether an expired login was the cause.
   */
  forgetOldLogin(): boolean {
    const login = this.#login;
    if (login === undefined || this.#clock.now() - login.atMs < TOKEN_FRESH_MS) return false;
    this.#forget(login);
    return true;
  }

  async #authenticateWithin(signal: AbortSignal | undefined): Promise<void> {
    try {
      await abortable(this.#authenticate(), signal);
    } catch (error) {
      throw signal?.aborted ? abortError(signal, 'rejected') : error;
    }
  }

  #authenticate(): Promise<void> {
    if (this.#config.user === undefined) return NOTHING;
    if (this.#login === undefined) {
      const login: Login = { atMs: this.#clock.now(), done: this.#logIn() };
      this.#login = login;
      login.done.catch(() => this.#forget(login));
    }
    return this.#login.done;
  }

  /** Drops the token, unless there is a newer login. Old etcd versions refuse a login that carries an expired token. */
  #forget(login: Login | undefined): void {
    if (login !== this.#login) return;
    this.#login = undefined;
    this.#token = undefined;
    this.#updateMetadata();
  }

  /** Sets the metadata of all calls. The client encodes it once. */
  #updateMetadata(): void {
    const metadata: (readonly [string, string])[] = [LEADER_REQUIRED];
    if (this.#config.isForServer) metadata.push([SERVER_HEADER, 'true']);
    if (this.#token !== undefined) metadata.push(['token', this.#token]);
    this.#client.setMetadata(metadata);
  }

  async #logIn(): Promise<void> {
    const { user: name = '', password = '' } = this.#config;
    const metadata: (readonly [string, string])[] = [];
    if (this.#lastToken !== undefined) metadata.push([LAST_TOKEN_HEADER, this.#lastToken]);
    for (let tried = 0; ; tried++) {
      const connection = this.#current;
      try {
        const { token } = await this.#client.unary(
          AuthService.Authenticate,
          { name, password },
          { effect: 'read', deadlineMs: Math.min(this.#patienceMs, this.callTimeoutMs), metadata },
        );
        this.#token = token;
        this.#lastToken = token;
        this.#updateMetadata();
        return;
      } catch (error) {
        // Authentication is off, so no token is needed.
        if (HoldfastError.from(error).message === AUTH_OFF) return;
        if (!isMemberFault(HoldfastError.from(error)) || tried >= this.#endpoints.length)
          throw error;
        this.replace(connection);
      }
    }
  }

  async #pause(signal: AbortSignal | undefined): Promise<void> {
    await sleep(this.#clock, ROUND_PAUSE_MS, signal).catch(() => {});
    if (signal?.aborted) throw abortError(signal, 'rejected');
  }
}

const NOTHING = Promise.resolve();
const AUTH_OFF = 'etcdserver: authentication is not enabled';
/** With this header, a member without a leader refuses calls at once. */
const LEADER_REQUIRED: readonly [string, string] = ['hasleader', 'true'];

/** Whether the member failed, and not the request. */
function isMemberFault(error: HoldfastError): boolean {
  return error.code === 'unavailable' || error.code === 'deadline-exceeded';
}

/** If a call ran out of time after a refusal, reports the refusal, which says more about the cause. */
function withReason(failure: HoldfastError, refusal: HoldfastError | undefined): HoldfastError {
  if (failure.code !== 'deadline-exceeded' || !refusal) return failure;
  const { outcome } = failure;
  return new HoldfastError('unavailable', refusal.message, { cause: refusal, outcome });
}

/** "user name is empty" means that access control was enabled after the login, so the login returned no token. */
function needsLogin({ code, message }: HoldfastError): boolean {
  return (
    code === 'unauthenticated' && /auth token|auth store is old|user name is empty/.test(message)
  );
}
