/**
 * Asks a database for notifications, and knows whether they can be expected. Notifications only make streams faster, so
 * a failure is never thrown: the streams then poll, as they do behind a pooler.
 */
import { inBackground, waitAtMost } from '../../base/clock.ts';
import type { Database } from './database.ts';

/** A read that waits this long for the connection usually saves a second read. */
const PATIENCE_MS = 250;
/** A server that has no connection left must not get a login for each poll. */
const RETRY_MS = 2_000;
/** A notification can be lost, and `dueMs` misses a session that is just opening. So listeners also read this often. */
export const RECHECK_MS = 5_000;
const POLL_MS_MAX = 250;

/** One attempt to listen. A new connection has a new one. */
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

  /** Whether notifications should arrive, and do not. */
  get isDown(): boolean {
    return this.#listening?.state === 'late' || this.#listening?.state === 'failed';
  }

  /** Call it before a read. Returns nothing unless the changes after that read will be notified. */
  async listen(): Promise<Listening | undefined> {
    const promise = this.database.clock.now() >= this.#retryAtMs && this.database.listen();
    if (!promise) return undefined;
    if (promise !== this.#listening?.promise) this.#start(promise);
    await this.#started;
    return this.#listening?.state === 'up' ? this.#listening : undefined;
  }

  /** The pause between two reads without notifications, for a stream that wants `wantedMs`. */
  limitPoll(wantedMs: number): number {
    return Math.min(wantedMs, this.database.pollMsMax ?? POLL_MS_MAX);
  }

  #start(promise: Promise<unknown>): void {
    const { clock, subscriptions } = this.database;
    // A retry holds up no read.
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
