/** Conformance cases that a real etcd cannot pass, with the reason. */

/** The shape that the conformance suite reads; stores do not import it. */
export type EtcdSkip = { readonly reason: string } & (
  | { readonly needs: readonly ('clock' | 'quota' | 'operator')[] }
  | { readonly cases: readonly string[] }
);

export const CONFORMANCE_SKIPS: readonly EtcdSkip[] = [
  { reason: 'time is the cluster’s own clock, which no test moves', needs: ['clock'] },
  { reason: 'space is the quota of the cluster, set when it starts', needs: ['quota'] },
  {
    reason:
      'etcd before 3.4.34 and 3.5.18 loses the delete at the compact revision (etcd-io/etcd#18089)',
    cases: ['a watch from the compact revision gets the delete of that revision'],
  },
  { reason: 'operators have etcdctl', needs: ['operator'] },
];
