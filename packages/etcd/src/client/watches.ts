/**
 * Multiplexes all watches over one stream.
 *
 * Each watch tracks the next revision it needs. When the stream breaks, we open a new one and
 * recreate every watch from that revision, so each event arrives exactly once. A watch that can't
 * continue fails with `compacted`, which tells its reader to read the keys again. That happens if
 * etcd has compacted the revision, if the epoch has changed, or if the reader is too far behind.
 */
import { type Clock, HoldfastError } from 'holdfast';
import { abortError, backendClosed, Mailbox } from 'holdfast/backend';
import { epochChanged } from '../kv/errors.ts';
import type { Header, Revision } from '../kv/transaction.ts';
import type { WatchBatch, WatchRequest } from '../kv/watch.ts';
import { type Channel, needsNewLogin, type OpenStream } from './channel.ts';
import { toEvents, toWatchMessage } from './grpc/convert.ts';
import { toWatchError } from './grpc/errors.ts';
import type { MemberConnection } from './grpc/member-connection.ts';
import {
  type ResponseHeader,
  WATCH,
  type WatchMessage,
  type WatchResponse,
} from './grpc/messages.ts';

export interface WatchesOptions {
  readonly channel: Channel;
  /** A background clock, whose timers don't keep the process alive. */
  readonly clock: Clock;
  /** The limit on the total size of events that readers haven't taken yet. */
  readonly bufferedBytesMax: number;
  readonly toHeader: (header: ResponseHeader | undefined) => Header;
  /** Reads the newest revision. Fails if a restore has moved it below `seen`. */
  readonly readLatestHeader: (seen: Revision) => Promise<Header>;
}

interface Watch {
  readonly id: number;
  readonly request: WatchRequest;
  readonly batches: Mailbox<WatchBatch>;
  bufferedBytes: number;
  /** The first revision that hasn't arrived yet. It's 0 if etcd still has to choose the start. */
  next: Revision;
  /** The header of the watch's latest response. It's `undefined` until the watch is established. */
  seen: Header | undefined;
  /** Whether etcd denied the last attempt to start the watch. */
  wasDenied: boolean;
}

interface WatchStream {
  readonly opened: Promise<OpenStream<WatchMessage>>;
  readonly watches: Map<number, Watch>;
  /** etcd confirms watches in the order they were requested, and a rejection doesn't have the ID. */
  readonly unconfirmed: Watch[];
  connection?: MemberConnection;
  cancelCheck?: () => void;
}

/** The backoff before reopening the stream doubles with each failure, within these bounds. */
const BACKOFF_MS_MIN = 20;
const BACKOFF_MS_MAX = 1_000;
const CHECK_EVERY_MS = 5_000;
/** The approximate memory that an event takes besides its key and value. */
const EVENT_BYTES = 200;

export class Watches {
  readonly #options: WatchesOptions;
  readonly #watches = new Set<Watch>();
  #stream: WatchStream | undefined;
  #nextId = 1;
  #bufferedBytes = 0;
  #backoffMs = BACKOFF_MS_MIN;
  #cancelResume: () => void = () => {};

  constructor(options: WatchesOptions) {
    this.#options = options;
  }

  async *watch(request: WatchRequest, signal: AbortSignal): AsyncGenerator<WatchBatch, never> {
    const watch: Watch = {
      id: this.#nextId++,
      request,
      batches: new Mailbox(),
      bufferedBytes: 0,
      next: request.startRevision ?? 0,
      seen: undefined,
      wasDenied: false,
    };
    this.#watches.add(watch);
    try {
      this.#create(watch);
      while (await watch.batches.wait(signal)) {
        this.#releaseBuffer(watch);
        yield* watch.batches.take();
      }
      throw abortError(signal, 'rejected');
    } finally {
      this.#remove(watch);
    }
  }

