/**
 * Checks what docs/guides/tenants.md says about etcd's roles. One tenant holds a lock, and another
 * attacks it through etcd's own API. The control runs the same request as root.
 */
import { connect, type LockClient } from 'holdfast';
import { afterAll, beforeAll, describe, expect, test } from 'vitest';
import { installed } from '#support/servers/daemon.ts';
import {
  callEtcd,
  type Etcd,
  etcdctl,
  etcdUrl,
  isEtcdAtLeast,
  startEtcd,
} from '#support/servers/etcd.ts';

interface Victim {
  /** The key of the victim's lock, in base64. */
  readonly key: string;
  readonly lease: string;
  readonly revision: number;
}

type Attack = (victim: Victim) => [method: string, request: object];

const nested = (operation: object) => ({ success: [{ request_txn: { success: [operation] } }] });

const ATTACKS: Readonly<Record<string, Attack>> = {
  "read another tenant's key through a nested transaction": ({ key }) => [
    'kv/txn',
    nested({ request_range: { key } }),
  ],
  "write another tenant's key through a nested transaction": () => [
    'kv/txn',
    nested({ request_put: { key: btoa('bakery/planted') } }),
  ],
  "list another tenant's leases": () => ['lease/leases', {}],
  "renew another tenant's lease": ({ lease }) => ['lease/keepalive', { ID: lease }],
  "see the names of another tenant's locks": ({ lease }) => [
    'lease/timetolive',
    { ID: lease, keys: true },
  ],
  "compact the store's history": ({ revision }) => ['kv/compaction', { revision }],
};

describe.skipIf(!installed('etcd', 'etcdctl'))('a hostile tenant', () => {
  let etcd: Etcd;
  let bakery: LockClient;
  let victim: Victim;

  async function callAs(name: string, method: string, request: object): Promise<string> {
    const login = await callEtcd(etcd, 'auth/authenticate', { name, password: 'secret' });
    const { token } = (await login.json()) as { token: string };
    return await (await callEtcd({ url: etcd.url, token }, method, request)).text();
  }

  beforeAll(async () => {
    etcd = await startEtcd();
    for (const name of ['bakery', 'florist', 'root']) {
      etcdctl(etcd, 'role', 'add', name);
      etcdctl(etcd, 'role', 'grant-permission', name, '--prefix', 'readwrite', `${name}/`);
      etcdctl(etcd, 'role', 'grant-permission', name, 'read', '.holdfast/epoch');
      etcdctl(etcd, 'role', 'grant-permission', name, 'read', '.holdfast/backend-id');
      etcdctl(etcd, 'user', 'add', `${name}:secret`);
      etcdctl(etcd, 'user', 'grant-role', name, name);
    }
    // The tenants can't write the backend ID, so an administrator takes the first lock.
    const administrator = await connect(etcdUrl(etcd));
    await administrator.withLock('setup', () => {});
    await administrator.close();
    etcdctl(etcd, 'auth', 'enable');
    bakery = await connect(`etcd://bakery:secret@127.0.0.1:${etcd.port}`, { namespace: 'bakery/' });
    await bakery.acquire('import');
    const queue = { key: btoa('bakery/import/'), range_end: btoa('bakery/import0') };
    const { header, kvs } = JSON.parse(await callAs('root', 'kv/range', queue));
    victim = { ...kvs[0], revision: Number(header.revision) };
  });

  afterAll(async () => {
    await bakery?.close();
    await etcd?.stop();
  });

  test.for(Object.entries(ATTACKS))("can't %s", async ([, attack], { skip }) => {
    skip(!isEtcdAtLeast('3.5.30'), 'older etcd allows this attack (npm run newer-etcd)');
    expect(await callAs('florist', ...attack(victim))).toContain('permission denied');
    // Only a successful response has a header.
    expect(await callAs('root', ...attack(victim))).toContain('"header"');
  });
});
