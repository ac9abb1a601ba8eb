// Prints every change under hosts/ with its revision. Pass a revision to catch up from there.
import { Etcd3 } from 'etcd3';

const revision = process.argv[2] ?? '0'; // 0 means from now on
const etcd = new Etcd3({ hosts: process.env.ETCD_URL ?? 'http://127.0.0.1:2379' });

const watcher = etcd.watch().prefix('hosts/').startRevision(revision).watcher();
watcher.on('connected', () => console.log('is watching'));
watcher.on('put', ({ key, mod_revision }) => console.log(`revision ${mod_revision}: ${key} is up`));
watcher.on('delete', ({ key, mod_revision }) =>
  console.log(`revision ${mod_revision}: ${key} is down`),
);
