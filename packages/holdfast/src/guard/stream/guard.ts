/**
 * Guards a byte stream, such as a serial line or a socket, so that only the connection with the
 * newest fencing token can use it.
 *
 * A client starts by sending the line `holdfast GRANT [HOLDER]`. The guard responds with
 * `ok TOKEN`, or with one line that explains the rejection. If the token is stale, that line starts
 * with `stale: `. After `ok`, the guard forwards bytes in both directions.
 *
 * When the client has sent everything, it half-closes its connection. Once the device has accepted
 * every byte, the guard sends the line `done BYTES` and closes its own side, and the client can
 * release its lock. A connection that closes without that line confirms nothing, because the guard
 * may have been killed or unable to send a reason.
 *
 * When a newer token arrives, the guard durably advances the high-water mark. It forwards or drops
 * what the older client has already sent, and stops reading from that client before it forwards the
 * newer client's first byte. An older holder's bytes therefore never follow a newer holder's. A
 * device write that's in progress can't be canceled, so the guard always waits for it.
 *
 * If a delimiter is set, only complete frames reach the device.
 */
import { createServer, type Server, Socket } from 'node:net';
import type { Duplex } from 'node:stream';
import { setImmediate as nextTurn } from 'node:timers/promises';
import { concatBytes } from '../../base/bytes.ts';
import { waitUntil } from '../../base/clock.ts';
import { systemClock } from '../../base/node/system.ts';
import { type Duration, parseDuration } from '../../model/duration.ts';
import { HoldfastError, invalidArgument } from '../../model/errors.ts';
import type { OptionNames } from '../../model/options.ts';
import type { Token } from '../../model/token.ts';
import { rejectionText } from '../fence.ts';
import { GrantVerifier } from '../grants/grant-verifier.ts';
import {
  checkGuardOptions,
  ensureNoPruning,
  ensureNotSemaphore,
  type GuardOptions,
  lockOf,
} from '../grants/guard-options.ts';
import { presentedFromText } from '../grants/presented-grant.ts';
import { rejectGrant, type VerifiedGrant } from '../grants/verified-grant.ts';
import { FileMarks, type MarkStore } from '../marks/mark-store.ts';

/** @beta */
export interface StreamGuardOptions extends Omit<GuardOptions, 'markRetention'> {
  /** The directory where the guard stores its high-water marks. */
  readonly marks: string | URL;
  /** The device's name. By default, the lock that protects it has the same name. */
  readonly resource: string;
  /**
   * What happens to bytes that a client has already sent when a newer holder connects: `drain`
   * forwards them to the device, and `abort` drops them.
   * @default drain
   */
  readonly onNewer?: 'drain' | 'abort' | undefined;
  /**
   * How long to keep reading from an older client after a newer holder connects. Anything the older
   * client sends after that is lost. The device then gets the same amount of time to accept the
   * last write. If it doesn't, the newer connection is rejected.
   * @default '5s'
   */
  readonly drain?: Duration | undefined;
  /**
   * The byte that ends a frame, such as 10 (line feed). By default, bytes are forwarded as they
   * arrive.
   */
  readonly delimiter?: number | undefined;
  /** Bytes to send to the device before each new holder's data, such as a reset command. */
  readonly preamble?: Uint8Array | undefined;
}

const STREAM_OPTIONS: OptionNames<Omit<StreamGuardOptions, keyof GuardOptions>> = {
  resource: 'string',
  onNewer: true,
  marks: true,
  drain: true,
  delimiter: 'number',
  preamble: true,
};
const GREETING_BYTES_MAX = 5_000;
const GREETING_MS_MAX = 10_000;
const FRAME_BYTES_MAX = 1_048_576;
/** Writes can't be canceled, so keep them small. This size takes about a second at 9,600 baud. */
const PIECE_BYTES = 1_024;
/** How long a client has to close its connection after a rejection. */
const CLOSE_MS_MAX = 5_000;
/**
 * How long a network device can be idle before TCP keep-alive probes it. A restart takes longer
 * than this plus the 10 seconds of probing, so the guard notices. Otherwise, the kernel would
 * accept the next bytes and then lose them.
 */
const DEVICE_SILENCE_MS = 10_000;
/**
 * After this long without data, we assume that a client has no bytes in flight. Most networks
 * retransmit a lost packet sooner.
 */
const SILENCE_MS = 250;
/** Part of the protocol. Lines have no error code, so clients recognize a stale token by this. */
const STALE_PREFIX = 'stale: ';

