/**
 * Defines the key layout. Lock queues follow etcd's convention, so `etcdctl lock` and Go's
 * `concurrency` package wait in the same queues as our clients.
 *
 *   orders/42/7a3f                         an etcd client's lock request, named after its lease
 *   orders/42/51c0-1                       our lock request, described by its value (`lock-request.ts`)
 *   orders/42/51c0-c2                      a candidate, holding its proclaimed value as etcd clients expect
 *   orders/42.holdfast/candidate/51c0-c2   that candidate's description
 *   <namespace>.holdfast/session/51c0/…    a session's sequence (`session/sequence.ts`) and forced-release notes
 *
 * All of these keys are deleted along with their lease. Records are stored as plain keys and
 * values.
 */

import type { SessionId } from 'holdfast/backend';
import { type Bytes, utf8 } from 'holdfast/internal';
import { leaseHex } from '../../kv/lease.ts';
import { type KeyRange, prefixRange } from '../../kv/range.ts';
import type { LeaseId } from '../../kv/transaction.ts';

const LOCK_REQUEST_PART = /^([0-9a-f]{1,16})(?:-(c?)\d+)?$/;

export interface LockRequestKey {
  readonly name: string;
  /**
   * The lease that created the lock request. If the request is moved to another session, it keeps
   * this key but is attached to a different lease.
   */
  readonly lease: LeaseId;
  readonly isCandidate: boolean;
}

/**
 * Returns the key range for a lock's queue. The range also includes nested lock names and any
 * unrelated keys with the same prefix.
 */
export function queueRange(name: string): KeyRange {
  return prefixRange(utf8(`${name}/`));
}

export function lockRequestKey(
  { name, lease, isCandidate }: LockRequestKey,
  number: number,
): string {
  return `${name}/${leaseHex(lease)}-${isCandidate ? 'c' : ''}${number}`;
}

/** Parses a lock request's key. Returns `undefined` if the key doesn't have that format. */
export function parseLockRequestKey(key: string): LockRequestKey | undefined {
  const slash = key.lastIndexOf('/');
  const match = slash > 0 && LOCK_REQUEST_PART.exec(key.slice(slash + 1));
  if (!match || isInternalKey(key)) return undefined;
  return {
    name: key.slice(0, slash),
    lease: BigInt(`0x${match[1]}`),
    isCandidate: match[2] === 'c',
  };
}

/** Returns the key that holds an election candidate's description, given its lock request's key. */
export function candidateKey(lockRequest: string): string {
  const slash = lockRequest.lastIndexOf('/');
  return `${lockRequest.slice(0, slash)}.holdfast/candidate${lockRequest.slice(slash)}`;
}

/**
 * Returns whether a key is for Holdfast's own bookkeeping, rather than a lock request or a record.
 */
export function isInternalKey(key: string): boolean {
  return /\.holdfast\/(session|candidate)\/|^\.holdfast\/(epoch|backend-id)$|\0/.test(key);
}

export function sessionKey(namespace: string, lease: LeaseId, rest: string): Bytes {
  return utf8(`${namespace}.holdfast/session/${leaseHex(lease)}/${rest}`);
}

/** The key of a note about a forced release, or the prefix of all notes for one lease. */
export function noteKey(namespace: string, lease: LeaseId, note = ''): Bytes {
  return sessionKey(namespace, lease, `broken/${note}`);
}

/**
 * Builds a session ID. It includes the epoch number so that any process can recognize a session
 * from an older epoch.
 */
export function formatSessionId(lease: LeaseId, epochNumber: number): SessionId {
  return epochNumber === 0 ? leaseHex(lease) : `${leaseHex(lease)}-${epochNumber}`;
}

/** Parses a session ID. The lease is 0 if the ID doesn't contain one. */
export function parseSessionId(id: SessionId): {
  readonly lease: LeaseId;
  readonly epochNumber: number;
} {
  const [, hex = '0', epochNumber = '0'] = /^([0-7]?[0-9a-f]{1,15})(?:-(\d+))?$/.exec(id) ?? [];
  return { lease: BigInt(`0x${hex}`), epochNumber: Number(epochNumber) };
}
