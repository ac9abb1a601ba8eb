/**
 * Tracks a server's open connections by client, and picks one to close when a new connection needs
 * room. This has to be cheap, because a full server does it for every new connection, including
 * anonymous ones.
 */
import type { Socket } from 'node:net';
import { type ClientGroup, groupOf, rawSocket, setUser } from './client-group.ts';
import { networkOf } from './network.ts';

/**
 * Clients that have not logged in yet may replace connections of users, up to this share of all connections. So a login
 * has time to finish while anonymous clients open connections, even if one user holds all other connections. The share
 * is small, because anonymous clients can abuse it to close connections of such a user.
 */
const LOGIN_SHARE = 0.1;

/** Since when a connection is idle; infinite while it is busy. */
type IdleSince = (socket: Socket) => number;

export interface Newcomer {
  /** The network of the new connection, as `networkOf` returns it. */
  readonly network: string;
  /** The network has reached its limit, so the connection to close must come from it. */
  readonly isNetworkFull: boolean;
  readonly needsLogin: boolean;
}

/** Connections by the name of their client. The older ones come first. */
class Clients {
  size = 0;
  readonly #sockets = new Map<string, Set<Socket>>();

  add(name: string, socket: Socket): void {
    const sockets = this.#sockets.get(name) ?? new Set();
    this.#sockets.set(name, sockets.add(socket));
    this.size++;
  }

  delete(name: string, socket: Socket): void {
    const sockets = this.#sockets.get(name)!;
    sockets.delete(socket);
    if (sockets.size === 0) this.#sockets.delete(name);
    this.size--;
  }

  sizeOf(name: string): number {
    return this.#sockets.get(name)?.size ?? 0;
  }

  /** The highest number of connections that any one client has. */
  get most(): number {
    let most = 0;
    for (const { size } of this.#sockets.values()) if (size > most) most = size;
    return most;
  }

  /** Returns the oldest connection of the client with the most connections. */
  oldest(): Socket | undefined {
    const { most } = this;
    for (const sockets of this.#sockets.values()) {
      if (sockets.size === most) return sockets.values().next().value;
    }
    return undefined;
  }

  /**
   * Chooses from the client with the most connections: its longest-idle connection, or its newest if all are busy. A
   * busy connection is returned only if the newcomer's client would still have fewer connections after its admission.
   */
  longestIdle(idleSince: IdleSince, newcomerHas: number): Socket | undefined {
    const { most } = this;
    let chosen: Socket | undefined;
    let sinceMs = Number.POSITIVE_INFINITY;
    for (const sockets of this.#sockets.values()) {
      if (sockets.size < most) continue;
      for (const socket of sockets) {
        const itsSinceMs = idleSince(socket);
        if (itsSinceMs > sinceMs) continue;
        chosen = socket;
        sinceMs = itsSinceMs;
      }
    }
    const isBusy = sinceMs === Number.POSITIVE_INFINITY;
    return isBusy && most <= newcomerHas + 1 ? undefined : chosen;
  }
}

/** A set of connections that share a limit, either server-wide or for one network. */
class Pool {
  readonly users = new Clients();
  /** Connections without a login, by network. */
  readonly anonymous = new Clients();
  /** Connections that have not finished their handshake, the oldest first. */
  readonly silent = new Set<Socket>();

  of({ isAnonymous }: ClientGroup): Clients {
    return isAnonymous ? this.anonymous : this.users;
  }

  choose(
    idleSince: IdleSince,
    { network, isNetworkFull, needsLogin }: Newcomer,
  ): Socket | undefined {
    const { users, anonymous, silent } = this;
    if (!needsLogin && (silent.size > 0 || isNetworkFull)) return silent.values().next().value;
    const newcomerHas = needsLogin ? anonymous.size : anonymous.sizeOf(network);
    const ofUser = (): Socket | undefined => users.longestIdle(idleSince, newcomerHas);
    if (!needsLogin) return anonymous.longestIdle(idleSince, newcomerHas) ?? ofUser();
    const share = LOGIN_SHARE * (users.size + anonymous.size);
    const mayReplaceUsers = anonymous.size < Math.min(users.most, share);
    return (mayReplaceUsers ? ofUser() : undefined) ?? anonymous.oldest();
  }
}

export class OpenConnections {
  readonly #idleSince: IdleSince;
  readonly #all = new Pool();
  readonly #networks = new Map<string, Pool>();
  /** The network of each connection. */
  readonly #open = new Map<Socket, string>();

  constructor(idleSince: IdleSince) {
    this.#idleSince = idleSince;
  }

  add(socket: Socket): void {
    this.#add(socket, networkOf(socket.remoteAddress ?? ''));
    for (const pool of this.#poolsOf(socket)) pool.silent.add(socket);
  }

  /** Call this when the protocol of a connection is known. With TLS, its certificate has been checked by then. */
  detected(socket: Socket): void {
    for (const pool of this.#poolsOf(socket)) pool.silent.delete(socket);
  }

  #poolsOf(socket: Socket): readonly Pool[] {
    const network = this.#open.get(socket);
    return network === undefined ? [] : [this.#all, this.#networks.get(network)!];
  }

  #add(socket: Socket, network: string): void {
    const group = groupOf(socket);
    const ofNetwork = this.#networks.get(network) ?? new Pool();
    this.#networks.set(network, ofNetwork);
    this.#open.set(socket, network);
    for (const pool of [this.#all, ofNetwork]) pool.of(group).add(group.name, socket);
  }

  /** Returns the network of the connection, or undefined if it was not open. */
  delete(socket: Socket): string | undefined {
    const network = this.#open.get(socket);
    if (network === undefined) return undefined;
    const group = groupOf(socket);
    const ofNetwork = this.#networks.get(network)!;
    this.detected(socket);
    this.#open.delete(socket);
    for (const pool of [this.#all, ofNetwork]) pool.of(group).delete(group.name, socket);
    if (ofNetwork.users.size + ofNetwork.anonymous.size === 0) this.#networks.delete(network);
    return network;
  }

  /** Records a login. Later ones on the same connection change nothing. */
  loggedIn(socket: Socket, user: string): void {
    if (!groupOf(socket).isAnonymous) return;
    const raw = rawSocket(socket);
    const network = this.delete(raw);
    setUser(raw, user);
    if (network !== undefined) this.#add(raw, network);
  }

  /**
   * Returns the connection to close for a new one. While clients must log in, anonymous connections are closed first,
   * except as `LOGIN_SHARE` allows. If no login is needed, connections with an unfinished handshake are closed first,
   * and in a full network they are the only candidates.
   */
  choose(newcomer: Newcomer): Socket | undefined {
    const pool = newcomer.isNetworkFull ? this.#networks.get(newcomer.network) : this.#all;
    return pool?.choose(this.#idleSince, newcomer);
  }
}
