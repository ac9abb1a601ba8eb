/** Shows the claims on a lock to operators, and lets them release a lock by force. */
import { type Bytes, binaryString, utf8 } from '../../../base/bytes.ts';
import { crc32c } from '../../../base/checksum.ts';
import { SharedReads } from '../../../base/shared-reads.ts';
import { HoldfastError, invalidArgument } from '../../../model/errors.ts';
import { type LeaseInfo, leaseHex } from '../../../kv/model/lease.ts';
import type { OptionNames } from '../../../model/options.ts';
import type { Token } from '../../../model/token.ts';
import type { Compare, KeyValue, Operation, Revision } from '../../../kv/model/transaction.ts';
import { type Authority, retryUntilAnswered } from '../authority/authority.ts';
import { forcedReleaseKey } from '../../../engine/etcd/keys.ts';
import { applyOnceWithin } from '../../apply-once.ts';
import { type ClientContext, withWaitOptions } from '../../context.ts';
import { type Interruption, WAIT_OPTIONS, type WaitOptions } from '../../limits.ts';
import { jsonable } from '../../jsonable.ts';
import type { Session } from '../../session/session.ts';
import { type Claim, claimToken, isClaim, isDelayKey, toClaim } from '../../../engine/etcd/claim.ts';
import { hasCreateRevision, type Line } from './line.ts';
import { type ClaimsRead, readClaims } from '../../../engine/etcd/read-claims.ts';

export interface ClaimStatus extends Claim {
  readonly token: Token;
  /** The position in the line. The holder has 0. */
  readonly position: number;
  /** The remaining time of its lease. Absent if the lease has ended meanwhile. */
  readonly ttlLeftMs?: number | undefined;
}

export interface LineReport {
  readonly holder: ClaimStatus | undefined;
  readonly waiters: readonly ClaimStatus[];
  /** The holder and the waiters, in order. */
  readonly claims: readonly ClaimStatus[];
}

export interface ForceReleaseOptions extends WaitOptions {
  /** The error of the former holder contains this text. */
  readonly reason: string;
  /** The operator, for the same error. Default: the holder name of this client. */
  readonly by?: string | undefined;
}

const FORCE_RELEASE_OPTIONS: OptionNames<ForceReleaseOptions> = {
  ...WAIT_OPTIONS,
  reason: 'string',
  by: 'string',
};

/** Returns the claims in order, with the remaining time of their leases. */
export async function inspectLine(
  context: ClientContext,
  prefix: Bytes,
  options: WaitOptions = {},
): Promise<LineReport> {
  const { authority } = context;
  return await withWaitOptions(context, options, async (interruption) => {
    const line = await retryUntilAnswered(
      authority,
      () => readLine(authority, prefix),
      interruption,
    );
    const readTtl = async (claim: ClaimStatus): Promise<ClaimStatus> => {
      if (claim.lease === 0n) return claim;
      const readLease = (): Promise<LeaseInfo> => authority.engine.leaseInfo(claim.lease);
      const ttlLeftMs = await remainingTtl(() =>
        retryUntilAnswered(authority, readLease, interruption),
      );
      return jsonable({ ...claim, ttlLeftMs });
    };
    const found = claimStatuses(line, (kv) => isClaim(prefix, kv));
    const claims = await Promise.all(found.map(readTtl));
    return { holder: claims[0], waiters: claims.slice(1), claims };
  });
}

export function readLine(
  { engine }: Pick<Authority, 'engine'>,
  prefix: Bytes,
): Promise<ClaimsRead> {
  return readClaims((request) => engine.txn(request), prefix);
}

const SHARED_READS = new WeakMap<Session, SharedReads<ClaimStatus[]>>();

/**
 * Reads the holder and the number of claims ahead of a waiter. Waiters share their reads, because each would otherwise
 * read the whole line.
 */
export async function readClaimsAhead(
  { session, prefix, blocks }: Line,
  createRevision: Revision,
): Promise<{ readonly holder: ClaimStatus | undefined; readonly ahead: number }> {
  const reads = SHARED_READS.get(session) ?? new SharedReads();
  SHARED_READS.set(session, reads);
  const claims = await reads.get(binaryString(prefix), async () =>
    claimStatuses(await session.call(() => readLine(session.authority, prefix)), blocks),
  );
  const ahead = claims.findLastIndex((claim) => claim.createRevision < createRevision) + 1;
  return { holder: ahead > 0 ? claims[0] : undefined, ahead };
}

