/** The lock backend's single connection to MySQL. It opens on demand, and closes when it appears to be dead. */
import { abortable, onAbort } from '../../base/abort.ts';
import { abortAfter, type Clock, inBackground, setResponseTimeout } from '../../base/clock.ts';
import { HoldfastError } from '../../model/errors.ts';
import type { Connect } from './connect.ts';
import { databaseError } from './errors.ts';
import type { Query } from './sql.ts';

/** These override whatever the server or the application's pool has configured. */
const SETTINGS = [
  'set session transaction isolation level read committed',
  'set autocommit = 1, sql_safe_updates = 0, innodb_lock_wait_timeout = 1, lock_wait_timeout = 1',
];
/** A login gets its own timeout, because it may take longer than one of the caller's attempts. */
const LOGIN_MS_MAX = 5_000;
/** Reconnecting is expensive, so after a caller gives up, the server gets this much longer to respond. */
const GRACE_MS = 250;

interface Link {
  readonly controller: AbortController;
  readonly ready: Promise<Query>;
}

export class MysqlConnection {
  readonly #connect: Connect;
  readonly #clock: Clock;
  #link: Link | undefined;

  constructor(connect: Connect, clock: Clock) {
    this.#connect = connect;
    this.#clock = inBackground(clock);
  }

  /** Lends the connection to `send`. Other callers' statements may run between its statements. */
  async use<T>(send: (query: Query) => Promise<T>, signal: AbortSignal): Promise<T> {
    signal.throwIfAborted();
    this.#link ??= this.#open();
    const link = this.#link;
    const query = await abortable(link.ready, signal);
    signal.throwIfAborted();
    return await abortable(this.#watch(link, send(query), signal), signal);
  }

  close(): void {
    if (this.#link) this.#drop(this.#link);
  }

  #open(): Link {
    const controller = new AbortController();
    const ready = this.#logIn(controller.signal).catch((error) => {
      this.#drop(link);
      throw databaseError(error);
    });
    const link: Link = { controller, ready };
    return link;
  }

  async #logIn(closed: AbortSignal): Promise<Query> {
    const late = new HoldfastError('unavailable', "Couldn't get a connection to MySQL in time.");
    const { signal, unlink } = abortAfter(this.#clock, LOGIN_MS_MAX, late, closed);
    try {
      const query = await abortable(this.#connect(closed, { isBackground: true }), signal);
      for (const text of SETTINGS) await abortable(query(text), signal);
      return (text) => abortable(query(text), closed);
    } finally {
      unlink();
    }
  }

  async #watch<T>(link: Link, sending: Promise<T>, signal: AbortSignal): Promise<T> {
    let cancelTimer = (): void => {};
    const forget = onAbort(signal, () => {
      const atMs = this.#clock.now() + GRACE_MS;
      cancelTimer = setResponseTimeout(this.#clock, { atMs }, () => this.#drop(link));
    });
    try {
      return await sending;
    } catch (cause) {
      const error = databaseError(cause);
      // The connection may be dead, or its server may have become a read-only replica.
      if (error.code === 'unavailable') this.#drop(link);
      throw error;
    } finally {
      forget();
      cancelTimer();
    }
  }

  #drop(link: Link): void {
    if (this.#link === link) this.#link = undefined;
    link.controller.abort(new HoldfastError('unavailable', 'The connection to MySQL was closed.'));
  }
}
