/**
 * Finds all locks with their holders and waiters by parsing keys. The layouts are those of `authority/keys.ts`:
 *
 *   orders/42/7a3f                           a lock, or an election whose value is what it proclaims
 *   orders/42.holdfast/read-write/w/7a3f     and r/
 *   orders/42.holdfast/semaphore/permit/0    and line/
 *   .holdfast/group/<name>/…
 *   .holdfast/candidate/<name>/7a3f          the client behind a claim of an election
 *
 * Claims whose keys share a prefix form a line. So the locks of `etcdctl` and of other clients are
 * found, too.
 */
import { type Bytes, text } from '../../base/bytes.ts';
import { decodeComponent } from '../../base/url.ts';
import { leaseHex } from '../../kv/model/lease.ts';
import type { KeyValue, LeaseId } from '../../kv/model/transaction.ts';
import { type ClaimRecord, decodeClaim } from './claim.ts';
import { isReservedName, parseClaimName } from './keys.ts';

export const KINDS = ['lock', 'election', 'read-write lock', 'semaphore', 'group'] as const;
export type Kind = (typeof KINDS)[number];

export interface Claim {
  /** The whole key, as text. */
  readonly key: string;
  /** The key without the prefix of its line. */
  readonly rest: string;
  readonly lease: LeaseId;
  readonly createRevision: number;
  readonly record: ClaimRecord;
  /** The value that a leader proclaims or a group member gives itself, shortened. */
  readonly value: string;
}

/** The holders and waiters of one lock, election, semaphore or group. */
export interface Line {
  /** The prefix that the keys of its claims share. */
  readonly prefix: string;
  readonly kind: Kind;
  readonly name: string;
  readonly holders: readonly Claim[];
  /** In order of arrival. */
  readonly waiters: readonly Claim[];
}

interface ClaimKey {
  readonly prefix: string;
  readonly kind: Kind;
  readonly name: string;
  readonly rest: string;
}

const SHARED_LOCK_KEY = /^((.+?)\.holdfast\/(read-write|semaphore)\/)(.+)$/s;
const GROUP_KEY = /^((.*?)\.holdfast\/group\/([^/]+)\/)(.+)$/s;

/** Undefined if the key is no claim. */
export function parseClaimKey({ key: bytes, lease, value }: KeyValue): ClaimKey | undefined {
  const key = text(bytes);
  const shared = SHARED_LOCK_KEY.exec(key);
  if (shared) {
    const [, prefix = '', name = '', recipe, rest = ''] = shared;
    return { prefix, kind: recipe === 'semaphore' ? recipe : 'read-write lock', name, rest };
  }
  const group = GROUP_KEY.exec(key);
  if (group) {
    const [, prefix = '', namespace = '', name = '', rest = ''] = group;
    return { prefix, kind: 'group', name: namespace + decodeComponent(name), rest };
  }
  const prefix = key.slice(0, key.lastIndexOf('/') + 1);
  const rest = key.slice(prefix.length);
  const name = prefix.slice(0, -1);
  const named = parseClaimName(rest);
  if (name === '' || named === undefined || lease === 0n || isReservedName(name)) return undefined;
  // A detached claim is attached to a different lease than its key names.
  if (named !== lease && decodeClaim(value).heldSinceMs === undefined) return undefined;
  return { prefix, kind: 'lock', name, rest };
}

/** The key in which a candidate of an election names its client. */
const CANDIDATE_KEY = /^(.*?)\.holdfast\/candidate\/([^/]+)\/(.+)$/s;

interface Candidate {
  /** The key of its claim. */
  readonly claim: string;
  readonly record: ClaimRecord;
}

function parseCandidate(key: string, value: Bytes): Candidate | undefined {
  const [, namespace = '', name = '', claim = ''] = CANDIDATE_KEY.exec(key) ?? [];
  if (claim === '') return undefined;
  const line = `${namespace}${decodeComponent(name)}/`;
  return { claim: line + claim, record: decodeClaim(value) };
}

/** An index of claims by key, from which the lines are built. */
export class Claims {
  readonly #claims = new Map<string, { readonly parsed: ClaimKey; readonly claim: Claim }>();
  readonly #candidates = new Map<string, Candidate>();

