/**
 * A planted bug: the client picks its own etcd lease IDs, so a duplicate request refers to the same
 * lease as the original.
 */
import type { CallOptions } from '../../../../packages/etcd/src/kv/contract.ts';
import type { Lease, LeaseRequest } from '../../../../packages/etcd/src/kv/lease.ts';
import { KvWrapper } from '../../../../packages/etcd/test/kv/kv-wrapper.ts';

let last = 0n;

export class OwnLeaseIds extends KvWrapper {
  override grantLease({ ttlMs }: LeaseRequest, options?: CallOptions): Promise<Lease> {
    return super.grantLease({ id: ++last, ttlMs }, options);
  }
}