function claimStatuses(
  { kvs, header }: ClaimsRead,
  counts: (kv: KeyValue) => boolean,
): ClaimStatus[] {
  return withoutDelayClaims(kvs.filter(counts)).map((kv, position) =>
    jsonable({ ...toClaim(kv), token: claimToken(kv, header), position }),
  );
}

async function remainingTtl(
  readLease: () => Promise<{ readonly remainingTtlMs: number }>,
): Promise<number | undefined> {
  try {
    return (await readLease()).remainingTtlMs;
  } catch (error) {
    if (HoldfastError.is(error, 'lease-not-found')) return undefined;
    throw error;
  }
}

/** A claim with a lock-delay has two keys, which were created at the same revision. */
function withoutDelayClaims(kvs: readonly KeyValue[]): KeyValue[] {
  return kvs.filter((kv, i) => kvs[i - 1]?.createRevision !== kv.createRevision);
}

/** The revision alone is not unique: one session may create claims on several locks at one revision. */
function noteName({ key, createRevision }: KeyValue): string {
  return `${createRevision}/${crc32c(key).toString(16)}`;
}

interface ReleaseRequest {
  readonly compare: readonly Compare[];
  readonly success: readonly Operation[];
}

/** Leaves out the note for the holder if the store has no room for it. */
export async function sendRelease<T>(
  request: ReleaseRequest,
  send: (request: ReleaseRequest) => Promise<T>,
): Promise<T> {
  try {
    return await send(request);
  } catch (error) {
    if (!HoldfastError.is(error, 'no-space')) throw error;
    return await send({
      ...request,
      success: request.success.filter(({ type }) => type === 'delete'),
    });
  }
}

/** The transaction that deletes all keys of one claim, and tells its holder why. */
export function releaseRequest(
  { namespace }: Pick<Authority, 'namespace'>,
  prefix: Bytes,
  keys: readonly KeyValue[],
  why: { readonly reason: string; readonly by: string },
): ReleaseRequest {
  const notes = keys
    .filter((kv) => kv.lease !== 0n && !isDelayKey(prefix, kv))
    .map((kv): Operation => {
      const note = { key: binaryString(kv.key), revision: kv.createRevision, ...why };
      const key = forcedReleaseKey(namespace, leaseHex(kv.lease), noteName(kv));
      return { type: 'put', key, value: utf8(JSON.stringify(note)), lease: kv.lease };
    });
  return {
    compare: keys.map((kv) => hasCreateRevision(kv.key, kv.createRevision)),
    success: [...keys.map(({ key }): Operation => ({ type: 'delete', key })), ...notes],
  };
}

/**
 * Deletes the first claim, and leaves a note under its lease, from which the holder learns the reason.
 * Compares the create revision, so that a new holder keeps its claim. Returns false if nothing was deleted.
 */
export function forceRelease(
  context: ClientContext,
  prefix: Bytes,
  options: ForceReleaseOptions,
): Promise<boolean> {
  if (typeof options?.reason !== 'string') {
    const text = 'forceRelease({ reason }): give the reason, which the holder gets with its error';
    return Promise.reject(invalidArgument(text));
  }
  const release = (interruption: Interruption): Promise<boolean> =>
    releaseFirst(context, prefix, options, interruption);
  return withWaitOptions(context, options, release, FORCE_RELEASE_OPTIONS);
}

async function releaseFirst(
  context: ClientContext,
  prefix: Bytes,
  options: ForceReleaseOptions,
  interruption: Interruption,
): Promise<boolean> {
  const { authority, identity } = context;
  const line = await retryUntilAnswered(authority, () => readLine(authority, prefix), interruption);
  const kvs = line.kvs.filter((kv) => isClaim(prefix, kv));
  const first = kvs[0];
  if (!first) return false;
  const same = kvs.filter((kv) => kv.createRevision === first.createRevision);
  const why = { reason: options.reason, by: options.by ?? identity.holder };
  try {
    const request = releaseRequest(authority, prefix, same, why);
    const { applied } = await sendRelease(request, (one) =>
      applyOnceWithin(context, one, interruption),
    );
    return applied;
  } catch (error) {
    if (HoldfastError.is(error, 'lease-not-found')) return false;
    throw error;
  }
}
