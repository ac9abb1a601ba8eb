/**
 * Inspects a client's TLS record headers to catch renegotiation before OpenSSL sees it.
 *
 * OpenSSL rejects renegotiation with an alert but keeps the connection open. A single TLS 1.2
 * record can request 4,096 renegotiations, which would block the event loop for a quarter of a
 * second, and the unread alerts don't count toward any limit.
 */
import { createHash } from 'node:crypto';
import { type Bytes, equalBytes } from 'holdfast/internal';

const HEADER_BYTES = 5;
const CHANGE_CIPHER_SPEC = 20;
const HANDSHAKE = 22;
/** Set in the first byte of a record of SSL 2. */
const SSL_2 = 0x80;
/** An encrypted `Finished` takes 32 to 96 bytes. A longer record could hide many other messages behind it. */
const FINISHED_BYTES_MAX = 128;
/** The random value of a `ServerHello` that asks for a second `ClientHello` (RFC 8446, 4.1.3), and its position. */
const RETRY_RANDOM = createHash('sha256').update('HelloRetryRequest').digest();
const RANDOM_AT = 11;

export class RenegotiationFilter {
  readonly #header = new DataView(new ArrayBuffer(HEADER_BYTES));
  #headerBytes = 0;
  #bodyBytesLeft = 0;
  /** Which handshake records may follow. After `ChangeCipherSpec`, TLS 1.2 has only `Finished`. */
  #allowed: 'any' | 'finished' | 'none' = 'any';
  /** Whether the server has asked for a second `ClientHello`. Undefined until the server has answered. */
  #isRetry: boolean | undefined;

  /** Call this with the bytes that the server sends. */
  noteSent(bytes: Bytes): void {
    this.#isRetry ??= equalBytes(
      bytes.subarray(RANDOM_AT, RANDOM_AT + RETRY_RANDOM.length),
      RETRY_RANDOM,
    );
  }

  /** Call this with the bytes that the client sends. Returns false if the connection must be closed. */
  admits(bytes: Bytes): boolean {
    // After a retry request, a second `ClientHello` follows the `ChangeCipherSpec`. Admitting everything is safe then,
    // because only TLS 1.3 has retries, and it has no renegotiation.
    if (this.#isRetry) return true;
    let at = this.#bodyBytesLeft;
    while (at < bytes.length) {
      this.#header.setUint8(this.#headerBytes++, bytes[at++]!);
      if (this.#headerBytes < HEADER_BYTES) continue;
      this.#headerBytes = 0;
      const length = this.#header.getUint16(3);
      if (!this.#admitsRecord(this.#header.getUint8(0), length)) return false;
      at += length;
    }
    this.#bodyBytesLeft = at - bytes.length;
    return true;
  }

  #admitsRecord(type: number, length: number): boolean {
    if (type === CHANGE_CIPHER_SPEC && this.#allowed === 'any') this.#allowed = 'finished';
    if (type === HANDSHAKE && this.#allowed !== 'any') {
      const isFinished = this.#allowed === 'finished' && length <= FINISHED_BYTES_MAX;
      this.#allowed = 'none';
      return isFinished;
    }
    // OpenSSL also accepts a first record in the format of SSL 2, which would hide the headers after it.
    return type < SSL_2;
  }
}
