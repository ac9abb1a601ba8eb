/**
 * Signed notes with Ed25519 keys. This is the text format that transparency logs use
 * (c2sp.org/signed-note).
 *
 * A note consists of its text, a blank line, and signature lines in the form `— NAME BASE64`. There
 * are two key types: a log key signs only the text, and a witness key signs the text plus a
 * timestamp (c2sp.org/tlog-cosignature).
 */
import {
  createHash,
  createPrivateKey,
  createPublicKey,
  type KeyObject,
  sign,
  verify,
} from 'node:crypto';
import { HoldfastError } from 'holdfast';
import { invalidArgument } from 'holdfast/backend';
import {
  type Bytes,
  concatBytes,
  type Ed25519Pair,
  generateEd25519,
  getUint32,
  publicEd25519,
  putUint32,
  utf8,
} from 'holdfast/internal';
import { fromBase64, toBase64 } from './base64.ts';

/** A key's type byte: 1 for a log or holder, and 4 for a witness. */
export type KeyType = 1 | 4;
export const LOG_KEY = 1;
export const WITNESS_KEY = 4;

const SIGNATURES_MAX = 100;
const ID_BYTES = 4;
const TIME_BYTES = 8;
/** The PKCS #8 header that precedes the 32 bytes of a secret Ed25519 key (RFC 8410). */
const PKCS8_HEAD = Buffer.from('302e020100300506032b657004220420', 'hex');

export interface VerifierKey {
  readonly name: string;
  readonly type: KeyType;
  /** A 32-bit key ID. Signature lines identify a key by its name and ID together. */
  readonly id: number;
  /** `NAME+ID+KEY`, as in policy files. */
  readonly text: string;
  readonly key: KeyObject;
}

export interface SignerKey extends VerifierKey {
  readonly secret: KeyObject;
}

export interface Note {
  /** The signed text, which ends with a newline. */
  readonly text: string;
  readonly signatures: readonly NoteSignature[];
}

interface NoteSignature {
  readonly line: string;
  readonly name: string;
  readonly id: number;
  readonly bytes: Bytes;
}

/** A valid signature from a known key. */
export interface Signed {
  readonly by: VerifierKey;
  readonly line: string;
  /** When a witness signed, in seconds since 1970 by its own clock. */
  readonly atSeconds?: number;
}

/**
 * Creates a signing key. Throws `invalid-argument` if the name is empty or contains spaces or `+`.
 */
export function signerKey(name: string, type: KeyType, pair: Ed25519Pair): SignerKey {
  const { public: x, secret: d } = pair;
  const known = verifierKey(name, type, Buffer.from(x, 'base64url'));
  const jwk = { kty: 'OKP', crv: 'Ed25519', x, d };
  return { ...known, secret: createPrivateKey({ key: jwk, format: 'jwk' }) };
}

/** Generates a secret key for a holder or a log, in the file format that Go's `sumdb/note` uses. */
export function generateSecretKey(name: string): string {
  const pair = generateEd25519();
  const typed = concatBytes(Uint8Array.of(LOG_KEY), Buffer.from(pair.secret, 'base64url'));
  return `PRIVATE+KEY+${name}+${hex(signerKey(name, LOG_KEY, pair).id)}+${toBase64(typed)}\n`;
}

/** Parses the content of a secret key file. Throws `invalid-argument` if it's malformed. */
export function parseSecretKey(text: string): SignerKey {
  const [, name = '', id, encoded = ''] =
    /^PRIVATE\+KEY\+([^+]+)\+(\w+)\+(.+)$/.exec(text.trim()) ?? [];
  const typed = fromBase64(encoded);
  if (typed?.length === 33 && typed[0] === LOG_KEY) {
    const der = Buffer.concat([PKCS8_HEAD, typed.subarray(1)]);
    const secret = createPrivateKey({ key: der, format: 'der', type: 'pkcs8' });
    const key = verifierKey(
      name,
      LOG_KEY,
      Buffer.from(publicEd25519(createPublicKey(secret)), 'base64url'),
    );
    if (hex(key.id) === id) return { ...key, secret };
  }
  throw invalidArgument('This is not a secret key. Use a file created by "holdfast witness key".');
}

/** Parses a public key in the form `NAME+ID+KEY`. Throws `invalid-argument` if it's malformed. */
export function parseVerifierKey(text: string): VerifierKey {
  const [, name = '', id, encoded = ''] = /^([^+]+)\+([0-9a-f]{8})\+(.+)$/.exec(text) ?? [];
  const material = fromBase64(encoded);
  const type = material?.[0];
  if (material?.length === 33 && (type === LOG_KEY || type === WITNESS_KEY)) {
    const key = verifierKey(name, type, material.subarray(1));
    if (hex(key.id) === id) return key;
  }
  throw invalidArgument(`${JSON.stringify(text)} is not an Ed25519 key of the form NAME+ID+KEY.`);
}

