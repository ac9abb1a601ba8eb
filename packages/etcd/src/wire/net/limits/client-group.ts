/**
 * Groups connections by user, or by network for unauthenticated clients. Limits and fair scheduling
 * apply per group, because one client can open thousands of connections.
 */
import type { Socket } from 'node:net';
import type { TLSSocket } from 'node:tls';
import type { QueueKey } from 'holdfast/internal';
import { TlsTransport } from '../server/tls-transport.ts';
import { networkOf, siteOf } from './network.ts';

export interface ClientGroup {
  readonly name: string;
  readonly isAnonymous: boolean;
}

/** A connection's group, and its places in the queues in which groups take turns. */
interface Membership {
  readonly group: ClientGroup;
  readonly queueKey: QueueKey;
  inputKey: QueueKey;
}

const MEMBERSHIPS = new WeakMap<Socket, Membership>();
/** Divisions take turns, however many groups each has. Clients without a login are a third division. */
const USERS = ['users'];
const RENEWALS = ['renewals'];

function membershipOf(socket: Socket): Membership {
  const raw = rawSocket(socket);
  const known = MEMBERSHIPS.get(raw);
  if (known) return known;
  const address = raw.remoteAddress ?? '';
  // Sites take turns, because one client may have thousands of networks.
  return join(raw, { name: networkOf(address), isAnonymous: true }, ['anonymous', siteOf(address)]);
}

function join(raw: Socket, group: ClientGroup, divisions: readonly string[]): Membership {
  const newKey = (): QueueKey => ({ divisions, group: group.name, member: {} });
  const membership = { group, queueKey: newKey(), inputKey: newKey() };
  MEMBERSHIPS.set(raw, membership);
  return membership;
}

export function groupOf(socket: Socket): ClientGroup {
  return membershipOf(socket).group;
}

/** The place in queues for the calls of a connection. */
export function queueKeyOf(socket: Socket): QueueKey {
  return membershipOf(socket).queueKey;
}

/** The place in the scheduler for the input of a connection. Input may contain renewals, so it does not wait for calls. */
export function inputKeyOf(socket: Socket): QueueKey {
  return membershipOf(socket).inputKey;
}

/** Only the first user of a connection is recorded, although a proxy may send the requests of several users on it. */
export function setUser(socket: Socket, user: string): void {
  if (!groupOf(socket).isAnonymous) return;
  join(rawSocket(socket), { name: groupNameOf(user), isAnonymous: false }, USERS);
}

/** The same place in the group of `user`, who need not be the first user of the connection. */
export function keyForUser(key: QueueKey, user: string | undefined): QueueKey {
  return user === undefined ? key : { ...key, group: groupNameOf(user) };
}

function groupNameOf(user: string): string {
  return `user ${user}`;
}

/** Lets the input of a connection that has renewed a lease pass the connections that renew none. */
export function setRenewing(socket: Socket): void {
  const membership = membershipOf(socket);
  if (membership.inputKey.divisions === RENEWALS) return;
  membership.inputKey = { divisions: RENEWALS, group: membership.group.name, member: {} };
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
