/**
 * Shares PGlite's only session among the demo's processes, one transaction at a time, like PgBouncer
 * in transaction mode. PGlite's own socket server can't be used here, because it interleaves the
 * messages of different clients' queries.
 */
import { createServer, type Socket } from 'node:net';
import type { PGlite } from '@electric-sql/pglite';

/** PostgreSQL's AuthenticationOk and ReadyForQuery messages. */
const WELCOME = Buffer.from('R\0\0\0\x08\0\0\0\0Z\0\0\0\x05I', 'latin1');

export class Pooler {
  readonly server = createServer({ noDelay: true }, (socket) => {
    socket.on('error', () => {}); // A worker that's killed resets its connections.
    this.#serve(socket).catch(() => socket.destroy());
  });
  readonly #db: PGlite;
  #lastTurn: Promise<void> = Promise.resolve();
  #cut: { readonly user: string; readonly healed: PromiseWithResolvers<void> } | undefined;

  constructor(db: PGlite) {
    this.#db = db;
  }

  /**
   * Stops responding to one user, like a broken network would, or heals the network if `user` is
   * undefined. An open transaction can still finish, because it would block everyone else.
   */
  cutOff(user: string | undefined): void {
    this.#cut?.healed.resolve();
    this.#cut = user === undefined ? undefined : { user, healed: Promise.withResolvers() };
  }

  async #serve(socket: Socket): Promise<void> {
    const requests = readRequests(socket);
    const { value: login } = await requests.next();
    const user = /\0user\0(.*?)\0/.exec(String(login))?.[1];
    const waitForNetwork = () => this.#cut && this.#cut.user === user && this.#cut.healed.promise;
    await waitForNetwork();
    socket.write(WELCOME);

    let endTurn: (() => void) | undefined;
    try {
      for await (const request of requests) {
        if (!endTurn) await waitForNetwork();
        endTurn ??= await this.#takeTurn();
        socket.write(Buffer.from(await this.#db.execProtocolRaw(request)));
        if (this.#db.isInTransaction()) continue;
        endTurn();
        endTurn = undefined;
      }
    } finally {
      if (endTurn) await this.#db.exec('rollback').finally(endTurn);
    }
  }

  /** Waits until the session is free, and returns a function that frees it again. */
  async #takeTurn(): Promise<() => void> {
    const previous = this.#lastTurn;
    const { promise, resolve } = Promise.withResolvers<void>();
    this.#lastTurn = promise;
    await previous;
    return resolve;
  }
}

/**
 * Yields a client's login message, and then each of its requests. A request is all the messages up
 * to a Sync or a Query, which is where the client starts waiting for a response.
 */
async function* readRequests(socket: Socket): AsyncGenerator<Buffer, void> {
  let unread = Buffer.alloc(0);
  let end = 0;
  // Every message starts with its type and its length, except that the login has no type.
  let typeBytes = 0;
  for await (const chunk of socket) {
    unread = Buffer.concat([unread, chunk]);
    while (unread.length >= end + typeBytes + 4) {
      const messageEnd = end + typeBytes + unread.readUInt32BE(end + typeBytes);
      if (unread.length < messageEnd) break;
      const isLast = typeBytes === 0 || 'SQ'.includes(String.fromCharCode(unread[end]!));
      [end, typeBytes] = [messageEnd, 1];
      if (!isLast) continue;
      yield unread.subarray(0, end);
      [unread, end] = [unread.subarray(end), 0];
    }
  }
}
