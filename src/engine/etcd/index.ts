/** The etcd engine. */
export type { Endpoint, EtcdConfig, EtcdOptions } from '../../kv/etcd/config.ts';
export { openEtcdEngine } from './open.ts';