  /** Whether `put` needs this key with its value. */
  static isRelevant(kv: KeyValue): boolean {
    return CANDIDATE_KEY.test(text(kv.key)) || parseClaimKey(kv) !== undefined;
  }

  put(kv: KeyValue): void {
    const key = text(kv.key);
    const candidate = parseCandidate(key, kv.value);
    if (candidate) this.#candidates.set(key, candidate);
    const parsed = parseClaimKey(kv);
    if (!parsed) {
      this.#claims.delete(key);
      return;
    }
    const { lease, createRevision } = kv;
    const value = shortText(kv.value);
    const record = decodeClaim(kv.value);
    const claim = { key, rest: parsed.rest, lease, createRevision, record, value };
    this.#claims.set(key, { parsed, claim });
  }

  remove(key: string): void {
    this.#claims.delete(key);
    this.#candidates.delete(key);
  }

  lines(): Line[] {
    const candidates = new Map(
      [...this.#candidates.values()].map(({ claim, record }) => [claim, record]),
    );
    const found = new Map<string, { parsed: ClaimKey; claims: Claim[]; isElection: boolean }>();
    for (const { parsed, claim } of this.#claims.values()) {
      const record = candidates.get(claim.key);
      const line = found.get(parsed.prefix) ?? { parsed, claims: [], isElection: false };
      line.claims.push(record ? { ...claim, record } : claim);
      line.isElection ||= record !== undefined || isProclamation(parsed.kind, claim);
      found.set(parsed.prefix, line);
    }
    return [...found.values()].map(({ parsed, claims, isElection }) => {
      const { prefix, name } = parsed;
      const kind = isElection ? 'election' : parsed.kind;
      return { prefix, name, kind, ...splitLine(kind, claims) };
    });
  }
}

/**
 * Whether a claim of another client belongs to an election. Our claims hold a record; other clients
 * write nothing for a lock, and the proclaimed value for an election.
 */
function isProclamation(kind: Kind, { record, value }: Claim): boolean {
  return kind === 'lock' && value !== '' && record.sinceMs === undefined;
}

/** Splits the claims of one line into holders and waiters. */
function splitLine(
  kind: Kind,
  unordered: readonly Claim[],
): { holders: readonly Claim[]; waiters: readonly Claim[] } {
  const claims = unordered
    .toSorted((a, b) => a.createRevision - b.createRevision)
    // A claim with a lock delay has two keys, created in one revision.
    .filter((claim, i, all) => kind === 'group' || !isSecondKey(claim, all[i - 1]));
  const count = holdersIn(kind, claims);
  if (typeof count === 'number') {
    return { holders: claims.slice(0, count), waiters: claims.slice(count) };
  }
  return { holders: claims.filter(count), waiters: claims.filter((claim) => !count(claim)) };
}

function isSecondKey(claim: Claim, before: Claim | undefined): boolean {
  return before?.createRevision === claim.createRevision;
}

/** Returns the number of holders at the head of the line, or a predicate that selects the holders. */
function holdersIn(kind: Kind, claims: readonly Claim[]): number | ((claim: Claim) => boolean) {
  if (kind === 'group') return claims.length;
  if (kind === 'semaphore') return ({ rest }) => rest.startsWith('permit/');
  if (kind !== 'read-write lock') return Math.min(1, claims.length);
  const writer = claims.findIndex(({ rest }) => rest.startsWith('w/'));
  return writer === -1 ? claims.length : Math.max(1, writer);
}

function shortText(value: Bytes): string {
  return value.length > 200 ? `${text(value.subarray(0, 200))}…` : text(value);
}

/** Names the client behind a claim: `api-7 (host 4711)`. Another client is named by its value or lease. */
export function claimantName({
  record,
  lease,
  value,
}: Pick<Claim, 'record' | 'lease' | 'value'>): string {
  const { holder, host, pid } = record;
  if (holder === undefined) return value === '' ? `lease ${leaseHex(lease)}` : value;
  const where = [host, pid].filter((part) => part !== undefined && part !== '').join(' ');
  return where === '' || holder.includes(String(pid)) ? holder : `${holder} (${where})`;
}
