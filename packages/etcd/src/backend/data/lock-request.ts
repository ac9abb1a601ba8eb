/**
 * The storage format for lock requests. Holdfast's requests carry a description: one line of JSON,
 * followed by the request's value if it has one. Requests from other etcd clients don't have a
 * description and are always exclusive.
 */

import type { Identity, LockRequest, Mode } from 'holdfast';
import { type Bytes, parseObject, text, utf8 } from 'holdfast/internal';
import type { Compare, Header, KeyValue, Revision } from '../../kv/transaction.ts';
import { formatSessionId, type LockRequestKey, parseLockRequestKey } from './keys.ts';

export interface Description extends Partial<Identity> {
  readonly mode: Mode;
  readonly value?: string | undefined;
  /** The session's namespace. A forced release leaves its note there for the session to find. */
  readonly namespace?: string | undefined;
  readonly epochNumber?: number | undefined;
  readonly tokenOffset?: number | undefined;
  readonly generation?: number | undefined;
  readonly slot?: number | undefined;
  readonly sinceMs?: number | undefined;
  /**
   * When the request acquired the lock. Every rewrite of a description sets this, because only
   * holders are rewritten. It can be unset if the request never had to wait.
   */
  readonly heldSinceMs?: number | undefined;
}

export interface StoredLockRequest extends Omit<LockRequestKey, 'lease'> {
  readonly key: string;
  readonly kv: KeyValue;
  readonly description: Description;
}

const DESCRIPTION_START = utf8('{"holdfast":');
/** We don't parse longer lines, because another client could store JSON that takes seconds to parse. */
const LINE_BYTES_MAX = 16_384;
const IDENTITY_LENGTH_MAX = 500;
const NEWLINE = 0x0a;

export function encodeDescription(description: Description): Bytes {
  const { mode, value, holder, host, pid, generation, slot, sinceMs, heldSinceMs } = description;
  const line = JSON.stringify({
    holdfast: typeof mode === 'object' ? mode.permits : mode,
    holder: holder?.slice(0, IDENTITY_LENGTH_MAX),
    host: host?.slice(0, IDENTITY_LENGTH_MAX),
    pid,
    namespace: description.namespace || undefined,
    // The stored format calls this field `epoch`.
    epoch: description.epochNumber || undefined,
    tokenOffset: description.tokenOffset || undefined,
    generation,
    slot,
    sinceMs,
    heldSinceMs,
  });
  return utf8(value === undefined ? line : `${line}\n${value}`);
}

function decodeDescription(bytes: Bytes): Description | undefined {
  if (!DESCRIPTION_START.every((byte, at) => bytes[at] === byte)) return undefined;
  const head = bytes.subarray(0, LINE_BYTES_MAX);
  const end = head.indexOf(NEWLINE);
  const fields = parseObject(text(end < 0 ? head : head.subarray(0, end)));
  if (!fields) return undefined;
  return {
    mode: asMode(fields.holdfast),
    value: end < 0 ? undefined : text(bytes.subarray(end + 1)),
    ...asIdentity(fields),
    namespace: asText(fields.namespace) ?? '',
    epochNumber: asCount(fields.epoch) ?? 0,
    tokenOffset: asCount(fields.tokenOffset) ?? 0,
    generation: asCount(fields.generation),
    slot: asCount(fields.slot),
    sinceMs: asTime(fields.sinceMs),
    heldSinceMs: asTime(fields.heldSinceMs),
  };
}

/**
 * Parses a key and value as a lock request, or returns `undefined` if they're something else. An
 * election candidate's description is stored separately, so add it with `describeCandidate`.
 */
export function parseLockRequest(kv: KeyValue): StoredLockRequest | undefined {
  if (kv.lease === 0n) return undefined;
  const key = text(kv.key);
  const parsed = parseLockRequestKey(key);
  if (!parsed) return undefined;
  const { name, lease, isCandidate } = parsed;
  const description = isCandidate ? undefined : decodeDescription(kv.value);
  if (description) return { name, isCandidate, key, kv, description };
  if (lease !== kv.lease) return undefined;
  const value = isCandidate || kv.value.length > 0 ? text(kv.value) : undefined;
  return { name, isCandidate, key, kv, description: { mode: 'exclusive', value } };
}

/**
 * Adds an election candidate's description to its lock request. `kv` is the entry at
 * `candidateKey`.
 */
export function describeCandidate(
  lockRequest: StoredLockRequest,
  kv: KeyValue | undefined,
): StoredLockRequest {
  return {
    ...lockRequest,
    description: { ...(kv && decodeDescription(kv.value)), ...lockRequest.description },
  };
}

/**
 * Converts a stored lock request to the backend contract's format. A request without a description
 * is assumed to be from the current epoch.
 */
export function toLockRequest({ kv, description }: StoredLockRequest, header: Header): LockRequest {
  const present = header.tokenOffset ?? 0;
  const {
    namespace: _,
    epochNumber = header.epochNumber,
    tokenOffset = present,
    generation = 0,
    ...shown
  } = description;
  // Token offsets never decrease, so an offset above the current one must have been copied from
  // another cluster.
  const token = kv.createRevision + Math.min(tokenOffset, present);
  return { ...shown, token, generation, session: formatSessionId(kv.lease, epochNumber) };
}

export function createdAt(key: Bytes, revision: Revision): Compare {
  return { key, target: 'create', result: '=', value: revision };
}

export function unchanged({ key, modRevision }: Pick<KeyValue, 'key' | 'modRevision'>): Compare {
  return { key, target: 'mod', result: '=', value: modRevision };
}

function asIdentity({
  holder,
  host,
  pid,
}: Readonly<Record<string, unknown>>): Identity | undefined {
  const isComplete =
    typeof holder === 'string' && typeof host === 'string' && typeof pid === 'number';
  return isComplete ? { holder, host, pid } : undefined;
}

function asMode(field: unknown): Mode {
  if (typeof field === 'number') return { permits: field };
  return field === 'shared' ? field : 'exclusive';
}

function asText(field: unknown): string | undefined {
  return typeof field === 'string' ? field : undefined;
}

function asCount(field: unknown): number | undefined {
  return Number.isSafeInteger(field) && (field as number) >= 0 ? (field as number) : undefined;
}

/**
 * Validates a timestamp, because another client could store any number here, and formatting an
 * invalid date throws.
 */
function asTime(field: unknown): number | undefined {
  return typeof field === 'number' && !Number.isNaN(new Date(field).getTime()) ? field : undefined;
}