  /** Moves the watches to a new stream if they're on a connection that the channel has given up. */
  leave(connection: MemberConnection): void {
    if (this.#stream?.connection === connection) this.#restart(this.#stream);
  }

  failAll(error: HoldfastError): void {
    for (const watch of this.#watches) this.#fail(watch, error);
  }

  close(): void {
    this.failAll(backendClosed());
  }

  #create(watch: Watch): void {
    this.#stream ??= this.#openStream();
    this.#stream.watches.set(watch.id, watch);
    this.#stream.unconfirmed.push(watch);
    send(this.#stream, toWatchMessage({ ...watch.request, startRevision: watch.next }, watch.id));
  }

  #fail(watch: Watch, error: HoldfastError): void {
    watch.batches.fail(error);
    this.#remove(watch);
  }

  #remove(watch: Watch): void {
    this.#watches.delete(watch);
    this.#releaseBuffer(watch);
    if (this.#watches.size === 0) {
      this.#cancelResume();
      this.#closeStream();
    } else if (this.#stream?.watches.delete(watch.id)) {
      send(this.#stream, { cancel: { watchId: watch.id } });
    }
  }

  #openStream(): WatchStream {
    const opened = this.#options.channel.stream(WATCH, {
      onMessage: (response) => this.#receive(stream, response),
      onEnd: (error) => this.#streamFailed(stream, error),
    });
    const stream: WatchStream = { opened, watches: new Map(), unconfirmed: [] };
    opened.then(
      ({ connection }) => {
        stream.connection = connection;
      },
      (error: unknown) => this.#streamFailed(stream, HoldfastError.from(error)),
    );
    this.#checkLater(stream);
    return stream;
  }

  /**
   * A member that has stalled looks just like one with no changes to report. So while the stream is
   * open, we send it a read now and then. If that read times out, the channel fails over and the
   * stream follows.
   */
  #checkLater(stream: WatchStream): void {
    const { clock, readLatestHeader } = this.#options;
    const check = async (): Promise<void> => {
      await readLatestHeader(0).catch(() => {});
      if (stream === this.#stream) this.#checkLater(stream);
    };
    stream.cancelCheck = clock.wakeAt(clock.now() + CHECK_EVERY_MS, () => void check());
  }

  #closeStream(): void {
    this.#stream?.cancelCheck?.();
    this.#stream?.opened.then(({ stream }) => stream.cancel()).catch(() => {});
    this.#stream = undefined;
  }

  #receive(stream: WatchStream, response: WatchResponse): void {
    const id = response.created ? stream.unconfirmed.shift()?.id : response.watchId;
    const watch = stream === this.#stream && id !== undefined && stream.watches.get(id);
    if (!watch) return;
    if (response.canceled) this.#canceled(stream, watch, response);
    else if (response.created) this.#confirmed(watch, this.#options.toHeader(response.header));
    else this.#deliver(watch, response);
  }

  #confirmed(watch: Watch, header: Header): void {
    this.#backoffMs = BACKOFF_MS_MIN;
    // Only report the first confirmation, so that reconnects are invisible to the reader.
    if (!watch.seen) watch.batches.add({ header, events: [] });
    watch.seen = header;
    watch.wasDenied = false;
    watch.next ||= header.revision + 1;
  }

  #deliver(watch: Watch, response: WatchResponse): void {
    const events = toEvents(response).filter(({ kv }) => kv.modRevision >= watch.next);
    const revision = events.at(-1)?.kv.modRevision;
    if (revision === undefined) return;
    const bytes = events.reduce(
      (sum, { kv }) => sum + EVENT_BYTES + kv.key.length + kv.value.length,
      0,
    );
    if (watch.bufferedBytes > 0 && this.#bufferedBytes + bytes > this.#options.bufferedBytesMax) {
      this.#fail(watch, new HoldfastError('compacted', "The watch's reader fell too far behind."));
      return;
    }
    watch.bufferedBytes += bytes;
    this.#bufferedBytes += bytes;
    watch.seen = this.#options.toHeader(response.header);
    watch.next = revision + 1;
    // While a watch is catching up, etcd's header has the newest revision rather than the events'.
    watch.batches.add({ header: { ...watch.seen, revision }, events });
  }

  #releaseBuffer(watch: Watch): void {
    this.#bufferedBytes -= watch.bufferedBytes;
    watch.bufferedBytes = 0;
  }

  #canceled(stream: WatchStream, watch: Watch, response: WatchResponse): void {
    const error =
      response.compactRevision > 0
        ? new HoldfastError('compacted', 'etcd has compacted changes that the watch still needed.')
        : toWatchError(response.cancelReason);
    const isShuttingDown = error.code === 'unavailable' && !response.created;
    if (isShuttingDown || (isAccessDenied(error) && this.#renewLogin(error, [watch]))) {
      this.#restart(stream);
    } else {
      stream.watches.delete(watch.id);
      this.#fail(watch, error);
    }
  }

  #streamFailed(stream: WatchStream, error: HoldfastError): void {
    if (stream !== this.#stream) return;
    if (isAccessDenied(error) && !this.#renewLogin(error, [...this.#watches])) this.failAll(error);
    else this.#restart(stream);
  }

  /**
   * Returns whether denied watches should try again with a new login. A stream keeps the token that
   * it was opened with, and etcd doesn't always say when that token is why it denied a watch. So
   * even if the error has another reason, a watch gets one more try.
   */
  #renewLogin(error: HoldfastError, denied: readonly Watch[]): boolean {
    if (!needsNewLogin(error)) {
      if (denied.every(({ wasDenied }) => wasDenied)) return false;
      for (const watch of denied) watch.wasDenied = true;
    }
    return this.#options.channel.forgetLogin();
  }

  /** Gives up on the current stream and its connection, and resumes all watches after a backoff. */
  #restart({ connection }: WatchStream): void {
    this.#closeStream();
    if (connection) this.#options.channel.failOver(connection);
    this.#resumeLater();
  }

  #resumeLater(): void {
    const { clock } = this.#options;
    this.#cancelResume();
    if (this.#watches.size === 0) return;
    this.#cancelResume = clock.wakeAt(clock.now() + this.#backoffMs, () => void this.#resume());
    this.#backoffMs = Math.min(this.#backoffMs * 2, BACKOFF_MS_MAX);
  }

  async #resume(): Promise<void> {
    let seen = 0;
    for (const watch of this.#watches) seen = Math.max(seen, watch.seen?.revision ?? 0);
    let end: Header;
    try {
      // The cluster may have been restored while we were disconnected.
      end = await this.#options.readLatestHeader(seen);
    } catch (error) {
      // The channel has already replaced an expired login, so retrying a denied read won't help.
      return isAccessDenied(error) ? this.failAll(error) : this.#resumeLater();
    }
    for (const watch of this.#watches) {
      // A watch that started during the backoff is already on the new stream.
      if (this.#stream?.watches.has(watch.id)) continue;
      if (watch.seen && watch.seen.epochNumber < end.epochNumber) this.#fail(watch, epochChanged());
      else this.#create(watch);
    }
  }
}

function send({ opened }: WatchStream, message: WatchMessage): void {
  // If the stream can't be opened, `#streamFailed` handles it.
  opened.then(({ stream }) => stream.send(message)).catch(() => {});
}

function isAccessDenied(error: unknown): error is HoldfastError {
  return HoldfastError.is(error, 'permission-denied', 'unauthenticated');
}
