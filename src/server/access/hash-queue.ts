/**
 * Decides whose password is hashed next. One thread computes all hashes and needs about 50 ms for
 * each, so logins from many networks could delay all others for minutes. Therefore three queues take
 * turns: users who show an earlier token or have logged in from their network before, other logins from
 * such networks, and logins from other networks. In each queue, sites take turns, and so do the
 * connections of a site.
 */
import { abortable } from '../../base/abort.ts';
import { nextOfAll, RoundRobin } from '../../base/collections/round-robin.ts';
import { type Deferred, deferred } from '../../base/deferred.ts';
import { networkOf, siteOf } from '../../wire/net/limits/network.ts';

/** The most hashes that are submitted to the thread at the same time. */
const HASHES_AT_ONCE = 5;
/** Beyond this number, the oldest successful logins are forgotten. */
const SUCCESSFUL_MAX = 10_000;

export interface Login {
  readonly name: string;
  readonly address: string;
  /** An object that identifies the connection. */
  readonly connection: object;
  readonly signal: AbortSignal;
  /** The client has shown the token of an earlier login as this user. Its password is checked, too. */
  readonly hasEarlierToken?: boolean;
}

interface Waiting extends Deferred<void> {
  hasTurn: boolean;
}

export class HashQueue {
  readonly #users = new RoundRobin<Waiting>();
  readonly #knownNetworks = new RoundRobin<Waiting>();
  readonly #otherNetworks = new RoundRobin<Waiting>();
  /** Rotated so that the queue to serve next is first. */
  readonly #queues = [this.#users, this.#knownNetworks, this.#otherNetworks];
  /** The networks, and the pairs of network and user, that had a successful login. Oldest first. */
  readonly #successful = new Set<string>();
  #running = 0;

  /** Resolves when the password may be hashed. Call `leave` afterwards. */
  async enter(login: Login): Promise<void> {
    const { address, connection, signal } = login;
    const waiting: Waiting = { ...deferred<void>(), hasTurn: false };
    const queue = this.#queueOf(login);
    const entry = queue.add({ group: siteOf(address), member: connection }, waiting);
    this.#serve();
    try {
      await abortable(waiting.promise, signal);
    } catch (error) {
      if (waiting.hasTurn) this.leave();
      else queue.drop(entry);
      throw error;
    }
  }

  leave(): void {
    this.#running--;
    this.#serve();
  }

  succeeded(login: Login): void {
    for (const key of [userOf(login), networkOf(login.address)]) {
      this.#successful.delete(key);
      this.#successful.add(key);
    }
    for (const oldest of this.#successful) {
      if (this.#successful.size <= SUCCESSFUL_MAX) break;
      this.#successful.delete(oldest);
    }
  }

  #serve(): void {
    while (this.#running < HASHES_AT_ONCE) {
      const waiting = nextOfAll(this.#queues);
      if (!waiting) return;
      waiting.hasTurn = true;
      this.#running++;
      waiting.resolve();
    }
  }

  #queueOf(login: Login): RoundRobin<Waiting> {
    if (login.hasEarlierToken || this.#successful.has(userOf(login))) return this.#users;
    const isKnown = this.#successful.has(networkOf(login.address));
    return isKnown ? this.#knownNetworks : this.#otherNetworks;
  }
}

function userOf({ name, address }: Login): string {
  return `${networkOf(address)} ${name}`;
}
