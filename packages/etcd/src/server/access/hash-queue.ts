/**
 * Decides whose password to hash next. A single thread computes all hashes at about 50 ms each, so
 * a flood of logins from many networks could delay everyone else for minutes. To prevent that, we
 * rotate between three queues:
 *
 * - Users who present a previous login token, or have logged in from their network before.
 * - Other logins from networks that have had a successful login.
 * - Logins from all other networks.
 *
 * Within a queue, we rotate between sites, and then between each site's connections.
 */
import { ConcurrencyLimit } from 'holdfast/internal';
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

export class HashQueue {
  readonly #limit = new ConcurrencyLimit(HASHES_AT_ONCE);
  /** The networks, and the pairs of network and user, that had a successful login. Oldest first. */
  readonly #successful = new Set<string>();

  /** Calls `hash` when it is the login's turn. */
  run<T>(login: Login, hash: () => Promise<T>): Promise<T> {
    const { address, connection: member, signal } = login;
    const key = { divisions: [this.#queueOf(login)], group: siteOf(address), member };
    return this.#limit.run(hash, signal, key);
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

  #queueOf(login: Login): string {
    if (login.hasEarlierToken || this.#successful.has(userOf(login))) return 'known users';
    const isKnown = this.#successful.has(networkOf(login.address));
    return isKnown ? 'known networks' : 'other networks';
  }
}

function userOf({ name, address }: Login): string {
  return `${networkOf(address)} ${name}`;
}
