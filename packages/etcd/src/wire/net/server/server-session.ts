/**
 * The server side of an HTTP/2 connection. Handles timeouts and graceful shutdown (GOAWAY), and
 * tracks how much memory the server holds for the client.
 */
import type { Socket } from 'node:net';
import type { TLSSocket } from 'node:tls';
import type { Clock } from 'holdfast';
import type { QueueKey } from 'holdfast/internal';
import { Connection } from '../../http2/connection.ts';
import { ENHANCE_YOUR_CALM, NO_ERROR, SETTINGS_TIMEOUT } from '../../http2/errors.ts';
import type { Limits } from '../../http2/limits.ts';
import type { BufferPool } from '../../http2/output.ts';
import type { Stream, StreamHandler } from '../../http2/stream.ts';
import {
  type ClientGroup,
  groupOf,
  inputKeyOf,
  queueKeyOf,
  rawSocket,
} from '../limits/client-group.ts';
import type { ClientMemoryBudget, CountedConnection } from '../limits/client-memory-budget.ts';
import type { Scheduler } from '../limits/scheduler.ts';
import { SocketDriver } from '../socket-driver.ts';

export interface SessionTimes {
  /** Limit for TLS, preface and SETTINGS together. */
  readonly handshakeTimeoutMs: number;
  /** Limit from the start of a frame or header block to its end. */
  readonly frameTimeoutMs: number;
  /** A connection without an open stream is closed after this time. */
  readonly idleTimeoutMs: number;
  /** A connection whose socket accepts no bytes is closed after this time. */
  readonly writeTimeoutMs: number;
  /** The server sends a ping when it has received nothing for this time. */
  readonly keepaliveMs: number;
  /** The connection is closed when nothing arrives for this time after a ping. */
  readonly keepaliveTimeoutMs: number;
  /** How long a connection that is drained for its idleness may take to finish. */
  readonly drainGraceMs: number;
  /** How often the times above are checked. */
  readonly sweepMs: number;
}

export const DEFAULT_TIMES: SessionTimes = Object.freeze({
  handshakeTimeoutMs: 10_000,
  frameTimeoutMs: 20_000,
  idleTimeoutMs: 30 * 60_000,
  writeTimeoutMs: 30_000,
  keepaliveMs: 60_000,
  keepaliveTimeoutMs: 20_000,
  drainGraceMs: 60_000,
  sweepMs: 1_000,
});

export interface ServerStreamHandler extends StreamHandler {
  /** Called every few seconds for each open stream. Ends requests that take too long to arrive. */
  onCheck?(stream: Stream, now: number): void;
}

export interface SessionOptions {
  readonly accept: (session: ServerSession) => ServerStreamHandler;
  /** When the socket was accepted, before TLS. */
  readonly acceptedAtMs: number;
  readonly limits: Partial<Limits>;
  readonly buffers: BufferPool;
  readonly budget: ClientMemoryBudget;
  readonly scheduler: Scheduler;
  readonly clock: Clock;
  readonly times: SessionTimes;
  readonly onHandlerError: (error: unknown) => void;
}

/** The steps of a graceful shutdown; see RFC 9113, section 6.8. */
type Drain = 'no' | 'announced' | 'refusing';

const DRAIN_PING = Uint8Array.of(0x64, 0x72, 0x61, 0x69, 0x6e, 0, 0, 1);
/** How long to wait for the peer to close its side after we have closed ours. */
const LINGER_MS = 2_000;
/** How long to wait for the answer to the drain ping before new streams are refused anyway. */
const ANNOUNCE_MS = 1_000;

/** How often `onCheck` is called for each stream. */
const STREAMS_CHECK_MS = 5_000;
/** Estimated memory of an open stream without its headers and data. */
const STREAM_BYTES = 2_048;

