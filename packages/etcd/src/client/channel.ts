/**
 * Sends calls to a cluster. The channel connects to one member at a time, logs in if the URL has a
 * user, and fails over to the next member.
 *
 * A call is retried until its timeout if it's read-only or definitely wasn't executed. A write that
 * might have been executed is never retried, and fails with the outcome `unknown`. When a
 * connection stops responding, the channel connects to the next member (or reconnects, if there's
 * only one), so a dead connection costs a single bounded wait.
 */

import { type Clock, HoldfastError } from 'holdfast';
import { abortError, backendClosed, parseDuration } from 'holdfast/backend';
import { abortable, errorMessage, sleep } from 'holdfast/internal';
import { EPOCH_KEY } from '../kv/own-keys.ts';
import type { EtcdConfig } from './config.ts';
import type { CallEffect } from './grpc/errors.ts';
import {
  type Headers,
  MemberConnection,
  type Stream,
  type StreamListener,
} from './grpc/member-connection.ts';
import { AUTHENTICATE, type Method, RANGE } from './grpc/messages.ts';

export interface ChannelCallOptions {
  readonly effect: CallEffect;
  readonly signal?: AbortSignal | undefined;
}

export interface OpenStream<Request> {
  readonly stream: Stream<Request>;
  readonly connection: MemberConnection;
}

/** Resolves to the auth token, or to `undefined` if the cluster has authentication turned off. */
type Login = Promise<string | undefined>;

const DEFAULT_ATTEMPT_TIMEOUT_MS = 2_000;
const DEFAULT_CALL_TIMEOUT_MS = 8_000;
const PING_TIMEOUT_MS_MIN = 2_000;
/** The backoff after a call has failed on every member. */
const ROUND_BACKOFF_MS = 100;
const AUTH_OFF = 'etcdserver: authentication is not enabled';
/** With this header, a member that has no leader rejects calls immediately. */
const LEADER_REQUIRED = ['hasleader', 'true'] as const;

export class Channel {
  /** How long to wait for one member before trying the next. */
  readonly attemptTimeoutMs: number;
  readonly #callTimeoutMs: number;
  readonly #config: EtcdConfig;
  readonly #clock: Clock;
  /** The current connection, and earlier ones that still have open calls. */
  readonly #connections = new Set<MemberConnection>();
  #connection: MemberConnection;
  #endpointIndex = 0;
  #login: Login | undefined;
  #onReplaced: (connection: MemberConnection) => void = () => {};
  #isProbing = false;
  #isClosed = false;

  constructor(config: EtcdConfig, clock: Clock) {
    const { attemptTimeout = DEFAULT_ATTEMPT_TIMEOUT_MS, callTimeout = DEFAULT_CALL_TIMEOUT_MS } =
      config;
    this.attemptTimeoutMs = parseDuration(attemptTimeout, 'attemptTimeout');
    this.#callTimeoutMs = parseDuration(callTimeout, 'callTimeout');
    this.#config = config;
    this.#clock = clock;
    this.#connection = this.#createConnection();
  }

