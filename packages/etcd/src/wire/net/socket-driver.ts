/**
 * Moves bytes between a socket and an HTTP/2 `Connection`.
 *
 * Output is written in batches, either after each read or at the end of the event loop turn. While
 * the socket is blocked, output stays in the connection. If too much builds up, the driver also
 * stops reading, so the peer can't keep requesting data that it isn't consuming.
 *
 * On a server, connections take turns processing their input. See `Scheduler`.
 */
import type { Socket } from 'node:net';
import type { Clock } from 'holdfast';
import type { Connection } from '../http2/connection.ts';
import { INTERNAL_ERROR } from '../http2/errors.ts';
import { inputKeyOf } from './limits/client-group.ts';
import type { Scheduler } from './limits/scheduler.ts';

/** The size of a full read, after which the socket probably has more. */
export const FULL_READ_BYTES = 65_536;
/** More unsent output than this stops reading while the socket is blocked. */
const PAUSE_READING_BYTES = 1_048_576;
const FULL_READS_MAX = 2;
/** Output is sent after each piece of input. */
const PIECE_BYTES = 4_096;
/** Bytes that are read and dropped after a protocol violation, until the driver stops reading. */
const IGNORED_BYTES_MAX = 65_536;

export interface SocketDriverEvents {
  /** Called after each event-loop turn that read or wrote bytes. */
  onTurn(): void;
  /** The socket is closed, and `connection.transportClosed` has been called. */
  onGone(): void;
  /** A handler threw, which is a bug. */
  onHandlerError(error: unknown): void;
}

export class SocketDriver {
  readonly socket: Socket;
  readonly connection: Connection;
  readonly #clock: Clock;
  readonly #events: SocketDriverEvents;
  /** The socket's write buffer is full since `blockedSinceMs`. */
  #blocked = false;
  blockedSinceMs = 0;
  #flushScheduled = false;
  #ended = false;
  #ignoredBytes = 0;
  #fullReads = 0;
  /** Input that waits to be processed, in order. */
  readonly #input: Uint8Array[] = [];
  inputBytes = 0;
  receivedAtMs: number;
  readonly #scheduler: Scheduler | undefined;

  /** Returns whether more input waits. */
  readonly #processNext = (): boolean => {
    this.#processPiece();
    if (this.#input.length > 0) return true;
    if (this.socket.readableEnded) this.end();
    else this.#resume();
    return false;
  };

