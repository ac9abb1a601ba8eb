/**
 * Lease types. A lease has a time to live (TTL), and its keys are deleted when it expires or is
 * revoked. That's how locks expire. The embedded stores implement this in `mvcc/lease-manager.ts`.
 */

import type { Random } from 'holdfast/backend';
import type { Bytes } from 'holdfast/internal';
import type { KeyRange } from './range.ts';
import type { Header, LeaseId } from './transaction.ts';

export interface LeaseGrantRequest {
  /** If it is 0n or absent, the server chooses an id. */
  readonly id?: LeaseId;
  /** Raised to the minimum of the kv. The answer has the granted TTL. */
  readonly ttlMs: number;
}

export interface LeaseGrant {
  readonly header: Header;
  readonly id: LeaseId;
  readonly ttlMs: number;
}

export interface LeaseRenewal {
  readonly header: Header;
  readonly id: LeaseId;
  /** The remaining time, counted from when the server handled the renewal. */
  readonly ttlMs: number;
}

export interface LeaseInfo {
  readonly header: Header;
  readonly id: LeaseId;
  readonly grantedTtlMs: number;
  readonly remainingTtlMs: number;
  /** The attached keys in key order, if they were requested. */
  readonly keys?: readonly Bytes[];
}

/** Selects the keys that `leaseInfo` returns. */
export interface LeaseKeysRequest {
  readonly keys?: boolean;
  /**
   * Asks for only the first key in each of these ranges, so the cost does not depend on how many keys the lease has. An
   * kv that does not support this returns all keys.
   */
  readonly firstIn?: readonly KeyRange[];
}

export const LEASE_ID_MAX: LeaseId = 2n ** 63n - 1n;

/** The longest TTL in etcd, 9,000,000,000 s, in milliseconds. */
export const LEASE_TTL_MS_MAX = 9_000_000_000_000;

/** The lease id as in the keys of locks and elections: lower-case hex without padding. */
export function leaseHex(id: LeaseId): string {
  return id.toString(16);
}

export function randomLeaseId(random: Random): LeaseId {
  const high = BigInt(random.integer(0, 2 ** 31));
  return (high << 32n) + BigInt(random.integer(0, 2 ** 32)) || 1n;
}