  /** Sends a call, logging in first if necessary, and again if the login has expired. */
  async unary<Request, Response>(
    method: Method<Request, Response>,
    request: Request,
    options: ChannelCallOptions,
  ): Promise<Response> {
    const deadlineMs = this.#clock.now() + this.#callTimeoutMs;
    for (let isRetry = false; ; isRetry = true) {
      const login = this.#currentLogin();
      const token = login && (await waitForToken(login, options.signal));
      const headers = [...headersFor(token), ...(this.#config.tracer?.fields() ?? [])];
      try {
        return await this.#sendToAnyMember(method, request, { ...options, headers, deadlineMs });
      } catch (error) {
        if (!login || !needsNewLogin(error)) throw error;
        this.#forget(login);
        // Every change to a user or role invalidates all JWTs, so this can happen twice in a row.
        if (isRetry) throw new HoldfastError('unavailable', errorMessage(error), { cause: error });
      }
    }
  }

  /** Opens a stream on the current connection. If it fails, the caller has to open another one. */
  async stream<Request, Response>(
    method: Method<Request, Response>,
    listener: StreamListener<Response>,
  ): Promise<OpenStream<Request>> {
    const token = await this.#currentLogin();
    const connection = this.#usableConnection();
    return { stream: connection.stream(method, headersFor(token), listener), connection };
  }

  /** Moves on to the next member, unless the given connection has already been replaced. */
  failOver(from: MemberConnection = this.#connection): void {
    if (from !== this.#connection || this.#isClosed) return;
    this.#endpointIndex = (this.#endpointIndex + 1) % this.#config.endpoints.length;
    this.#replaceConnection();
  }

  /** Sets the listener for replaced connections, so that streams can move before they break. */
  onReplaced(listener: (connection: MemberConnection) => void): void {
    this.#onReplaced = listener;
  }

  /** Makes the next call log in again. Returns false if the client doesn't use a login. */
  forgetLogin(): boolean {
    this.#login = undefined;
    return this.#config.user !== undefined;
  }

  close(): void {
    this.#isClosed = true;
    for (const connection of this.#connections) connection.close();
  }

  async #sendToAnyMember<Request, Response>(
    method: Method<Request, Response>,
    request: Request,
    { deadlineMs, ...options }: ChannelCallOptions & { headers: Headers; deadlineMs: number },
  ): Promise<Response> {
    const { endpoints, onRetry } = this.#config;
    // With only one endpoint, there's nowhere to fail over to, so an attempt gets the whole
    // timeout.
    const attemptMsMax = endpoints.length > 1 ? this.attemptTimeoutMs : Number.POSITIVE_INFINITY;
    let unavailable: HoldfastError | undefined;
    for (let attempt = 1; ; attempt++) {
      const connection = this.#usableConnection();
      const timeoutMs = Math.max(1, Math.min(attemptMsMax, deadlineMs - this.#clock.now()));
      try {
        return await connection.unary(method, request, { ...options, timeoutMs });
      } catch (error) {
        if (options.signal?.aborted) void this.#probe(connection);
        if (options.signal?.aborted || !isMemberFault(error)) throw error;
        this.failOver(connection);
        if (error.outcome === 'unknown' || this.#clock.now() >= deadlineMs) {
          throw preferCause(error, unavailable);
        }
        if (error.code === 'unavailable') unavailable = error;
        onRetry?.(error);
      }
      // It's safe to ignore an abort during the backoff, because the next attempt will throw it.
      if (attempt % endpoints.length === 0) {
        await sleep(this.#clock, ROUND_BACKOFF_MS, options.signal).catch(() => {});
      }
    }
  }

  /**
   * Checks on a member after a caller has stopped waiting for it. Otherwise, a client whose callers
   * all give up before `attemptTimeout` would never leave a member that's frozen.
   */
  async #probe(connection: MemberConnection): Promise<void> {
    if (this.#isProbing || this.#isClosed || connection !== this.#connection) return;
    this.#isProbing = true;
    try {
      const [headers, timeoutMs] = [headersFor(undefined), this.attemptTimeoutMs];
      // A member with a stalled disk still reports its status, but it can't serve a read.
      await connection.unary(RANGE, { key: EPOCH_KEY }, { effect: 'read', headers, timeoutMs });
    } catch (error) {
      if (isMemberFault(error)) this.failOver(connection);
    } finally {
      this.#isProbing = false;
    }
  }

  #usableConnection(): MemberConnection {
    if (this.#isClosed) throw backendClosed();
    if (this.#connection.isStale) this.#replaceConnection();
    return this.#connection;
  }

  #replaceConnection(): void {
    const replaced = this.#connection;
    this.#connection = this.#createConnection();
    // Open calls on the old connection may still get their responses.
    replaced.drain(() => this.#connections.delete(replaced));
    this.#onReplaced(replaced);
  }

  #createConnection(): MemberConnection {
    const connection = new MemberConnection({
      endpoint: this.#config.endpoints[this.#endpointIndex]!,
      tls: this.#config.tls,
      clock: this.#clock,
      pingTimeoutMs: Math.max(PING_TIMEOUT_MS_MIN, this.attemptTimeoutMs),
    });
    this.#connections.add(connection);
    return connection;
  }

  /** Starts a login if there isn't one. Returns `undefined` if the client has no user. */
  #currentLogin(): Login | undefined {
    const { user, password = '' } = this.#config;
    if (user === undefined || this.#login) return this.#login;
    const login = this.#logIn(user, password);
    login.catch(() => this.#forget(login));
    this.#login = login;
    return login;
  }

  async #logIn(name: string, password: string): Promise<string | undefined> {
    const deadlineMs = this.#clock.now() + this.#callTimeoutMs;
    // Don't send the previous token, because older etcd releases would reject the login.
    const options = { effect: 'read', headers: headersFor(undefined), deadlineMs } as const;
    try {
      return (await this.#sendToAnyMember(AUTHENTICATE, { name, password }, options)).token;
    } catch (error) {
      if (HoldfastError.from(error).message === AUTH_OFF) return undefined;
      throw error;
    }
  }

  #forget(login: Login): void {
    if (login === this.#login) this.#login = undefined;
  }
}

async function waitForToken(login: Login, signal: AbortSignal | undefined): Login {
  try {
    return await abortable(login, signal);
  } catch (error) {
    throw signal?.aborted ? abortError(signal, 'rejected') : error;
  }
}

function headersFor(token: string | undefined): Headers {
  return token ? [LEADER_REQUIRED, ['token', token]] : [LEADER_REQUIRED];
}

/** Whether the problem is with the member rather than the request. */
function isMemberFault(error: unknown): error is HoldfastError {
  return HoldfastError.is(error, 'unavailable', 'deadline-exceeded');
}

/**
 * If a call timed out after an earlier attempt failed, reports that earlier failure, because it
 * says more about the cause.
 */
function preferCause(error: HoldfastError, earlier: HoldfastError | undefined): HoldfastError {
  if (error.code !== 'deadline-exceeded' || !earlier) return error;
  return new HoldfastError('unavailable', earlier.message, {
    cause: earlier,
    outcome: error.outcome,
  });
}

/**
 * Returns whether logging in again could fix an error. "user name is empty" means that
 * authentication was turned on after we logged in without getting a token.
 */
export function needsNewLogin(error: unknown): boolean {
  return (
    HoldfastError.is(error, 'unauthenticated') &&
    error.outcome === 'rejected' &&
    /auth token|auth store is old|user name is empty/.test(error.message)
  );
}
