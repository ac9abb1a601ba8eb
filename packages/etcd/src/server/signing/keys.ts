/**
 * Stores the signing keys in a single record that clients can't access. Updates use
 * compare-and-set, so all servers that share a store sign with the same keys.
 *
 * We reread the record on every use. With a cache, a server could sign with a key that another
 * server had already retired, or discarded because it was stolen.
 */
import { createPrivateKey, type KeyObject, sign } from 'node:crypto';
import { type Clock, HoldfastError } from 'holdfast';
import type { PublicSigningKey } from 'holdfast/guard/signed-tokens';
import { type Bytes, equalBytes, generateEd25519 } from 'holdfast/internal';
import type { Kv } from '../../kv/contract.ts';
import { SIGNING_KEYS_KEY } from '../../kv/model/own-keys.ts';
import type { Header } from '../../kv/model/transaction.ts';
import {
  decodeKeyring,
  encodeKeyring,
  isRotationDue,
  type KeyPair,
  type Keyring,
  type Moment,
  newKeyring,
  publicKeys,
  rotateKeyring,
} from './keyring.ts';

/** Attempts while other servers change the keys at the same time. */
const CHANGE_ATTEMPTS = 16;

export interface SigningKeysOptions {
  readonly kv: Kv;
  readonly clock: Clock;
  /** Called with the id of the new signing key. */
  readonly onRotate: (keyId: string) => void;
}

/** A key to sign with, and the epoch of the tokens it may sign. */
export interface Signer {
  readonly keyId: string;
  /** Its public half, base64url. */
  readonly publicKey: string;
  readonly epochNumber: number;
  sign(signed: Bytes): Bytes;
}

interface Stored {
  /** Undefined if there is no record yet. */
  readonly value: Bytes | undefined;
  /** 0 if there is no record yet. */
  readonly modRevision: number;
  readonly header: Header;
}

type Transition = (stored: Bytes | undefined, moment: Moment) => Keyring;

export class SigningKeys {
  readonly #options: SigningKeysOptions;
  #prepared: { readonly id: string; readonly key: KeyObject } | undefined;

  constructor(options: SigningKeysOptions) {
    this.#options = options;
  }

  /** Returns the key that signs now. The record is read after this call, never before it. */
  async signer(): Promise<Signer> {
    const keyring = await this.#current();
    const { id, secret, public: publicKey } = keyring.signing;
    if (this.#prepared?.id !== id)
      this.#prepared = { id, key: privateKey(keyring.signing, secret) };
    const { key } = this.#prepared;
    return {
      keyId: id,
      publicKey,
      epochNumber: keyring.epochNumber,
      sign: (signed) => sign(null, signed, key),
    };
  }

  /**
   * The public keys for guards. The first call makes them, so a store without signed tokens has no keys.
   */
  async published(): Promise<PublicSigningKey[]> {
    return publicKeys(await this.#current(), this.#options.clock.wall());
  }

  /**
   * Signs with the next key from now on. With `discard`, all keys are replaced and the tokens that
   * they signed become invalid. This also repairs a damaged record.
   */
  async rotate(discard: boolean): Promise<Keyring> {
    return this.#change((stored, moment) => {
      const present = discard ? undefined : stored && decodeKeyring(stored);
      return present ? rotateKeyring(present, moment, makeKey) : newKeyring(moment, makeKey);
    });
  }

  /** Reads the keys. Makes them if there are none, and rotates them if they are due. */
  async #current(): Promise<Keyring> {
    let usable: Keyring | undefined;
    try {
      return await this.#change((stored, moment) => {
        const present = stored && decodeKeyring(stored);
        if (!present) return newKeyring(moment, makeKey);
        usable = present.epochNumber === moment.epochNumber ? present : undefined;
        const due = isRotationDue(present, moment);
        return due ? rotateKeyring(present, moment, makeKey) : present;
      });
    } catch (error) {
      // With a full disk, the old key keeps signing, so that holders can sign.
      if (usable && HoldfastError.is(error, 'no-space')) return usable;
      throw error;
    }
  }

  async #change(transition: Transition): Promise<Keyring> {
    const { kv, clock, onRotate } = this.#options;
    for (let attempt = 0; attempt < CHANGE_ATTEMPTS; attempt++) {
      const { value, modRevision, header } = await this.#read();
      const next = transition(value, { wallMs: clock.wall(), epochNumber: header.epochNumber });
      const encoded = encodeKeyring(next);
      if (value && equalBytes(encoded, value)) return next;
      const unchanged = { target: 'mod', result: '=', value: modRevision } as const;
      const { succeeded } = await kv.txn({
        compare: [{ key: SIGNING_KEYS_KEY, ...unchanged }],
        success: [{ type: 'put', key: SIGNING_KEYS_KEY, value: encoded }],
      });
      if (!succeeded) continue;
      onRotate(next.signing.id);
      return next;
    }
    throw new HoldfastError(
      'conflict',
      'The update failed because other servers keep changing the signing keys. Try again.',
    );
  }

  async #read(): Promise<Stored> {
    const { kvs, header } = await this.#options.kv.range({ key: SIGNING_KEYS_KEY });
    const stored = kvs[0];
    return { header, value: stored?.value, modRevision: stored?.modRevision ?? 0 };
  }
}

/** The id is a prefix of the public key, so it is unique without coordination. */
function makeKey(): KeyPair {
  const pair = generateEd25519();
  return { id: pair.public.slice(0, 16), ...pair };
}

function privateKey({ public: x }: KeyPair, d: string): KeyObject {
  try {
    const key = { kty: 'OKP', crv: 'Ed25519', x, d };
    return createPrivateKey({ key, format: 'jwk' });
  } catch (cause) {
    throw new HoldfastError(
      'corrupt',
      'The stored signing key is corrupt. Discard the keys to generate new ones.',
      { cause },
    );
  }
}