/**
 * Throws `invalid-argument` if a key name is empty or has whitespace, control characters, or `+`.
 */
export function checkKeyName(name: string): void {
  if (name === '' || !name.isWellFormed() || /[\s\p{Cc}+]/u.test(name)) {
    throw invalidArgument(
      `${JSON.stringify(name)} is not a valid key name. Use a name without spaces or "+", such as example.com/orders.`,
    );
  }
}

function verifierKey(name: string, type: KeyType, material: Bytes): VerifierKey {
  checkKeyName(name);
  const typed = concatBytes(Uint8Array.of(type), material);
  const hash = createHash('sha256').update(`${name}\n`).update(typed).digest();
  const id = getUint32(hash, 0);
  const jwk = { kty: 'OKP', crv: 'Ed25519', x: Buffer.from(material).toString('base64url') };
  const text = `${name}+${hex(id)}+${toBase64(typed)}`;
  return { name, type, id, text, key: createPublicKey({ key: jwk, format: 'jwk' }) };
}

/** Parses a note without verifying its signatures. Throws `invalid-argument` if it's malformed. */
export function parseNote(note: string): Note {
  const end = note.lastIndexOf('\n\n') + 1;
  const text = note.slice(0, end);
  const lines = note.slice(end + 1).split('\n');
  // biome-ignore lint/suspicious/noControlCharactersInRegex: the format forbids them
  const isText = note.isWellFormed() && !/[\0-\x09\x0b-\x1f]/.test(note);
  if (end === 0 || !isText || lines.pop() !== '' || lines.length > SIGNATURES_MAX) {
    throw invalidArgument('This is not a signed note.');
  }
  return { text, signatures: lines.map(parseSignature) };
}

function parseSignature(line: string): NoteSignature {
  const [, name, encoded = ''] = /^— (\S+) (\S+)$/.exec(line) ?? [];
  const bytes = fromBase64(encoded);
  if (name === undefined || !bytes || bytes.length <= ID_BYTES) {
    throw invalidArgument('This note has a malformed signature line.');
  }
  return { line, name, id: getUint32(bytes, 0), bytes: bytes.subarray(ID_BYTES) };
}

/** Returns a signature line without its line feed. Only witness keys use `atSeconds`. */
export function signNote(text: string, signer: SignerKey, atSeconds = 0): string {
  const signature = sign(null, signedBytes(text, signer.type, atSeconds), signer.secret);
  const time = Buffer.alloc(signer.type === WITNESS_KEY ? TIME_BYTES : 0);
  if (signer.type === WITNESS_KEY) time.writeBigInt64BE(BigInt(atSeconds));
  return `— ${signer.name} ${toBase64(withKeyId(signer, concatBytes(time, signature)))}`;
}

/**
 * Returns one verified signature for each of `keys` that signed the note, and ignores signatures
 * from other keys. Throws `invalid-proof` if a signature from one of `keys` is invalid.
 */
export function verifyNote({ text, signatures }: Note, keys: readonly VerifierKey[]): Signed[] {
  const valid = new Map<VerifierKey, Signed>();
  for (const { line, name, id, bytes } of signatures) {
    const by = keys.find((key) => key.id === id && key.name === name);
    if (!by || valid.has(by)) continue;
    const isWitness = by.type === WITNESS_KEY;
    const hasTime = isWitness && bytes.length > TIME_BYTES;
    const atSeconds = hasTime ? Number(Buffer.from(bytes).readBigInt64BE()) : 0;
    const signature = bytes.subarray(isWitness ? TIME_BYTES : 0);
    if (!verify(null, signedBytes(text, by.type, atSeconds), by.key, signature)) {
      throw new HoldfastError('invalid-proof', `The signature from ${name} is invalid.`);
    }
    valid.set(by, isWitness ? { by, line, atSeconds } : { by, line });
  }
  return [...valid.values()];
}

function signedBytes(text: string, type: KeyType, atSeconds: number): Bytes {
  return utf8(type === WITNESS_KEY ? `cosignature/v1\ntime ${atSeconds}\n${text}` : text);
}

export function withKeyId({ id }: VerifierKey, signature: Bytes): Bytes {
  const head = new Uint8Array(ID_BYTES);
  putUint32(head, 0, id);
  return concatBytes(head, signature);
}

function hex(id: number): string {
  return id.toString(16).padStart(8, '0');
}
