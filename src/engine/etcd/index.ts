/** The etcd engine. */
export type { Endpoint, EtcdConfig, EtcdOptions } from '../../kv/etcd/config.ts';
export { openEtcdKv } from '../../kv/etcd/open.ts';
