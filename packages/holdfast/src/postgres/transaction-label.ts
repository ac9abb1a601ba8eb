/**
 * A label says who holds a transaction's locks and what they're called. The locks themselves are
 * only hashes in `pg_locks`, and other connections can't see what an open transaction writes. So
 * the transaction spells out its label in shared advisory locks, and the lock backend's
 * `read_label` decodes them. See ADR 247.
 *
 * A label is four zero bytes, the holder, and then the lock names, each followed by at least one
 * zero byte. It's cut off after 192 bytes and split into pieces of six bytes. Each piece becomes
 * the two-part key of one advisory lock:
 *
 *     1011010011 | position (6 bits) | data (48 bits)
 *
 * Every role on the server can read `pg_locks`, even from another database, so the pieces are XORed
 * with a hash of the backend ID and a random nonce. The nonce is at position 0.
 */
import { hash } from 'node:crypto';
import type { Random } from '../base/random.ts';

const TAG = 0b1011010011;
const PIECE_BYTES = 6;
const LABEL_BYTES_MAX = 192;
const HOLDER_BYTES_MAX = 80;
const HASH_BYTES = 64;

export class TransactionLabel {
  readonly #nonce: number;
  /** The label, padded to whole six-byte pieces so that adding names keeps the earlier keys. */
  #text = '';

  constructor(random: Random) {
    this.#nonce = random.integer(0, 2 ** 16) * 2 ** 32 + random.integer(0, 2 ** 32);
  }

  /**
   * Adds the names that fit, and returns the keys of the whole label as a flat list of pairs. It's
   * fine if the transaction doesn't get these locks, because readers check each name.
   */
  extend(
    names: readonly string[],
    { holder, backendId }: { readonly holder: string; readonly backendId: string },
  ): number[] {
    this.#text ||= `\0\0\0\0${shortenHolder(holder)}\0`;
    for (const name of names) {
      if (this.#text.length >= LABEL_BYTES_MAX) break;
      if (!this.#text.includes(`\0${name}\0`, 4)) this.#text += `${name}\0`;
    }
    const spareBytes = Buffer.byteLength(this.#text) % PIECE_BYTES;
    if (spareBytes > 0) this.#text += '\0'.repeat(PIECE_BYTES - spareBytes);
    return this.#toKeys(
      this.#mask(Buffer.from(this.#text).subarray(0, LABEL_BYTES_MAX), backendId),
    );
  }

  #mask(bytes: Buffer, backendId: string): Buffer {
    for (let start = 0; start < bytes.length; start += HASH_BYTES) {
      const seed = `${backendId} ${this.#nonce} ${start / HASH_BYTES}`;
      const mask = hash('sha512', seed, 'binary');
      const end = Math.min(start + HASH_BYTES, bytes.length);
      for (let at = start; at < end; at++) bytes[at]! ^= mask.charCodeAt(at - start);
    }
    return bytes;
  }

  #toKeys(bytes: Buffer): number[] {
    const keys = toKey(0, this.#nonce);
    for (let at = 0; at < bytes.length; at += PIECE_BYTES)
      keys.push(...toKey(1 + at / PIECE_BYTES, bytes.readUIntBE(at, PIECE_BYTES)));
    return keys;
  }
}

function toKey(position: number, data: number): number[] {
  return [(TAG << 22) | (position << 16) | (data / 2 ** 32), data | 0];
}

/** Shortens a holder's name by cutting out the middle, because replicas usually differ at the end. */
function shortenHolder(holder: string): string {
  if (Buffer.byteLength(holder) <= HOLDER_BYTES_MAX) return holder;
  const characters = [...holder];
  for (let kept = HOLDER_BYTES_MAX / 2; ; kept--) {
    const short = [...characters.slice(0, kept), '…', ...characters.slice(-kept)].join('');
    if (Buffer.byteLength(short) <= HOLDER_BYTES_MAX) return short;
  }
}
