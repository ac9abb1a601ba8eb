/**
 * Guards a byte stream, such as a serial line or a socket: only the connection with the newest token can use it.
 *
 * A client sends the line `holdfast GRANT [HOLDER]`. The guard answers `ok MARK`, or one line with the reason of the
 * refusal. After `ok` it forwards bytes in both directions. A client that has sent everything half-closes its connection.
 * When the device has accepted all bytes, the guard sends the line `done BYTES` and closes its own side. Then the
 * client can release its lock. A close without that line confirms nothing: the guard may have been killed, or unable to
 * send its reason.
 *
 * When a newer token arrives, the guard raises the mark durably. It forwards or drops the bytes that the older client
 * has already sent, and stops reading that client before it forwards the first byte of the newer client. So bytes of an
 * older holder never follow bytes of a newer holder. A write that the device has begun cannot be cancelled, and is
 * always awaited.
 *
 * With a delimiter, only complete frames reach the device.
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
  /** The directory of the marks. */
  readonly marks: string | URL;
  /** The name of the device. By default its lock has the same name. */
  readonly resource: string;
  /** Whether bytes that the older client has already sent still reach the device, or are dropped. @default drain */
  readonly onNewer?: 'drain' | 'abort' | undefined;
  /**
   * How long the guard goes on reading an older client that does not stop sending. Later bytes are lost. The device
   * then gets the same time again to accept the last write, or the newer connection is refused. @default '5s'
   */
  readonly drain?: Duration | undefined;
  /** The byte that ends a frame, such as 10 for lines. Without it, bytes are sent as they arrive. */
  readonly delimiter?: number | undefined;
  /** Bytes that are sent to the device before those of a newer token, such as a reset command. */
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
/** Writes are small, because they cannot be cancelled. This many bytes take about a second at 9,600 baud. */
const PIECE_BYTES = 1_024;
/** How long a client may take to close its connection after a refusal. */
const CLOSE_MS_MAX = 5_000;
/**
 * The idle time after which TCP keep-alive probes a network device. A restart of the device takes longer than this time
 * plus the 10 s of probing, so the guard notices it. Otherwise the kernel would accept the next bytes, and lose them.
 */
const DEVICE_SILENCE_MS = 10_000;
/** A client that is silent for this long has no bytes in flight. Most networks retransmit a packet sooner. */
const SILENCE_MS = 250;

/** A connection that may use the device. */
interface DeviceClient {
  readonly grant: VerifiedGrant;
  readonly socket: Socket;
  readonly frames: FrameReader;
  /** Resolves when all its bytes were read, or the connection has failed. */
  readonly ended: Promise<void>;
  /** Since when the guard has been waiting for its next bytes, on the clock of the system. */
  silentSinceMs: number;
  /** A newer client waits. */
  isReplaced: boolean;
  /** The guard no longer reads from it. */
  isStopped: boolean;
  /** Bytes that were read from it did not reach the device. */
  hasLostBytes: boolean;
  /** How many of its bytes the device has accepted. */
  acceptedBytes: number;
  /** Resolves when the device has accepted all bytes that were read from this client. */
  writes: Promise<void>;
}

