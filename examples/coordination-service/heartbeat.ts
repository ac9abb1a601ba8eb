// Announces a host for as long as this process keeps renewing its two-second lease.
import { Etcd3 } from 'etcd3';

const host = process.argv[2] ?? 'web-1';
const etcd = new Etcd3({ hosts: process.env.ETCD_URL ?? 'http://127.0.0.1:2379' });

const lease = etcd.lease(2);
await lease.put(`hosts/${host}`).value('up');
console.log('is sending heartbeats');
