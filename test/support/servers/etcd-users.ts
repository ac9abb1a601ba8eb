/** Turns on access control in a running etcd, using `etcdctl`. */
import { type Etcd, etcdctl } from './etcd.ts';

/** The password of `root`, and of every user that `requireLogins` adds. */
export const PASSWORD = 'pw';

/**
 * Adds users who can only read and write the given key prefixes, and then enables authentication.
 */
export function requireLogins(
  etcd: Etcd,
  users: Readonly<Record<string, readonly string[]>>,
): void {
  for (const [name, prefixes] of Object.entries({ root: [], ...users })) {
    etcdctl(etcd, 'user', 'add', `${name}:${PASSWORD}`);
    etcdctl(etcd, 'role', 'add', name);
    etcdctl(etcd, 'user', 'grant-role', name, name);
    for (const prefix of prefixes)
      etcdctl(etcd, 'role', 'grant-permission', name, '--prefix', 'readwrite', prefix);
  }
  etcdctl(etcd, 'auth', 'enable');
}
