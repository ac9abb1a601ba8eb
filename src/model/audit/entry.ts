/**
 * The entries of the audit log, and the encoding from which their hashes are computed.
 *
 * Each entry contains the hash of the previous one, so the newest hash covers the whole log. The encoding is
 * a list of fields. Each field is a length (four bytes, big-endian) and then the value in UTF-8, with numbers
 * in decimal:
 *
 *   holdfast-audit-1  seq  wallMs  era  revision  server  user  tenant  certificate  address
 *   act  subject  outcome  reason  times  of  previous
 *
 * Different entries have different encodings, and a verifier needs only a few lines in any language.
 */
import { type Bytes, concatBytes, putUint32, text, toHex, utf8 } from '../../base/bytes.ts';

/** `unknown`: the act has begun, or its answer was lost. A later entry with `of` may give the outcome. */
export type AuditOutcome = 'done' | 'refused' | 'unknown';

const AUDIT_OUTCOMES: readonly AuditOutcome[] = ['done', 'refused', 'unknown'];

/** The client that acted, as far as the server knows. Unknown fields are empty. */
export interface AuditActor {
  readonly user: string;
  readonly tenant: string;
  /** Common name of the client's certificate, if one was verified. */
  readonly certificate: string;
  readonly address: string;
}

/** An audited act that has no place in the chain yet. */
export interface AuditAct extends AuditActor {
  /** On the wall clock of the server. The clocks of several servers may differ. */
  readonly wallMs: number;
  /** The name of the act, such as `user.add`. */
  readonly act: string;
  readonly subject: string;
  readonly outcome: AuditOutcome;
  readonly reason: string;
  /** How many equal acts this entry stands for. */
  readonly times: number;
  /** The entry that recorded the start of this act; 0 if there is none. */
  readonly of: number;
}

export interface AuditEntry extends AuditAct {
  /** 1, 2, 3 …, without a gap. */
  readonly seq: number;
  readonly era: number;
  /** The revision of the store when the entry was made. The entry itself is stored in a later one. */
  readonly revision: number;
  /** The name of the server that wrote it. */
  readonly server: string;
  /** The hash of the previous entry, in hex; zeros in the first entry. */
  readonly previous: string;
  readonly hash: string;
}

export type Sha256 = (bytes: Bytes) => Bytes;

/** The fields of an entry that depend on its place in the chain. */
export interface AuditPlace {
  readonly seq: number;
  readonly era: number;
  readonly revision: number;
  readonly server: string;
  readonly previous: string;
}

const VERSION = 'holdfast-audit-1';
export const NO_HASH: string = '0'.repeat(64);
/** Recorded when the era rises. Entries that the former era wrote after this point are in another chain. */
export const ERA_ACT = 'era.begin';
/** Recorded in place of entries that were removed. */
export const PRUNE_ACT = 'audit.prune';

export const UNKNOWN_ACTOR: AuditActor = { user: '', tenant: '', certificate: '', address: '' };

export function encodeFields(fields: readonly (string | number)[]): Bytes {
  const parts: Bytes[] = [];
  for (const field of fields) {
    const value = utf8(String(field));
    const length = new Uint8Array(4);
    putUint32(length, 0, value.length);
    parts.push(length, value);
  }
  return concatBytes(...parts);
}

/** The bytes from which the hash of an entry is computed. */
export function canonical(entry: Omit<AuditEntry, 'hash'>): Bytes {
  const { seq, wallMs, era, revision, server, user, tenant, certificate, address } = entry;
  const { act, subject, outcome, reason, times, of, previous } = entry;
  return encodeFields([
    ...[VERSION, seq, wallMs, era, revision, server, user, tenant, certificate, address],
    ...[act, subject, outcome, reason, times, of, previous],
  ]);
}

/** Adds an act to the chain. Texts are truncated, so that clients cannot make entries long. */
export function linked(act: AuditAct, place: AuditPlace, sha256: Sha256): AuditEntry {
  const entry = {
    seq: place.seq,
    wallMs: Math.floor(act.wallMs),
    era: place.era,
    revision: place.revision,
    server: short(place.server, NAME_LENGTH_MAX),
    user: short(act.user, NAME_LENGTH_MAX),
    tenant: short(act.tenant, NAME_LENGTH_MAX),
    certificate: short(act.certificate, NAME_LENGTH_MAX),
    address: short(act.address, NAME_LENGTH_MAX),
    act: act.act,
    subject: short(act.subject),
    outcome: act.outcome,
    reason: short(act.reason),
    times: act.times,
    of: act.of,
    previous: place.previous,
  };
  return { ...entry, hash: toHex(sha256(canonical(entry))) };
}

const NAME_LENGTH_MAX = 128;
const TEXT_LENGTH_MAX = 512;

/**
 * Truncates a text. Returns a copy, so that the longer text does not stay in memory. Also replaces lone surrogates:
 * UTF-8 cannot encode them, so different texts would have the same hash.
 */
export function short(value: string, lengthMax: number = TEXT_LENGTH_MAX): string {
  const cut = value.length <= lengthMax ? value : `${value.slice(0, lengthMax - 1)}…`;
  return text(utf8(cut));
}

/** One line of JSON without a line feed. Equal entries have equal lines. */
export function writeEntry(entry: AuditEntry): string {
  const { seq, wallMs, era, revision, server, user, tenant, certificate, address } = entry;
  const { act, subject, outcome, reason, times, of, previous, hash } = entry;
  const who = { server, user, tenant, certificate, address };
  const what = { act, subject, outcome, reason, times, of };
  return JSON.stringify({ seq, wallMs, era, revision, ...who, ...what, previous, hash });
}

const NUMBERS = ['seq', 'wallMs', 'era', 'revision', 'times', 'of'] as const;
const TEXTS = [
  ...(['server', 'user', 'tenant', 'certificate', 'address'] as const),
  ...(['act', 'subject', 'outcome', 'reason', 'previous', 'hash'] as const),
];

/** Returns `undefined` for every line that `writeEntry` does not write. */
export function readEntry(line: string): AuditEntry | undefined {
  let entry: AuditEntry;
  try {
    entry = JSON.parse(line) as AuditEntry;
  } catch {
    return undefined;
  }
  return isEntry(entry) && writeEntry(entry) === line ? entry : undefined;
}

function isEntry(value: unknown): value is AuditEntry {
  const entry = Object(value) as Record<string, unknown>;
  return (
    NUMBERS.every((name) => Number.isSafeInteger(entry[name]) && (entry[name] as number) >= 0) &&
    TEXTS.every((name) => typeof entry[name] === 'string' && isWhole(entry[name] as string)) &&
    AUDIT_OUTCOMES.includes(entry.outcome as AuditOutcome)
  );
}

function isWhole(value: string): boolean {
  return !/\p{Surrogate}/u.test(value);
}
