// Adds a host to a list, using an ordinary etcd client that doesn't know it's talking to Holdfast.
import { Etcd3 } from 'etcd3';

const host = process.argv[2] ?? 'web-1';
const etcd = new Etcd3({ hosts: process.env.ETCD_URL ?? 'http://127.0.0.1:2379' });

for (;;) {
  const [present] = (await etcd.get('backends').exec()).kvs;
  const hosts = present ? `${present.value},${host}` : host;
  const { succeeded } = await etcd
    .if('backends', 'Mod', '==', present?.mod_revision ?? 0)
    .then(etcd.put('backends').value(hosts))
    .commit();
  console.log(succeeded ? `stores ${hosts}` : 'finds the list changed, and reads it again');
  if (succeeded) break;
}
etcd.close();
