/**
 * Picks lease IDs in the client, so a duplicate request refers to the same lease as the original.
 */
import type { CallOptions } from '../../../../packages/etcd/src/kv/contract.ts';
import type {
  LeaseGrant,
  LeaseGrantRequest,
} from '../../../../packages/etcd/src/kv/model/lease.ts';
import { KvWrapper } from '../../../../packages/etcd/test/kv/kv-wrapper.ts';

let last = 0n;

export class OwnLeaseIds extends KvWrapper {
  override grantLease({ ttlMs }: LeaseGrantRequest, options?: CallOptions): Promise<LeaseGrant> {
    return super.grantLease({ id: ++last, ttlMs }, options);
  }
}
