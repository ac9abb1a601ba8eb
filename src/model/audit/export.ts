/**
 * The file format of an exported audit log: one entry per line, and the signed head of the chain in the last
 * line.
 *
 * Reading is strict. Each log has exactly one text, so every changed byte is noticed.
 */
import { fromBase64url } from '../../base/base64url.ts';
import { type Bytes, equalBytes, text, utf8 } from '../../base/bytes.ts';
import type { PublicSealKey } from '../seal-keys.ts';
import { type Anchor, ChainCheck, type Verdict } from './chain.ts';
import { type AuditEntry, encodeFields, readEntry, type Sha256, writeEntry } from './entry.ts';

/** The end of the chain at one time, signed by the authority. */
export interface SignedHead extends Anchor {
  readonly era: number;
  readonly revision: number;
  readonly wallMs: number;
  /** The public key of the signature, base64url. Its first 16 characters are the key id. */
  readonly key: string;
  /** Ed25519 over `encodeHeadForSigning`, in hex. */
  readonly signature: string;
}

const VERSION = 'holdfast-audit-head-1';
const KEY_ID_LENGTH = 16;

/** The bytes that are signed, in the encoding of entries. */
export function encodeHeadForSigning(head: Omit<SignedHead, 'signature'>): Bytes {
  const { seq, hash, era, revision, wallMs, key } = head;
  return encodeFields([VERSION, seq, hash, era, revision, wallMs, key]);
}

function writeHead({ seq, hash, era, revision, wallMs, key, signature }: SignedHead): string {
  return JSON.stringify({ head: { seq, hash, era, revision, wallMs, key, signature } });
}

function readHead(line: string): SignedHead | undefined {
  if (!line.startsWith('{"head":')) return undefined;
  try {
    const { head } = JSON.parse(line) as { head: SignedHead };
    const { seq, era, revision, wallMs, hash, key, signature } = head;
    const texts = [hash, key, signature].every((value) => typeof value === 'string');
    const numbers = [seq, era, revision, wallMs].every(Number.isSafeInteger);
    return texts && numbers && writeHead(head) === line ? head : undefined;
  } catch {
    return undefined;
  }
}

/** Writes the file. Every line ends with a line feed, including the last one. */
export function writeExport(entries: readonly AuditEntry[], head: SignedHead): string {
  return [...entries.map(writeEntry), writeHead(head), ''].join('\n');
}

export interface CheckOptions {
  readonly sha256: Sha256;
  /** Verifies an Ed25519 signature. Returns false if the signature is wrong or `key` is malformed. */
  readonly verify: (key: string, signed: Bytes, signature: Bytes) => boolean;
  /** The known keys of the authority. If absent, any key is accepted, and the signature proves no origin. */
  readonly keys?: readonly PublicSealKey[] | undefined;
  readonly expected?: readonly Anchor[] | undefined;
}

export interface CheckedExport extends Verdict {
  readonly signed: SignedHead | undefined;
}

/** Verifies an exported log. A missing head is a fault, because the end of the log may be missing, too. */
export function checkExport(file: Bytes, options: CheckOptions): CheckedExport {
  const lines = text(file).split('\n');
  // The text after the last line feed must be empty.
  const rest = lines.pop();
  const last = lines.at(-1);
  const head = last === undefined ? undefined : readHead(last);
  const anchors = [...(options.expected ?? []), ...(head ? [head] : [])];
  const check = new ChainCheck(options.sha256, anchors);
  const entries = head ? lines.slice(0, -1) : lines;
  const read: AuditEntry[] = [];
  for (const line of entries) {
    const entry = readEntry(line);
    if (entry) read.push(entry);
    if (entry) check.add(entry);
    else check.fail('its line is damaged');
    if (check.fault) break;
  }
  if (rest !== '') check.fail('the file ends in the middle of a line');
  if (!equalBytes(utf8([...lines, ''].join('\n')), file)) check.fail('the file is no plain text');
  if (!head) check.fail('the signed head is missing: the end was cut off');
  else checkHead(check, head, read.at(-1)?.seq ?? 0, options);
  return { ...check.end(), signed: head };
}

function checkHead(check: ChainCheck, head: SignedHead, last: number, options: CheckOptions): void {
  const wrong = wrongSignature(head, options);
  if (wrong !== undefined) check.fail(wrong, head.seq);
  if (head.seq < last) check.fail('the signed head is before it', head.seq + 1);
}

/** Returns what is wrong with the signature of the head; `undefined` if it is valid. */
function wrongSignature(
  head: SignedHead,
  { verify, keys }: Pick<CheckOptions, 'verify' | 'keys'>,
): string | undefined {
  const signature = fromHex(head.signature);
  if (
    !signature ||
    !fromBase64url(head.key) ||
    !verify(head.key, encodeHeadForSigning(head), signature)
  ) {
    return 'the signature of the head is wrong';
  }
  if (!keys || keys.some((key) => key.public === head.key)) return undefined;
  return `the head is signed with the key ${keyIdOf(head)}, which is not among those given`;
}

export function keyIdOf({ key }: SignedHead): string {
  return key.slice(0, KEY_ID_LENGTH);
}

/** Parses `SEQ:HASH`; `undefined` for anything else. */
export function readAnchor(input: string): Anchor | undefined {
  const [, seq, hash] = /^(\d{1,15}):([0-9a-f]{64})$/.exec(input) ?? [];
  return seq !== undefined && hash !== undefined ? { seq: Number(seq), hash } : undefined;
}

export function writeAnchor({ seq, hash }: Anchor): string {
  return `${seq}:${hash}`;
}

function fromHex(hex: string): Bytes | undefined {
  if (!/^(?:[0-9a-f]{2})+$/.test(hex)) return undefined;
  return Uint8Array.from(hex.match(/../g)!, (pair) => Number.parseInt(pair, 16));
}