/** A connection that may use the device. */
interface DeviceClient {
  readonly grant: VerifiedGrant;
  readonly socket: Socket;
  readonly frames: FrameReader;
  /** Resolves when all of the client's bytes have been read, or its connection fails. */
  readonly ended: Promise<void>;
  /** When the guard started waiting for the client's next bytes, on the system clock. */
  silentSinceMs: number;
  /** True if a newer client is waiting. */
  isReplaced: boolean;
  /** True once the guard has stopped reading from this client. */
  isStopped: boolean;
  /** True if some bytes were read from this client but didn't reach the device. */
  hasLostBytes: boolean;
  /** How many of its bytes the device has accepted. */
  acceptedBytes: number;
  /** Resolves when the device has accepted all bytes that were read from this client. */
  writes: Promise<void>;
}

/**
 * Protects a device from stale lock holders. Clients connect to the guard's `server`, and only the
 * newest holder's bytes are forwarded. The guard must have the only connection to the device.
 * @beta
 */
export async function guardStream(
  device: Duplex,
  options: StreamGuardOptions,
): Promise<StreamGuard> {
  checkGuardOptions(options, STREAM_OPTIONS);
  ensureNotSemaphore(options, 'a stream');
  ensureNoPruning(options, 'a device has only one high-water mark');
  if (!options.resource) {
    throw invalidArgument('The `resource` option is required. Set it to the name of the device.');
  }
  if (typeof device?.resume !== 'function') {
    throw invalidArgument('The `device` argument must be a duplex stream, such as a socket.');
  }
  if (![undefined, 'drain', 'abort'].includes(options.onNewer)) {
    throw invalidArgument("The `onNewer` option must be 'drain' or 'abort'.");
  }
  const { delimiter = 0 } = options;
  if ((delimiter & 0xff) !== delimiter) {
    throw invalidArgument('The `delimiter` option must be one byte, from 0 to 255.');
  }
  if (!device.writable || device.destroyed) {
    throw new HoldfastError('unsupported', "The device isn't open for writing.");
  }
  return new StreamGuard(device, FileMarks.open(options.marks), options);
}

/** @beta */
export class StreamGuard {
  readonly #device: Duplex;
  readonly #marks: MarkStore;
  readonly #options: Omit<StreamGuardOptions, 'marks'>;
  readonly #verifier: GrantVerifier;
  readonly #drainMs: number;
  readonly #sockets = new Set<Socket>();
  readonly #server: Server;
  #client: DeviceClient | undefined;
  /** The token that the device was last reset for. */
  #resetFor: Token | undefined;
  /** The latest handoff of the device to another client. Handoffs run one at a time. */
  #handover: Promise<unknown> = Promise.resolve();
  /**
   * A preamble that the device hasn't accepted yet. Later clients wait for it instead of sending
   * another.
   */
  #preamble: Promise<void> | undefined;
  #failure: Error | undefined;

