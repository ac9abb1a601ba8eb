/**
 * Groups the connections of one user or, without a login, of one network. Limits and fair scheduling apply to a group,
 * because a client may open thousands of connections.
 */
import type { Socket } from 'node:net';
import type { TLSSocket } from 'node:tls';
import type { QueueKey } from '../../../base/collections/round-robin.ts';
import { TlsTransport } from '../server/tls-transport.ts';
import { networkOf, siteOf } from './network.ts';

export interface ClientGroup {
  readonly name: string;
  readonly isAnonymous: boolean;
  /** Set only for anonymous groups; see `siteOf`. */
  readonly site?: string;
}

const GROUPS = new WeakMap<Socket, ClientGroup>();

export function groupOf(socket: Socket): ClientGroup {
  const raw = rawSocket(socket);
  const known = GROUPS.get(raw);
  if (known) return known;
  const address = raw.remoteAddress ?? '';
  const group = { name: networkOf(address), isAnonymous: true, site: siteOf(address) };
  GROUPS.set(raw, group);
  return group;
}

/** Only the first user of a connection is recorded, although a proxy may send the requests of several users on it. */
export function setUser(socket: Socket, user: string): void {
  if (!groupOf(socket).isAnonymous) return;
  GROUPS.set(rawSocket(socket), { name: `user ${user}`, isAnonymous: false });
}

/**
 * The key for fair queues, which alternate between users and anonymous clients. Anonymous clients are served
 * round-robin by site, because one client may have thousands of networks.
 */
export function queueKeyIn(
  { name, isAnonymous, site = name }: ClientGroup,
  member: object,
): QueueKey {
  return { divisions: isAnonymous ? ['anonymous', site] : ['users'], group: name, member };
}

/** The TCP socket below a TLS socket: the key of a connection before and after its handshake. */
export function rawSocket(socket: Socket): Socket {
  return transportOf(socket)?.raw ?? socket;
}

/** The transport below a TLS socket of a server; undefined for any other socket. */
export function transportOf(socket: Socket): TlsTransport | undefined {
  const { _parent } = socket as TLSSocket & { _parent?: Socket };
  return _parent instanceof TlsTransport ? _parent : undefined;
}
