/**
 * Lease types. A lease has a time to live (TTL), and its keys are deleted when it expires or is
 * revoked. That's how locks expire.
 */

import { HoldfastError } from 'holdfast';
import type { Header, LeaseId } from './transaction.ts';

export interface LeaseRequest {
  /** etcd rounds this up to whole seconds, and raises it to the cluster's minimum. */
  readonly ttlMs: number;
  /**
   * The backend leaves this out, so that etcd picks the ID. Otherwise, a delayed copy of the
   * request could bring an expired lease back to life, which `npm run prove -- late` demonstrates.
   */
  readonly id?: LeaseId;
}

export interface Lease {
  readonly header: Header;
  readonly id: LeaseId;
  /** The time that was left when etcd handled the request. */
  readonly ttlMs: number;
}

/** Formats a lease ID the way etcd's lock and election keys do: lowercase hex without padding. */
export function leaseHex(id: LeaseId): string {
  return id.toString(16);
}

export function leaseNotFound(id: LeaseId): HoldfastError {
  return new HoldfastError(
    'lease-not-found',
    `Lease ${leaseHex(id)} doesn't exist. It may have expired or been revoked.`,
  );
}