  /** @internal */
  constructor(device: Duplex, marks: MarkStore, options: Omit<StreamGuardOptions, 'marks'>) {
    this.#drainMs = parseDuration(options.drain ?? '5s', 'drain');
    this.#device = device;
    this.#marks = marks;
    this.#options = options;
    this.#verifier = new GrantVerifier('stream', options);
    // Without `allowHalfOpen`, Node.js would close a connection before the device has accepted its
    // last bytes.
    this.#server = createServer({ allowHalfOpen: true }, (socket) => void this.#greet(socket));
    if (device instanceof Socket) device.setKeepAlive(true, DEVICE_SILENCE_MS);
    device.on('data', (chunk: Uint8Array) => this.#relay(chunk));
    device.on('error', (error) => this.#fail(error));
    device.on('close', () => this.#fail(deviceClosed()));
  }

  /** The server that clients connect to. Call its `listen` method with a Unix socket or a port. */
  get server(): Server {
    return this.#server;
  }

  /** The fencing token of the client that's currently using the device. */
  get current(): Token | undefined {
    return this.#client?.grant.token;
  }

  /**
   * Disconnects all clients, and waits up to `drain` for the device to accept the bytes that were
   * already read. No write starts after that. The device stays open.
   */
  async close(): Promise<void> {
    const closed = new Promise((resolve) => this.#server.close(resolve));
    for (const socket of this.#sockets) cutOff(socket, 'The guard was closed.');
    await this.#handover.catch(() => {});
    const client = this.#client;
    if (client) {
      await this.#isAccepted(client.writes);
      // Stop now, or the remaining bytes could arrive after those a newer holder sends through the
      // next guard.
      client.isStopped = true;
    }
    await closed;
    await this.#marks.close();
  }

  async [Symbol.asyncDispose](): Promise<void> {
    await this.close();
  }

  /**
   * Forwards the device's output, and pauses the device while the client isn't reading. If the
   * client is being replaced, the output is dropped instead.
   */
  #relay(chunk: Uint8Array): void {
    const { socket, isReplaced } = this.#client ?? {};
    if (!socket?.writable || (isReplaced && socket.writableNeedDrain)) return;
    if (!socket.write(chunk) && !isReplaced) this.#device.pause();
  }

  async #greet(socket: Socket): Promise<void> {
    this.#sockets.add(socket);
    socket.on('error', () => {});
    socket.once('close', () => this.#sockets.delete(socket));
    try {
      const { resource } = this.#options;
      const { shown, holder, rest } = await readGreeting(socket).catch((error) => {
        if (HoldfastError.is(error, 'closed')) throw error;
        throw this.#verifier.reportError({ resource, holder: undefined }, error);
      });
      const presented = presentedFromText(shown, lockOf(this.#options, resource), holder);
      const [grant] = await this.#verifier.verify(presented, { resource });
      // Advance the mark before queuing, so that older holders in the queue are rejected instead of
      // drained.
      const raised = this.#raiseMark(grant);
      // Join the queue without awaiting `raised`. This holder's later connections find the mark
      // already advanced, so they would otherwise jump ahead.
      const earlier = this.#handover;
      const handover = Promise.all([raised, earlier]).then(() =>
        this.#replaceClient(socket, grant, rest),
      );
      this.#handover = handover.catch(() => earlier);
      await handover;
    } catch (error) {
      const { code, message } = HoldfastError.from(error);
      const prefix = code === 'stale-token' ? STALE_PREFIX : '';
      // The message can include another holder's name, which must not be able to inject lines.
      this.#hangUp(socket, `${prefix}${message.replace(/\p{Cc}/gu, ' ')}\n`);
    }
  }

  /**
   * Sends a final line and closes the connection. Remaining input is discarded, because a paused
   * socket never notices that its peer has closed.
   */
  #hangUp(socket: Socket, lastLine: string): void {
    if (socket.writable) socket.write(lastLine);
    socket.end();
    socket.resume();
    const { clock } = this.#verifier;
    socket.once(
      'close',
      clock.wakeAt(clock.now() + CLOSE_MS_MAX, () => socket.destroy(), true),
    );
  }

  async #raiseMark(grant: VerifiedGrant): Promise<void> {
    if (this.#failure) throw new HoldfastError('unavailable', this.#failure.message);
    const verdict = await this.#marks.raise(grant, 'reusable', this.#verifier.clock.wall());
    if (!verdict.accepted) throw this.#verifier.reportRejected(grant, verdict.mark);
  }

  async #replaceClient(socket: Socket, grant: VerifiedGrant, rest: Uint8Array): Promise<void> {
    await this.#raiseMark(grant);
    const former = this.#client;
    if (former) {
      await this.#stopClient(former, grant);
      // While we waited, a newer holder may have connected to this guard, or to another guard that
      // shares its marks.
      await this.#raiseMark(grant);
    }
    if (socket.destroyed) return;
    const { preamble } = this.#options;
    if (preamble && this.#resetFor !== grant.token) await this.#sendPreamble(preamble, grant);
    this.#resetFor = grant.token;
    if (socket.destroyed) return;
    this.#verifier.reportAccepted(grant);
    this.#startClient(socket, grant, rest);
  }

  async #sendPreamble(preamble: Uint8Array, grant: VerifiedGrant): Promise<void> {
    this.#preamble ??= this.#write(preamble).finally(() => {
      this.#preamble = undefined;
    });
    if (!(await this.#isAccepted(this.#preamble))) rejectGrant(grant, deviceStuck());
  }

  #startClient(socket: Socket, grant: VerifiedGrant, rest: Uint8Array): void {
    const client: DeviceClient = {
      grant,
      socket,
      frames: new FrameReader(this.#options.delimiter),
      isReplaced: false,
      isStopped: false,
      hasLostBytes: false,
      acceptedBytes: 0,
      writes: Promise.resolve(),
      ended: new Promise((resolve) =>
        onEnd(
          socket.once('close', () => resolve()),
          resolve,
        ),
      ),
      silentSinceMs: systemClock.now(),
    };
    this.#client = client;
    ignoreFailedWrites(socket);
    socket.write(`ok ${grant.token}\n`);
    const forward = (chunk: Uint8Array): void => {
      client.hasLostBytes ||= client.isStopped;
      if (client.isStopped) return;
      let frames: Uint8Array;
      try {
        frames = client.frames.take(chunk);
      } catch (error) {
        client.isStopped = true;
        this.#hangUp(socket, `\n${(error as Error).message}\n`);
        return;
      }
      // Write one chunk at a time, so that a newer client doesn't have to wait for a backlog.
      socket.pause();
      client.writes = client.writes
        .then(() => this.#send(client, frames))
        .then(() => {
          client.silentSinceMs = systemClock.now();
          if (!client.isStopped) socket.resume();
        });
    };
    socket.on('data', forward);
    socket.on('drain', () => this.#device.resume());
    socket.once('close', () => {
      this.#device.resume();
      // Bytes that the client sent before it disconnected still reach the device.
      void client.writes.then(() => {
        if (this.#client === client) this.#client = undefined;
      });
    });
    if (rest.length > 0) forward(rest);
    else socket.resume();
    onEnd(socket, () => void client.writes.then(() => this.#finish(client)));
  }

  /** Hangs up once the device has accepted all input. If bytes were lost, `#stopClient` hangs up with the reason. */
  #finish({ socket, frames, hasLostBytes, acceptedBytes }: DeviceClient): void {
    if (hasLostBytes) return;
    const reason = "\nThe last frame has no delimiter, so it wasn't sent to the device.\n";
    this.#hangUp(socket, frames.isIncomplete ? reason : `\ndone ${acceptedBytes}\n`);
  }

  async #send(client: DeviceClient, frames: Uint8Array): Promise<void> {
    try {
      for (const piece of client.frames.piecesOf(frames)) {
        client.hasLostBytes ||= client.isStopped;
        if (client.isStopped) return;
        await this.#write(piece);
        client.acceptedBytes += piece.length;
      }
    } catch (error) {
      cutOff(client.socket, `The device failed: ${(error as Error).message}`);
    }
  }

  /** Stops reading from a client, waits for its writes, and notifies it if it was interrupted. */
  async #stopClient(client: DeviceClient, next: VerifiedGrant): Promise<void> {
    const { socket } = client;
    client.isReplaced = true;
    this.#device.resume();
    if (this.#options.onNewer !== 'abort') await this.#isAccepted(this.#drain(client));
    client.isStopped = true;
    socket.pause();
    const isAccepted = await this.#isAccepted(client.writes);
    if (isAccepted && socket.readableEnded && !client.hasLostBytes) return this.#finish(client);
    const { token } = client.grant;
    const text =
      next.token > token
        ? rejectionText(token, next.token)
        : 'This connection was replaced by a newer connection with the same token.';
    // Report each client once. If its socket isn't writable, it has already been reported.
    if (socket.writable && client.grant.token < next.token) {
      const details = { token, mark: next.token, outcome: 'unknown' } as const;
      client.grant.onReject?.(new HoldfastError('stale-token', text, details));
    }
    this.#hangUp(socket, `\n${next.token > token ? STALE_PREFIX : ''}${text}\n`);
    if (!isAccepted) rejectGrant(next, deviceStuck());
  }

  /**
   * Waits until the client finishes or stops sending, and the device has accepted everything it
   * sent.
   */
  async #drain(client: DeviceClient): Promise<void> {
    let writes: Promise<void> | undefined;
    while (writes !== client.writes && !client.isStopped) {
      writes = client.writes;
      await writes;
      const silent = waitUntil(systemClock, client.silentSinceMs + SILENCE_MS);
      await Promise.race([client.ended, silent]);
      // If the event loop was busy, more bytes may be waiting to be read.
      await nextTurn();
    }
  }

  /** Resolves to false when the device takes longer than `drain`. */
  #isAccepted(writes: Promise<void>): Promise<boolean> {
    const { clock } = this.#verifier;
    return new Promise((resolve, reject) => {
      const cancel = clock.wakeAt(clock.now() + this.#drainMs, () => resolve(false));
      void writes.then(() => resolve(true), reject).then(cancel);
    });
  }

  #write(chunk: Uint8Array): Promise<void> {
    return new Promise((resolve, reject) => {
      if (this.#failure) return reject(this.#failure);
      this.#device.write(chunk, (error) => {
        // Destroying a socket cancels its pending write, but Node.js 20 doesn't report that as an
        // error.
        const isCancelled = (error as NodeJS.ErrnoException | null)?.code === 'ECANCELED';
        if (error && !isCancelled) reject(error);
        else if (isCancelled || this.#device.destroyed) reject(deviceClosed());
        else resolve();
      });
    });
  }

  #fail(error: Error): void {
    this.#failure ??= error;
    for (const socket of this.#sockets) cutOff(socket, error.message);
  }
}

/**
 * Calls `listener` when the input ends, even if it already has. A client can send everything and
 * half-close before its token is accepted.
 */
function onEnd(socket: Socket, listener: () => void): void {
  if (socket.readableEnded) listener();
  else socket.once('end', listener);
}

/** Closes a connection immediately. The reason tells the client that its last bytes may be lost. */
function cutOff(socket: Socket, reason: string): void {
  if (socket.writable) socket.write(`\n${reason}\n`);
  socket.destroy();
}

/**
 * After a failed write, Node.js destroys the socket along with any unread input. Without this
 * workaround, a client that sends its bytes and disconnects would lose them as soon as the device
 * responds.
 */
function ignoreFailedWrites(socket: Socket): void {
  const { _write, _writev } = socket;
  socket._write = (chunk, encoding, done) => _write.call(socket, chunk, encoding, () => done());
  socket._writev = (chunks, done) => _writev?.call(socket, chunks, () => done());
}

function deviceClosed(): Error {
  return new Error('The device was closed.');
}

function deviceStuck(): HoldfastError {
  return new HoldfastError(
    'conflict',
    "The device hasn't accepted the previous client's bytes yet. Try again.",
  );
}

/**
 * Reads the line `holdfast GRANT [HOLDER]`. Any bytes after it are meant for the device, and are
 * returned as `rest`.
 */
async function readGreeting(
  socket: Socket,
): Promise<{ shown: string; holder: string | undefined; rest: Uint8Array }> {
  let seen: Buffer = Buffer.alloc(0);
  const deadlineMs = systemClock.now() + GREETING_MS_MAX;
  const cancel = systemClock.wakeAt(deadlineMs, () => socket.destroy());
  try {
    const line = await new Promise<number>((resolve, reject) => {
      const onData = (chunk: Buffer): void => {
        seen = Buffer.concat([seen, chunk]);
        const end = seen.indexOf(10);
        if (end < 0 && seen.length <= GREETING_BYTES_MAX) return;
        socket.pause();
        socket.off('data', onData);
        if (end < 0) reject(notAGreeting());
        else resolve(end);
      };
      socket.on('data', onData);
      const onGone = (): void => reject(new HoldfastError('closed', 'The client disconnected.'));
      socket.once('end', onGone).once('close', onGone);
    });
    const text = seen.subarray(0, line).toString().trim();
    const [, shown = '', holder] = /^holdfast (\{.*\}|\S+)(?: (\S+))?$/.exec(text) ?? [];
    if (!shown) throw notAGreeting();
    return { shown, holder, rest: seen.subarray(line + 1) };
  } finally {
    cancel();
  }
}

function notAGreeting(): HoldfastError {
  return invalidArgument('The first line must be "holdfast GRANT [HOLDER]".');
}

class FrameReader {
  readonly #delimiter: number | undefined;
  #rest: Uint8Array = new Uint8Array(0);

  constructor(delimiter: number | undefined) {
    this.#delimiter = delimiter;
  }

  /** Whether the input so far stops in the middle of a frame. */
  get isIncomplete(): boolean {
    return this.#rest.length > 0;
  }

  /**
   * Returns the complete frames, and buffers the rest for the next call. Throws `request-too-large`
   * if the incomplete frame grows too long.
   */
  take(chunk: Uint8Array): Uint8Array {
    if (this.#delimiter === undefined) return chunk;
    const all = concatBytes(this.#rest, chunk);
    const end = all.lastIndexOf(this.#delimiter) + 1;
    this.#rest = all.subarray(end);
    if (this.#rest.length > FRAME_BYTES_MAX) {
      const text = `A frame is longer than the limit of ${FRAME_BYTES_MAX} bytes.`;
      throw new HoldfastError('request-too-large', text);
    }
    return all.subarray(0, end);
  }

  /** Splits the result of `take` into small writes, at frame boundaries. */
  *piecesOf(frames: Uint8Array): Generator<Uint8Array> {
    for (let at = 0; at < frames.length;) {
      const last = Math.min(at + PIECE_BYTES, frames.length) - 1;
      const end =
        (this.#delimiter === undefined ? last : frames.indexOf(this.#delimiter, last)) + 1;
      yield frames.subarray(at, end);
      at = end;
    }
  }
}