export class ServerSession implements CountedConnection {
  readonly socket: Socket;
  readonly connection: Connection;
  readonly budget: ClientMemoryBudget;
  readonly scheduler: Scheduler;
  readonly #driver: SocketDriver;
  readonly #handler: ServerStreamHandler;
  #callBytes = 0;
  #answerBytes = 0;
  #lastingBytes = 0;
  #streamsCheckedAtMs = 0;
  readonly #clock: Clock;
  readonly #times: SessionTimes;
  readonly openedAtMs: number;
  #drain: Drain = 'no';
  #drainedAtMs = 0;
  #closeAtMs = Number.POSITIVE_INFINITY;
  #endedAtMs = 0;
  #pingedAtMs = -1;
  #midFrameSinceMs = -1;
  #framesSeen = 0;
  #idleSinceMs: number;
  #streamsSeen = 0;
  /** Complete requests that are waiting for the peer to read earlier responses, in FIFO order. */
  readonly #waiting = new Set<() => void>();
  #isBeginning = false;
  /** Partly sent answers that wait for the peer to read. */
  readonly #sending = new Set<() => void>();

  constructor(socket: Socket, options: SessionOptions, onGone: () => void) {
    this.socket = socket;
    this.scheduler = options.scheduler;
    this.#clock = options.clock;
    this.#times = options.times;
    this.openedAtMs = options.acceptedAtMs;
    this.#idleSinceMs = this.#clock.now();
    this.budget = options.budget;
    this.#handler = options.accept(this);
    this.connection = new Connection('server', {
      handler: this.#handler,
      control: {
        onOutput: () => this.#driver.scheduleFlush(),
        onHandlerError: options.onHandlerError,
        onPingAck: () => this.#onPingAck(),
        // With less time than input, streams would arrive faster than they are reset, and would fill the memory.
        resetInTurns: (resetNext) => this.scheduler.add(inputKeyOf(socket), resetNext),
      },
      limits: options.limits,
      buffers: options.buffers,
    });
    const events = {
      onTurn: () => this.#onTurn(),
      onGone: () => {
        options.budget.forget(this);
        onGone();
      },
      onHandlerError: options.onHandlerError,
    };
    this.#driver = new SocketDriver(
      socket,
      this.connection,
      this.#clock,
      events,
      options.scheduler,
    );
    this.#driver.flush();
  }

  /** When the last bytes arrived. Within a request's handler: when that request arrived. */
  get receivedAtMs(): number {
    return this.#driver.receivedAtMs;
  }

  /** Empty for a unix socket. */
  get remoteAddress(): string {
    return rawSocket(this.socket).remoteAddress ?? '';
  }

  get group(): ClientGroup {
    return groupOf(this.socket);
  }

  /** Identifies the connection in queues for long computations. */
  get queueKey(): QueueKey {
    return queueKeyOf(this.socket);
  }

  /** The TLS socket, which has the peer's certificate; undefined without TLS. */
  get tls(): TLSSocket | undefined {
    const socket = this.socket as TLSSocket;
    return socket.encrypted ? socket : undefined;
  }

  /**
   * The peer has much unread data. Calls in progress should wait (`whenWritable`) before they send
   * more.
   */
  get isBacklogged(): boolean {
    const { queuedBytes, limits } = this.connection;
    return queuedBytes > limits.bufferedBytes;
  }

  get heldBytes(): number {
    const { buffered, incompleteBytes, streams } = this.connection;
    const streamBytes = streams.size * STREAM_BYTES + streams.headerBytes;
    // The calls of a closed connection end soon. If they counted, the budget could evict other connections because of
    // them.
    const callBytes = this.connection.closed
      ? 0
      : this.#callBytes + this.#answerBytes + this.#lastingBytes;
    const inputBytes = this.#driver.inputBytes + incompleteBytes;
    return inputBytes + buffered + this.#driver.unreadBytes + streamBytes + callBytes;
  }

  get lastingBytes(): number {
    return this.#lastingBytes;
  }

  /** Whether the budget allows this connection `bytes` more. */
  hasRoom(bytes: number): boolean {
    return this.budget.hasRoom(this, bytes);
  }

  /** Counts the memory of incomplete and waiting requests. A negative number releases it. */
  countRequestBytes(bytes: number): void {
    this.#callBytes += bytes;
  }

  /** Counts the memory of answers that are not sent yet. A negative number releases it. */
  countAnswerBytes(bytes: number): void {
    this.#answerBytes += bytes;
    // Updates the budget before the answer takes memory.
    if (bytes > 0) this.#driver.scheduleFlush();
  }

  /** Counts memory that is held until the end of a call, such as a watch. */
  countBytesUntilEnd(bytes: number): void {
    this.#lastingBytes += bytes;
    // The budget is updated with each flush, and a call that begins to wait sends nothing.
    if (bytes > 0) this.#driver.scheduleFlush();
  }

  /**
   * New calls must wait (`whenUncongested`): the peer has too much unread, or earlier calls wait.
   */
  get isCongested(): boolean {
    return this.#waiting.size > 0 || this.hasTooManyAnswers();
  }

  /** Whether the peer has too much unread data, not counting the `ownBytes` of the caller's own answer. */
  hasTooManyAnswers(ownBytes = 0): boolean {
    const { queuedBytes, limits } = this.connection;
    return queuedBytes + this.#answerBytes - ownBytes > limits.bufferedBytes;
  }

  /** How many calls wait in `whenUncongested`. */
  get waiting(): number {
    return this.#waiting.size;
  }

  /** Calls `begin` when a new call may begin. The returned function cancels this. */
  whenUncongested(begin: () => void): () => void {
    this.#waiting.add(begin);
    // Waiting calls begin after a flush, and a silent connection has none.
    this.#driver.scheduleFlush();
    return () => this.#waiting.delete(begin);
  }

  /** Calls `send` when a partly sent answer may continue. The returned function cancels this. */
  whenWritable(send: () => void): () => void {
    this.#sending.add(send);
    return () => this.#sending.delete(send);
  }

  #resumeWaiting(): void {
    for (const send of this.#sending) {
      if (this.isBacklogged) return;
      this.#sending.delete(send);
      send();
    }
    if (this.#isBeginning || this.#waiting.size === 0 || this.hasTooManyAnswers()) return;
    this.#isBeginning = true;
    this.scheduler.add(this.queueKey, () => {
      this.#isBeginning = this.#beginNext();
      return this.#isBeginning;
    });
  }

  /** Begins the first waiting call. Returns false if none may begin. */
  #beginNext(): boolean {
    const [begin] = this.#waiting;
    if (!begin || this.hasTooManyAnswers()) return false;
    this.#waiting.delete(begin);
    begin();
    return true;
  }

  /** Refuses new streams, gives open ones at most `graceMs` to finish, and closes. */
  drain(graceMs: number): void {
    const now = this.#clock.now();
    this.#closeAtMs = Math.min(this.#closeAtMs, now + graceMs);
    if (this.#drain !== 'no') return;
    this.#drain = 'announced';
    this.#drainedAtMs = now;
    this.connection.announceShutdown();
    this.connection.ping(DRAIN_PING);
    this.#driver.flush();
  }

  /** Sends GOAWAY with the reason, resets open streams, and closes. */
  close(code: number = NO_ERROR, reason = ''): void {
    this.connection.close(code, reason);
    this.#driver.flush();
  }

  /** Since when no stream is open; infinite while one is open. */
  get idleSinceMs(): number {
    return this.#idleSinceMs < 0 ? Number.POSITIVE_INFINITY : this.#idleSinceMs;
  }

  /** Closes this connection to make room for another, because the server is full. */
  makeRoom(): void {
    const isIdle = Number.isFinite(this.idleSinceMs);
    this.close(NO_ERROR, 'closed for another connection, because the server is full');
    // A client may leave what was written unread, and so keep the socket open.
    if (isIdle && !this.#driver.blocked) this.socket.destroySoon();
    else this.destroy();
  }

  evict(): void {
    this.connection.fail(
      ENHANCE_YOUR_CALM,
      'this connection holds the most memory, and the server is short of it',
    );
  }

  destroy(): void {
    this.#driver.destroy();
  }

  /** The answer to the drain ping shows that the peer has read our first GOAWAY. */
  #onPingAck(): void {
    this.#pingedAtMs = -1;
    if (this.#drain === 'announced') this.#refuse();
  }

  #refuse(): void {
    this.#drain = 'refusing';
    this.connection.refuseNew();
  }

  #onTurn(): void {
    this.budget.update(this);
    if (this.#waiting.size > 0 || this.#sending.size > 0) this.#resumeWaiting();
    const { streams, peerHighest } = this.connection;
    if (streams.size > 0) this.#idleSinceMs = -1;
    else if (this.#drain === 'refusing') this.#driver.end();
    else if (this.#idleSinceMs < 0 || peerHighest !== this.#streamsSeen) {
      // A call that began and ended within this turn counts as activity, too.
      this.#streamsSeen = peerHighest;
      this.#idleSinceMs = this.#driver.receivedAtMs;
    }
  }

  /** Enforces `SessionTimes`. Called every `sweepMs`. */
  check(now: number): void {
    if (this.#driver.ended) {
      this.#endedAtMs ||= now;
      if (now - this.#endedAtMs > LINGER_MS) this.destroy();
      return;
    }
    if (this.#driver.blocked && now - this.#driver.blockedSinceMs > this.#times.writeTimeoutMs) {
      this.destroy();
      return;
    }
    // The peer is not silent while its input still waits to be processed.
    if (this.#driver.inputBytes === 0 && this.#closeIfSilent(now)) return;
    this.#checkStreams(now);
    this.#checkLifetime(now);
  }

  #closeIfSilent(now: number): boolean {
    if (!this.connection.ready && now - this.openedAtMs > this.#times.handshakeTimeoutMs) {
      this.close(SETTINGS_TIMEOUT, 'the peer sent no SETTINGS in time');
    } else if (this.#isStalledInFrame(now)) {
      this.close(ENHANCE_YOUR_CALM, 'a frame was not finished in time');
    } else if (!this.#isAlive(now)) this.destroy();
    else return false;
    return true;
  }

  #checkStreams(now: number): void {
    const { connection } = this;
    if (connection.streams.size === 0 || now - this.#streamsCheckedAtMs < STREAMS_CHECK_MS) return;
    this.#streamsCheckedAtMs = now;
    const streams = connection.streams.all();
    const checkNext = (): boolean => {
      const stream = streams.pop()!;
      this.#handler.onCheck?.(stream, now);
      return streams.length > 0;
    };
    this.scheduler.add(this.queueKey, checkNext);
  }

  #isStalledInFrame(now: number): boolean {
    const { midFrame, framesReceived } = this.connection;
    if (!midFrame || framesReceived !== this.#framesSeen) {
      this.#framesSeen = framesReceived;
      this.#midFrameSinceMs = now;
      return false;
    }
    return now - this.#midFrameSinceMs > this.#times.frameTimeoutMs;
  }

  #isAlive(now: number): boolean {
    const heardMs = this.#driver.receivedAtMs;
    if (this.#pingedAtMs >= 0 && heardMs >= this.#pingedAtMs) this.#pingedAtMs = -1;
    if (this.#pingedAtMs >= 0) return now - this.#pingedAtMs <= this.#times.keepaliveTimeoutMs;
    if (now - heardMs > this.#times.keepaliveMs) {
      this.#pingedAtMs = now;
      this.connection.ping();
    }
    return true;
  }

  #checkLifetime(now: number): void {
    if (now >= this.#closeAtMs) {
      this.close(NO_ERROR, 'the grace period for open streams is over');
      return;
    }
    if (this.#drain === 'announced' && now - this.#drainedAtMs > ANNOUNCE_MS) {
      this.#refuse();
      this.#onTurn();
    }
    if (this.#drain !== 'no') return;
    if (now - this.idleSinceMs > this.#times.idleTimeoutMs) this.drain(this.#times.drainGraceMs);
  }
}
