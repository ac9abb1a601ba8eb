/**
 * Schedules a TLS connection's encrypted input. With a plain socket, Node.js would feed every
 * socket's bytes to TLS in a single event loop turn, and each handshake step can take milliseconds.
 * Key updates also take time without producing any data.
 */

import { Socket } from 'node:net';
import { EMPTY } from 'holdfast/internal';
import type { Step } from '../limits/scheduler.ts';
import { RenegotiationFilter } from './renegotiation-filter.ts';

/**
 * How many bytes a client may send until its handshake ends. Most of them are certificates. OpenSSL checks the
 * signature of every certificate that it receives, even from an unknown issuer.
 */
export const HANDSHAKE_BYTES_MAX = 10_240;

/** Holds up to 150 key updates, which take about 2 ms. */
const PIECE_BYTES = 4_096;

/** Extends `Socket`, because a `TLSSocket` keeps a reference to its underlying stream only if that is a `Socket`. */
export class TlsTransport extends Socket {
  readonly raw: Socket;
  readonly #schedule: (step: Step) => void;
  readonly #filter = new RenegotiationFilter();
  /** How many bytes may still arrive in the handshake. Infinite after it. */
  #allowedBytes = HANDSHAKE_BYTES_MAX;
  /** Bytes that we haven't passed to TLS yet. The socket stays paused until we do. */
  #input: Uint8Array = EMPTY;
  #isScheduled = false;

  constructor(raw: Socket, schedule: (step: Step) => void) {
    super();
    this.raw = raw;
    this.#schedule = schedule;
    raw.on('data', (bytes) => {
      if (!this.#filter.admits(bytes)) {
        this.destroy(new Error("The client isn't using TLS, or it tried to renegotiate."));
        return;
      }
      raw.pause();
      this.#input = bytes;
      this.#continue();
    });
    raw.once('end', () => this.#continue());
    raw.once('close', () => this.destroy());
  }

  onSecure(): void {
    this.#allowedBytes = Number.POSITIVE_INFINITY;
  }

  #continue(): void {
    if (this.#isScheduled) return;
    if (this.#input.length === 0) {
      if (this.raw.readableEnded) this.push(null);
      else this.raw.resume();
      return;
    }
    this.#isScheduled = true;
    const isSecure = this.#allowedBytes === Number.POSITIVE_INFINITY;
    this.#schedule(isSecure ? this.#pushPiece : () => this.#continueHandshake());
  }

  #continueHandshake(): false {
    if (this.destroyed) return false;
    const length = Math.min(this.#input.length, this.#allowedBytes);
    this.#allowedBytes -= length;
    // If these bytes complete the handshake, the remaining input is application data.
    this.#pushInput(length);
    this.#isScheduled = false;
    if (this.#allowedBytes > 0 || this.#input.length === 0) this.#continue();
    else this.destroy(new Error("The client's certificate chain is too long."));
    return false;
  }

  /** Returns whether it must be called again. */
  readonly #pushPiece = (): boolean => {
    const hasRoom = !this.destroyed && this.#pushInput(PIECE_BYTES);
    if (hasRoom && this.#input.length > 0) return true;
    this.#isScheduled = false;
    if (hasRoom) this.#continue();
    return false;
  };

  /** TLS processes the bytes immediately, unless it is paused. Returns false if `_read` must come first. */
  #pushInput(length: number): boolean {
    const part = this.#input.subarray(0, length);
    this.#input = length < this.#input.length ? this.#input.subarray(length) : EMPTY;
    return this.push(part);
  }

  override _read(): void {
    this.#continue();
  }

  override _write(bytes: Buffer, _encoding: string, done: (error?: Error | null) => void): void {
    this.#filter.noteSent(bytes);
    this.raw.write(bytes, done);
  }

  override _writev(parts: { chunk: Buffer }[], done: (error?: Error | null) => void): void {
    this._write(Buffer.concat(parts.map(({ chunk }) => chunk)), 'buffer', done);
  }

  override _final(done: () => void): void {
    this.raw.end(done);
  }

  override _destroy(error: Error | null, done: (error: Error | null) => void): void {
    this.raw.destroy();
    done(error);
  }
}
