/**
 * Tracks responses in flight from the origin to a cache. A response that's been fully sent may not
 * be stored yet, and after a stall or a lost packet, the cache could store it after a purge. A
 * response therefore counts as in flight until the cache closes the connection or sends another
 * request on it.
 */
import type { IncomingMessage, ServerResponse } from 'node:http';
import type { Socket } from 'node:net';
import type { Token } from '../../model/token.ts';

/**
 * How long a connection can be idle before TCP keep-alive checks that the cache's machine is still
 * up.
 */
const KEEP_ALIVE_MS = 5_000;

interface Refill {
  readonly version: Token;
  readonly stored: Promise<void>;
  cut(): void;
}

export interface RefillStart {
  readonly version: Token;
  /** The origin's response. */
  readonly incoming: IncomingMessage;
  readonly response: ServerResponse;
  /**
   * Whether the cache might store the response after a delay. If not, it's only tracked until it's
   * sent.
   */
  readonly mayBeStoredLate: boolean;
}

export class Refills {
  readonly #byPath = new Map<string, Set<Refill>>();
  /** For each connection, a function that marks its latest refill as finished. */
  readonly #endBySocket = new WeakMap<Socket, () => void>();

  add(path: string, { version, incoming, response, mayBeStoredLate }: RefillStart): void {
    const { socket } = response;
    if (!socket || socket.destroyed) return;
    const stored = Promise.withResolvers<void>();
    // Abort an incomplete response, because caches don't store those. After a complete response,
    // half-close instead, which makes the cache close the connection once it's idle.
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
    // Turn off the idle timeout. If Node.js closed the connection itself, we'd mistake that for the
    // cache being done.
    response.once('finish', () => socket.setTimeout(0));
  }

  /** Call this for every request. It finishes the connection's previous refill. */
  onRequest(socket: Socket): void {
    this.#endBySocket.get(socket)?.();
  }

  /** Cuts off responses up to this token. Resolves once no cache can store any of them. */
  async cut(path: string, token: Token): Promise<void> {
    const old = [...(this.#byPath.get(path) ?? [])].filter(({ version }) => version <= token);
    for (const refill of old) refill.cut();
    await Promise.all(old.map(({ stored }) => stored));
  }
}