  readonly #flushLater = (): void => {
    this.#flushScheduled = false;
    this.flush();
    this.#events.onTurn();
  };

  /** Without `scheduler`, input is processed as soon as it arrives. */
  constructor(
    socket: Socket,
    connection: Connection,
    clock: Clock,
    events: SocketDriverEvents,
    scheduler?: Scheduler,
  ) {
    this.socket = socket;
    this.connection = connection;
    this.#clock = clock;
    this.#events = events;
    this.receivedAtMs = clock.now();
    this.#scheduler = scheduler;
    socket.on('data', ({ buffer, byteOffset, length }: Buffer) => {
      // The `slice` of a Buffer does not copy, so a short request could keep a whole read in memory.
      const chunk = new Uint8Array(buffer, byteOffset, length);
      this.receivedAtMs = clock.now();
      if (scheduler) this.#enqueue(chunk, scheduler);
      else this.#process(chunk);
    });
    socket.on('drain', () => this.#onDrain());
    socket.on('end', () => {
      if (this.#input.length === 0) this.end();
    });
    // Handled by 'close', which always follows. Without a listener Node.js would throw the error.
    socket.on('error', () => {});
    socket.on('close', () => {
      connection.transportClosed();
      events.onGone();
    });
  }

  get blocked(): boolean {
    return this.#blocked;
  }

  /** What the socket holds for a peer that does not read. */
  get unreadBytes(): number {
    return this.#blocked ? this.socket.writableLength : 0;
  }

  /** For `ControlHandler.onOutput`. */
  scheduleFlush(): void {
    if (this.#flushScheduled) return;
    this.#flushScheduled = true;
    process.nextTick(this.#flushLater);
  }

  #enqueue(chunk: Uint8Array, scheduler: Scheduler): void {
    this.inputBytes += chunk.length;
    if (this.#input.push(chunk) === 1) scheduler.add(inputKeyOf(this.socket), this.#processNext);
    if (this.#input.length >= FULL_READS_MAX) this.socket.pause();
    // Lets the session count the queued input in the memory budget.
    if (chunk.length >= FULL_READ_BYTES) this.#events.onTurn();
  }

  #processPiece(): void {
    const chunk = this.#input[0]!;
    const piece = chunk.subarray(0, PIECE_BYTES);
    if (piece.length === chunk.length) this.#input.shift();
    else this.#input[0] = chunk.subarray(PIECE_BYTES);
    this.inputBytes -= piece.length;
    const taken = this.#process(piece);
    if (taken === piece.length) return;
    if (piece.length === chunk.length) this.#input.unshift(chunk.subarray(taken));
    else this.#input[0] = chunk.subarray(taken);
    this.inputBytes += piece.length - taken;
  }

  /** Returns the number of bytes that it has processed. */
  #process(chunk: Uint8Array): number {
    let taken = chunk.length;
    if (this.#ended) this.#countIgnored(chunk.length);
    const wasScheduled = this.#flushScheduled;
    // A flush follows below, so keep handlers from scheduling another.
    this.#flushScheduled = true;
    try {
      taken = this.connection.receive(chunk, this.receivedAtMs, this.#scheduler?.isOverdue);
    } catch (error) {
      this.#handlerThrew(error);
    }
    this.#flushScheduled = wasScheduled;
    this.flush();
    if (!this.#canRead) this.socket.pause();
    else this.#limitReads(chunk.length);
    this.#events.onTurn();
    return taken;
  }

  get #canRead(): boolean {
    if (this.#ignoredBytes > IGNORED_BYTES_MAX) return false;
    return !this.#blocked || this.connection.buffered <= PAUSE_READING_BYTES;
  }

  /**
   * Node.js reads a busy socket up to 32 times in one event-loop turn. This limit lets other sockets be read.
   */
  #limitReads(bytes: number): void {
    this.#fullReads = bytes >= FULL_READ_BYTES ? this.#fullReads + 1 : 0;
    if (this.#fullReads < FULL_READS_MAX) return;
    this.#fullReads = 0;
    this.socket.pause();
    setImmediate(() => this.#resume());
  }

  #resume(): void {
    if (this.#canRead && this.#input.length === 0 && this.socket.isPaused()) this.socket.resume();
  }

  /** The streams of this connection may be in an inconsistent state, so it must be closed. */
  #handlerThrew(error: unknown): void {
    this.#events.onHandlerError(error);
    this.connection.fail(INTERNAL_ERROR, 'internal error: a request handler failed');
  }

  #onDrain(): void {
    this.#blocked = false;
    this.#resume();
    this.flush();
    this.#events.onTurn();
  }

  flush(): void {
    try {
      this.#write();
    } catch (error) {
      // `takeOutput` also calls the `onDrain` handlers, which may throw.
      this.#handlerThrew(error);
    }
    if (this.connection.closed) this.end();
  }

  #write(): void {
    const { connection, socket } = this;
    while (!this.#blocked && !this.#ended) {
      const bytes = connection.takeOutput();
      if (bytes.length === 0) break;
      const more = socket.write(bytes);
      if (socket.writableLength === 0) connection.giveBack(bytes);
      else if (!more) {
        this.#blocked = true;
        this.blockedSinceMs = this.#clock.now();
      }
    }
  }

  /** Writes the remaining output and closes our side. Use `destroy` if the peer keeps its side open. */
  end(): void {
    if (this.#ended) return;
    this.connection.close();
    const rest = this.connection.takeOutput();
    this.#ended = true;
    if (rest.length > 0 && this.socket.writable) this.socket.write(rest);
    this.socket.end();
    // Keep reading: unread input would turn the close into a TCP reset, which can destroy our
    // GOAWAY before the peer reads it. It also shows when the peer closes.
    this.socket.resume();
  }

  /** Stops reading soon after a protocol violation: the peer may be flooding us. */
  #countIgnored(bytes: number): void {
    if (!this.connection.fault) return;
    this.#ignoredBytes += bytes;
    if (this.#ignoredBytes > IGNORED_BYTES_MAX) this.socket.pause();
  }

  get ended(): boolean {
    return this.#ended;
  }

  destroy(): void {
    this.#ended = true;
    this.socket.destroy();
  }
}
