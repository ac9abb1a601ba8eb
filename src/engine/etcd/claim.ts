/**
 * The value of a claim: its holder, its time, and whether it is held or waits. Clients of etcd store an
 * empty value, so only the lease of their claims is known.
 */
import { type Bytes, binaryString, text, utf8 } from '../../base/bytes.ts';
import { parseObject } from '../../base/text.ts';
import type { Identity } from '../contract.ts';
import type { Header, KeyValue, LeaseId } from '../../kv/model/transaction.ts';
import type { Token } from '../../model/token.ts';
import { isReservedName, leaseOfClaim } from './keys.ts';

export interface ClaimRecord {
  readonly holder?: string | undefined;
  readonly host?: string | undefined;
  readonly pid?: number | undefined;
  /** When the claim was made, in ms, by the wall clock of its process. */
  readonly sinceMs?: number | undefined;
  /** When the claim became the holder. Absent while it waits. */
  readonly heldSinceMs?: number | undefined;
  /** The era and the token offset when the claim was made. Absent for 0. */
  readonly era?: number | undefined;
  readonly tokenOffset?: number | undefined;
  /** The claim has a second key for the lock-delay, which remains if the session is lost. */
  readonly delayed?: boolean | undefined;
}

/** A claim as other clients see it. */
export interface Claim extends ClaimRecord {
  readonly key: Bytes;
  readonly lease: LeaseId;
  /** Determines the order of claims. Plus the offset, it is the token. */
  readonly createRevision: number;
}

export interface ClaimState {
  readonly sinceMs: number;
  readonly era: number;
  readonly tokenOffset?: number | undefined;
  readonly heldSinceMs?: number | undefined;
  readonly delayed?: boolean | undefined;
}

/** Field names that a user's value in an election will not contain by accident. */
const HELD = 'holdfast-held';
const DELAYED = 'holdfast-delayed';
const HELD_FIELD = new RegExp(`[{,]"${HELD}":-?\\d`);
const OPENING_BRACE = 0x7b;
const TILDE = 0x7e;

/** Caches the last encoded claims of an identity, because each acquire needs two and formatting them is slow. */
interface Cache {
  /** The JSON of the identity, without the closing brace. */
  readonly json: string;
  /** The last values without `delayed`: of a waiting claim, and of a held one. */
  waits: Written | undefined;
  holds: Written | undefined;
}

interface Written {
  readonly sinceMs: number;
  readonly heldSinceMs: number | undefined;
  readonly era: number;
  readonly tokenOffset?: number | undefined;
  readonly value: Bytes;
}

const CACHES = new WeakMap<Identity, Cache>();

/** Claims of the same millisecond share one value. */
export function encodeClaim(identity: Identity, state: ClaimState): Bytes {
  const cache = cacheOf(identity);
  const { sinceMs, heldSinceMs, era, tokenOffset } = state;
  if (state.delayed) return write(cache, state);
  const last = heldSinceMs === undefined ? cache.waits : cache.holds;
  if (
    last?.sinceMs === sinceMs &&
    last.heldSinceMs === heldSinceMs &&
    last.era === era &&
    last.tokenOffset === tokenOffset
  )
    return last.value;
  const written = { sinceMs, heldSinceMs, era, tokenOffset, value: write(cache, state) };
  if (heldSinceMs === undefined) cache.waits = written;
  else cache.holds = written;
  return written.value;
}

function write(cache: Cache, state: ClaimState): Bytes {
  let json = `${cache.json},"since":${state.sinceMs}`;
  if (state.heldSinceMs !== undefined) json += `,"${HELD}":${state.heldSinceMs}`;
  if (state.era > 0) json += `,"era":${state.era}`;
  if (state.tokenOffset) json += `,"tokenOffset":${state.tokenOffset}`;
  if (state.delayed) json += `,"${DELAYED}":true`;
  return utf8(`${json}}`);
}

function cacheOf(identity: Identity): Cache {
  let cache = CACHES.get(identity);
  if (!cache) {
    const { holder, host, pid } = identity;
    const json = JSON.stringify({ holder, host, pid }).slice(0, -1);
    cache = { json, waits: undefined, holds: undefined };
    CACHES.set(identity, cache);
  }
  return cache;
}

export function decodeClaim(value: Bytes): ClaimRecord {
  const record = parseObject(text(value));
  if (!record) return {};
  const textOf = (field: unknown): string | undefined =>
    typeof field === 'string' ? field : undefined;
  const numberOf = (field: unknown): number | undefined =>
    typeof field === 'number' ? field : undefined;
  return {
    holder: textOf(record.holder),
    host: textOf(record.host),
    pid: numberOf(record.pid),
    sinceMs: numberOf(record.since),
    heldSinceMs: numberOf(record[HELD]),
    era: numberOf(record.era),
    tokenOffset: numberOf(record.tokenOffset),
    delayed: record[DELAYED] === true,
  };
}

/**
 * Whether this key is a claim in the line of `prefix`, and not other data. The second key of a lock-delay counts only if the claim
 * was held, because a waiter that was lost has not used the resource.
 */
export function isClaim(prefix: Bytes, kv: KeyValue): boolean {
  if (kv.lease === 0n || !hasClaimForm(prefix, kv)) return false;
  const isNamedByLease = leaseOfClaim(prefix, kv.key) === kv.lease;
  if (isNamedByLease && !isDelayKey(prefix, kv)) return true;
  // A detached claim is attached to a different lease than its key names. The value is matched, not parsed: servers run
  // this check too, and a client can store JSON that takes a second to parse.
  return kv.value[0] === OPENING_BRACE && HELD_FIELD.test(text(kv.value));
}

/** Whether a claim could have this key. */
export function hasClaimForm(prefix: Bytes, { key }: KeyValue): boolean {
  // Except for locks and elections, claims are below a reserved prefix, where their keys have other forms.
  return leaseOfClaim(prefix, key) !== undefined || isReservedName(binaryString(prefix));
}

/** Whether this key is the second one of a claim with a lock-delay. */
export function isDelayKey(prefix: Bytes, { key }: KeyValue): boolean {
  return key.includes(TILDE, prefix.length);
}

export function toClaim(kv: KeyValue): Claim {
  return {
    ...decodeClaim(kv.value),
    key: kv.key,
    lease: kv.lease,
    createRevision: kv.createRevision,
  };
}

export function claimToken(kv: KeyValue, header: Header): Token {
  return recordedToken(decodeClaim(kv.value), kv.createRevision, header);
}

/** The token of a claim, with the offset at which it was made. Clients of etcd record none, and use the current one. */
export function recordedToken(
  record: ClaimRecord,
  createRevision: number,
  { tokenOffset: current = 0 }: Header,
): Token {
  const recorded = record.tokenOffset ?? (record.sinceMs === undefined ? current : 0);
  // An offset never falls, so a higher one was copied from another store.
  return createRevision + Math.min(recorded, current);
}

export function describeClaim(claim: ClaimRecord & { readonly lease?: LeaseId }): string {
  const who = claim.holder ?? (claim.lease ? `lease ${claim.lease.toString(16)}` : 'unknown');
  const since = claim.heldSinceMs ?? claim.sinceMs;
  return since === undefined ? who : `${who} since ${new Date(since).toISOString()}`;
}
