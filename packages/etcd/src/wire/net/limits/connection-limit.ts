/** Limits the number of connections, in total and per network. */
import { networkOf } from './network.ts';

/**
 * Closes another connection, or returns false if it cannot. With `isNetworkFull` that connection must
 * come from the same network as the new one.
 */
export type MakeRoom = (network: string, isNetworkFull: boolean) => boolean;

export class ConnectionLimit {
  readonly #total: number;
  readonly #perNetwork: number;
  readonly #makeRoom: MakeRoom;
  readonly #open = new Map<string, number>();
  open = 0;

  constructor(total: number, perNetwork: number, makeRoom: MakeRoom = () => false) {
    this.#total = total;
    this.#perNetwork = perNetwork;
    this.#makeRoom = makeRoom;
  }

  /**
   * Admits a connection, or returns undefined if there is no room. Call the returned function once, when the connection
   * is closed.
   */
  enter(address: string): (() => void) | undefined {
    const network = networkOf(address);
    const here = this.#open.get(network) ?? 0;
    const isNetworkFull = here >= this.#perNetwork;
    const isFull = isNetworkFull || this.open >= this.#total;
    if (isFull && !this.#makeRoom(network, isNetworkFull)) return undefined;
    this.open++;
    this.#open.set(network, here + 1);
    return () => {
      this.open--;
      const left = (this.#open.get(network) ?? 1) - 1;
      if (left === 0) this.#open.delete(network);
      else this.#open.set(network, left);
    };
  }
}
