/**
 * Keeps one pooled connection for the lock backend, because Kysely and Prisma hide the settings that
 * we'd need to open our own. We take it at startup and only give it up if it breaks. If we waited
 * until the first lock, the pool might be full of transactions that are all waiting for locks.
 */
import type { Connect } from '../../backend/mysql/connect.ts';
import type { Query } from '../../backend/mysql/sql.ts';
import { onAbort } from '../../base/abort.ts';
import { ConcurrencyLimit } from '../../model/concurrency-limit.ts';
import type { Server } from './driver.ts';
import { Session } from './store.ts';

interface Reserved {
  readonly session: Session;
  /** Statements take turns, because a session runs one at a time. */
  readonly turns: ConcurrencyLimit;
  release(): Promise<void>;
}

export class Reservation {
  readonly #server: Server;
  #reserving: Promise<Reserved> | undefined;

  constructor(server: Server) {
    this.#server = server;
  }

  /** Resolves once we have a connection. If the caller stops waiting, we keep our place in the pool's queue. */
  take(): Promise<Reserved> {
    this.#reserving ??= this.#borrow().catch((error) => {
      this.#reserving = undefined;
      throw error;
    });
    return this.#reserving;
  }

  readonly connect: Connect = async (signal) => {
    const reserving = this.take();
    const { session, turns } = await reserving;
    signal.throwIfAborted();
    onAbort(signal, () => {
      if (!session.isUsable && this.#reserving === reserving) void this.release();
    });
    const query: Query = (text) => turns.run(() => session.use((send) => send(text)), signal);
    return query;
  };

  /** Gives the connection back with the application's settings, or closes it if it's broken. */
  async release(): Promise<void> {
    const reserving = this.#reserving;
    this.#reserving = undefined;
    // If borrowing failed, there's nothing to give back.
    await reserving?.then(
      (reserved) => reserved.release(),
      () => {},
    );
  }

  #borrow(): Promise<Reserved> {
    return new Promise((resolve, reject) => {
      const borrowing = this.#server.driver.borrow(async (connection) => {
        const session = new Session(this.#server, connection);
        const released = Promise.withResolvers<void>();
        const release = async (): Promise<void> => {
          released.resolve();
          await borrowing.catch(() => {});
        };
        resolve({ session, turns: new ConcurrencyLimit(1), release });
        await released.promise;
        await session.end();
      });
      borrowing.catch(reject);
    });
  }
}