/** The guard must have the only connection to the device. @beta */
export async function guardStream(
  device: Duplex,
  options: StreamGuardOptions,
): Promise<StreamGuard> {
  checkGuardOptions(options, STREAM_OPTIONS);
  ensureNotSemaphore(options, 'a stream');
  ensureNoPruning(options, 'a device has only one mark');
  if (!options.resource) {
    throw invalidArgument('resource: expected the name of the device');
  }
  if (typeof device?.resume !== 'function') {
    throw invalidArgument('device: expected a duplex stream, such as a socket');
  }
  if (![undefined, 'drain', 'abort'].includes(options.onNewer)) {
    throw invalidArgument('onNewer: expected drain or abort');
  }
  const { delimiter = 0 } = options;
  if ((delimiter & 0xff) !== delimiter) {
    throw invalidArgument('delimiter: expected one byte, from 0 to 255');
  }
  if (!device.writable || device.destroyed) {
    throw new HoldfastError('unsupported', 'the device is not open for writing');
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
  /** The token of the holder for which the device was last reset. */
  #resetFor: Token | undefined;
  /** The latest handover of the device to another client. Handovers run one at a time. */
  #handover: Promise<unknown> = Promise.resolve();
  /** A preamble that the device has not accepted yet. Further clients wait for it instead of sending another. */
  #preamble: Promise<void> | undefined;
  #failure: Error | undefined;

  /** @internal */
  constructor(device: Duplex, marks: MarkStore, options: Omit<StreamGuardOptions, 'marks'>) {
    this.#drainMs = parseDuration(options.drain ?? '5s', 'drain');
    this.#device = device;
    this.#marks = marks;
    this.#options = options;
    this.#verifier = new GrantVerifier('stream', options);
    // Otherwise Node.js would end a connection before the device has accepted its last bytes.
    this.#server = createServer({ allowHalfOpen: true }, (socket) => void this.#greet(socket));
    if (device instanceof Socket) device.setKeepAlive(true, DEVICE_SILENCE_MS);
    device.on('data', (chunk: Uint8Array) => this.#relay(chunk));
    device.on('error', (error) => this.#fail(error));
    device.on('close', () => this.#fail(deviceClosed()));
  }

  /** Call its `listen` with a Unix socket or a port. */
  get server(): Server {
    return this.#server;
  }

  /** The token of the client that uses the device. */
  get current(): Token | undefined {
    return this.#client?.grant.token;
  }

  /**
   * Waits up to `drain` for the device to accept the bytes that were already read from the client. No write begins
   * afterwards. The device stays open.
   */
  async close(): Promise<void> {
    const closed = new Promise((resolve) => this.#server.close(resolve));
    for (const socket of this.#sockets) cutOff(socket, 'the guard was closed');
    await this.#handover.catch(() => {});
    const client = this.#client;
    if (client) {
      await this.#isAccepted(client.writes);
      // Otherwise the remaining pieces could follow bytes that a newer holder sends through the next guard.
      client.isStopped = true;
    }
    await closed;
    await this.#marks.close();
  }

  async [Symbol.asyncDispose](): Promise<void> {
    await this.close();
  }

  /** Pauses the device while the client does not read. A client that is being replaced loses these bytes instead. */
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
      // Raises the mark before queuing, so that queued connections of older holders are refused instead of drained.
      const raised = this.#raiseMark(grant);
      // Queues without awaiting `raised`: later connections of this holder find the mark raised, and would overtake.
      const earlier = this.#handover;
      const handover = Promise.all([raised, earlier]).then(() =>
        this.#replaceClient(socket, grant, rest),
      );
      this.#handover = handover.catch(() => earlier);
      await handover;
    } catch (error) {
      // The reason may contain the name of another holder, which must not add lines.
      this.#hangUp(socket, `${HoldfastError.from(error).message.replace(/\p{Cc}/gu, ' ')}\n`);
    }
  }

  /** Sends a last line and closes the connection. Drops its input, because a paused socket never notices its end. */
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
      // During the wait, a newer holder may have connected to this guard, or to another guard with the same marks.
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
      // Only one chunk at a time is written, so that a newer client does not have to wait for many.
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
    const reason = '\nthe last frame has no delimiter, and was not sent to the device\n';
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
      cutOff(client.socket, `the device failed: ${(error as Error).message}`);
    }
  }

  /** Stops reading from a client, waits for its writes, and tells it if it was interrupted. */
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
        : 'replaced by a newer connection of the same token';
    // A client that was stopped before has already been reported.
    if (socket.writable && client.grant.token < next.token) {
      const details = { token, mark: next.token, outcome: 'unknown' } as const;
      client.grant.onReject?.(new HoldfastError('stale-token', text, details));
    }
    this.#hangUp(socket, `\n${text}\n`);
    if (!isAccepted) rejectGrant(next, deviceStuck());
  }

  /** Waits until the device has accepted all that the client sent before it ended or became silent. */
  async #drain(client: DeviceClient): Promise<void> {
    let writes: Promise<void> | undefined;
    while (writes !== client.writes && !client.isStopped) {
      writes = client.writes;
      await writes;
      const silent = waitUntil(systemClock, client.silentSinceMs + SILENCE_MS);
      await Promise.race([client.ended, silent]);
      // If the process was busy, bytes may have arrived that it has not read yet.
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
        // A socket that is destroyed cancels its pending write, which Node.js 20 does not report as an error.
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

/** Also fires if the input has already ended: a client may send everything and half-close before it is admitted. */
function onEnd(socket: Socket, listener: () => void): void {
  if (socket.readableEnded) listener();
  else socket.once('end', listener);
}

/** Closes a connection at once. The reason tells the client that its last bytes may be lost. */
function cutOff(socket: Socket, reason: string): void {
  if (socket.writable) socket.write(`\n${reason}\n`);
  socket.destroy();
}

/**
 * Node.js destroys a socket after a failed write, with all input that it has not read yet. A client that has sent its bytes and
 * closed its connection would lose them when the device answers.
 */
function ignoreFailedWrites(socket: Socket): void {
  const { _write, _writev } = socket;
  socket._write = (chunk, encoding, done) => _write.call(socket, chunk, encoding, () => done());
  socket._writev = (chunks, done) => _writev?.call(socket, chunks, () => done());
}

function deviceClosed(): Error {
  return new Error('the device was closed');
}

function deviceStuck(): HoldfastError {
  return new HoldfastError(
    'conflict',
    'the device has not accepted the bytes of the previous client yet; try again',
  );
}

/** Reads the line `holdfast GRANT [HOLDER]`. Returns the bytes behind it, which are for the device, as `rest`. */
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
      const onGone = (): void => reject(new HoldfastError('closed', 'the client went away'));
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
  return invalidArgument('expected a line "holdfast GRANT [HOLDER]"');
}

class FrameReader {
  readonly #delimiter: number | undefined;
  #rest: Uint8Array = new Uint8Array(0);

  constructor(delimiter: number | undefined) {
    this.#delimiter = delimiter;
  }

  /** Whether the input so far ends within a frame. */
  get isIncomplete(): boolean {
    return this.#rest.length > 0;
  }

  /** Returns the complete frames, and keeps the rest for the next call. Errors: `request-too-large`. */
  take(chunk: Uint8Array): Uint8Array {
    if (this.#delimiter === undefined) return chunk;
    const all = concatBytes(this.#rest, chunk);
    const end = all.lastIndexOf(this.#delimiter) + 1;
    this.#rest = all.subarray(end);
    if (this.#rest.length > FRAME_BYTES_MAX) {
      const text = `a frame is longer than ${FRAME_BYTES_MAX} bytes`;
      throw new HoldfastError('request-too-large', text);
    }
    return all.subarray(0, end);
  }

  /** Splits the result of `take` between frames. */
  *piecesOf(frames: Uint8Array): Generator<Uint8Array> {
    for (let at = 0; at < frames.length; ) {
      const last = Math.min(at + PIECE_BYTES, frames.length) - 1;
      const end =
        (this.#delimiter === undefined ? last : frames.indexOf(this.#delimiter, last)) + 1;
      yield frames.subarray(at, end);
      at = end;
    }
  }
}
