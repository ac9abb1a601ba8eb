/**
 * Subscribes to a database's notifications and tracks whether they're working. Notifications are
 * only an optimization, so failures are never thrown. Streams fall back to polling instead, as they
 * do behind a connection pooler.
 */
import { inBackground, waitAtMost } from '../../base/clock.ts';
import type { Database } from './database.ts';

/** How long a read waits for the listener to connect. Waiting usually saves a second read. */
const PATIENCE_MS = 250;
/** Backoff after a failure, so a server that's out of connections doesn't get a login per poll. */
const RETRY_MS = 2_000;
/**
 * How often a stream polls even when notifications are working. A notification can get lost, and
 * the database's next expiry time (`dueMs`) leaves out sessions that are still being opened.
 */
export const RECHECK_MS = 5_000;
const POLL_MS_MAX = 250;

/** One attempt to listen. Each new connection gets its own. */
export interface Listening {
  readonly promise: Promise<unknown>;
  state: 'starting' | 'late' | 'up' | 'failed';
}

export class Listener {
  readonly database: Database;
  #listening: Listening | undefined;
  #started: Promise<unknown> | undefined;
  #retryAtMs = Number.NEGATIVE_INFINITY;

  constructor(database: Database) {
    this.database = database;
  }

  /** Whether the attempt to listen has failed or is overdue. */
  get isDown(): boolean {
    return this.#listening?.state === 'late' || this.#listening?.state === 'failed';
  }

  /**
   * Call this before a read. Returns the active listener if changes after the read will trigger
   * notifications, and `undefined` otherwise.
   */
  async listen(): Promise<Listening | undefined> {
    const promise = this.database.clock.now() >= this.#retryAtMs && this.database.listen();
    if (!promise) return undefined;
    if (promise !== this.#listening?.promise) this.#start(promise);
    await this.#started;
    return this.#listening?.state === 'up' ? this.#listening : undefined;
  }

  /** Caps a stream's preferred polling interval, for use when notifications aren't available. */
  limitPoll(wantedMs: number): number {
    return Math.min(wantedMs, this.database.pollMsMax ?? POLL_MS_MAX);
  }

  #start(promise: Promise<unknown>): void {
    const { clock, subscriptions } = this.database;
    // When reconnecting after a failure, start in the `late` state so that reads don't wait.
    const listening: Listening = { promise, state: this.isDown ? 'late' : 'starting' };
    this.#listening = listening;
    const settled = promise.then(
      () => {
        if (listening.state === 'late') subscriptions.markAllStale();
        listening.state = 'up';
      },
      () => {
        listening.state = 'failed';
        this.#retryAtMs = clock.now() + RETRY_MS;
      },
    );
    if (listening.state === 'late') return;
    this.#started = waitAtMost(inBackground(clock), PATIENCE_MS, settled).then(() => {
      if (listening.state === 'starting') listening.state = 'late';
    });
  }
}
