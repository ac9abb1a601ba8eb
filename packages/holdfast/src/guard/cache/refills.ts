/**
 * Tracks the answers that are in flight from the origin to a cache. An answer that was sent completely may not be
 * stored yet: after a stall or a lost packet, the cache would store it despite a purge. So an answer counts as in
 * flight until the cache has closed the connection, or has sent its next request on it.
 */
import type { IncomingMessage, ServerResponse } from 'node:http';
import type { Socket } from 'node:net';
import { deferred } from '../../base/deferred.ts';
import type { Token } from '../../model/token.ts';

/** The idle time after which TCP keep-alive checks whether the machine of the cache still exists. */
const KEEP_ALIVE_MS = 5_000;

interface Refill {
  readonly version: Token;
  readonly stored: Promise<void>;
  cut(): void;
}

export interface RefillStart {
  readonly version: Token;
  /** The answer of the origin. */
  readonly incoming: IncomingMessage;
  readonly response: ServerResponse;
  /** Whether the cache may store the answer late. If not, the answer is tracked only until it has been sent. */
  readonly mayBeStoredLate: boolean;
}

export class Refills {
  readonly #byPath = new Map<string, Set<Refill>>();
  /** Ends the last refill of a connection. */
  readonly #endBySocket = new WeakMap<Socket, () => void>();

  add(path: string, { version, incoming, response, mayBeStoredLate }: RefillStart): void {
    const { socket } = response;
    if (!socket || socket.destroyed) return;
    const stored = deferred<void>();
    // An incomplete answer is aborted, because no cache stores it. After a complete answer, a half-close makes the
    // cache close the connection once it is idle.
    const cut = (): void =>
      void (mayBeStoredLate && incoming.complete ? socket.end() : response.destroy());
    const refill = { version, stored: stored.promise, cut };
    const refills = this.#byPath.get(path) ?? new Set();
    this.#byPath.set(path, refills.add(refill));
    const end = (): void => {
      if (!refills.delete(refill)) return;
      if (mayBeStoredLate) this.#endBySocket.delete(socket);
      socket.off('close', end);
      if (refills.size === 0) this.#byPath.delete(path);
      stored.resolve();
    };
    if (!mayBeStoredLate) {
      response.once('close', end);
      return;
    }
    this.#endBySocket.set(socket, end);
    socket.once('close', end).setKeepAlive(true, KEEP_ALIVE_MS);
    // Otherwise Node.js would close the idle connection, which says nothing about the cache.
    response.once('finish', () => socket.setTimeout(0));
  }

  /** Call this for each request. */
  onRequest(socket: Socket): void {
    this.#endBySocket.get(socket)?.();
  }

  /** Cuts off the answers up to this token. Resolves when no cache can store one of them any more. */
  async cut(path: string, token: Token): Promise<void> {
    const old = [...(this.#byPath.get(path) ?? [])].filter(({ version }) => version <= token);
    for (const refill of old) refill.cut();
    await Promise.all(old.map(({ stored }) => stored));
  }
}
