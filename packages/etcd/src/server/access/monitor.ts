/**
 * Checks that the server's copy of the users and roles is up to date. If a check fails, the server
 * can't know what callers are allowed to do, so it's unavailable until a later check succeeds.
 */

import { type Clock, HoldfastError } from 'holdfast';
import { abortAfter, abortable, inBackground, SharedReads, sleep } from 'holdfast/internal';
import type { Header } from '../../kv/model/transaction.ts';
import { type Availability, STORE_LOST } from '../availability.ts';
import type { Log } from '../log.ts';
import type { AccessStore } from './store.ts';

const POLL_MS = 1_000;
/** Long enough for etcd to elect a leader, or for the store to move on from a silent member. */
const CONFIRM_MS = 4_000;
const NO_ANSWER = new HoldfastError(
  'unavailable',
  `The store didn't respond within ${CONFIRM_MS} ms.`,
);

export interface AccessMonitorOptions {
  readonly access: AccessStore;
  readonly availability: Availability;
  readonly clock: Clock;
  readonly log: Log;
}

export class AccessMonitor {
  readonly #options: AccessMonitorOptions;
  readonly #clock: Clock;
  readonly #reads = new SharedReads<void>();
  readonly #stop = new AbortController();
  /** The copy has all changes up to this revision. */
  #confirmed: Header = { epochNumber: 0, revision: 0 };

  constructor(options: AccessMonitorOptions) {
    this.#options = options;
    this.#clock = inBackground(options.clock);
  }

  /** Only a remote store is polled: its watch stays silent while the connection is lost. */
  start({ isRemote }: { readonly isRemote: boolean }): void {
    void this.#repeat(() => this.#follow());
    if (isRemote) void this.#repeat(() => this.confirm());
  }

  stop(): void {
    this.#stop.abort();
  }

  /** Resolves when the copy has all changes from before this call. Errors: `unavailable`. */
  confirm(): Promise<void> {
    return this.#reads.get('', () => this.#read());
  }

  /** Like `confirm`, for the changes up to a revision that the store has reported. */
  async confirmUpTo({ epochNumber, revision }: Header): Promise<void> {
    if (epochNumber !== this.#confirmed.epochNumber || revision > this.#confirmed.revision)
      await this.confirm();
  }

  async #read(): Promise<void> {
    const { access, availability, log } = this.#options;
    const { signal, unlink } = abortAfter(this.#clock, CONFIRM_MS, NO_ANSWER, this.#stop.signal);
    try {
      this.#confirmed = await abortable(access.refresh(signal), signal);
      if (availability.setHasStore(true))
        log('info', 'The store is available again, so the server is accepting calls.');
    } catch (error) {
      const reason = HoldfastError.from(error).message;
      if (availability.setHasStore(false))
        log('error', 'The store is unavailable. The server will reject calls until it recovers.', {
          reason,
        });
      throw STORE_LOST;
    } finally {
      unlink();
    }
  }

  /** Follows the changes that other servers make. */
  async #follow(): Promise<void> {
    const { access, availability } = this.#options;
    if (!availability.hasStore) await this.confirm();
    await access.follow(this.#stop.signal).catch(() => this.confirm());
  }

  async #repeat(step: () => Promise<void>): Promise<void> {
    const { signal } = this.#stop;
    while (!signal.aborted) {
      // `#read` has logged the failure.
      await step().catch(() => {});
      await sleep(this.#clock, POLL_MS, signal).catch(() => {});
    }
  }
}
