/**
 * Runs a step repeatedly in the background, one round at a time. Its timer doesn't keep the process
 * alive.
 */
import { errorMessage } from '../model/errors.ts';
import { isTemporary } from './limits.ts';
import type { Tables } from './store/tables.ts';

/** Returns the delay until the next round, or `undefined` to sleep until `wake` is called. */
type Step = () => Promise<number | undefined>;

const RETRY_MS = 250;
const LOG_EVERY_MS = 60_000;

export class Loop {
  readonly #tables: Tables;
  readonly #what: string;
  readonly #step: Step;
  #dueAtMs = Infinity;
  #loggedAtMs = -Infinity;
  /** The round that's in progress. */
  #round: Promise<void> | undefined;
  /** Set if the last round failed. */
  #failure: { readonly error: unknown } | undefined;
  #nextRound: PromiseWithResolvers<void> | undefined;
  #cancelTimer = (): void => {};

  /** `what` completes the log message "couldn't …". Failed rounds are retried. */
  constructor(tables: Tables, what: string, step: Step) {
    this.#tables = tables;
    this.#what = what;
    this.#step = step;
  }

  get isRunning(): boolean {
    return this.#round !== undefined;
  }

  /** Starts a round within this time, or as soon as the current round finishes. */
  wake(inMs = 0): void {
    const atMs = this.#tables.host.clock.now() + inMs;
    if (atMs >= this.#dueAtMs) return;
    this.#dueAtMs = atMs;
    if (!this.#round) this.#plan();
  }

  /** Starts a new round and resolves when it finishes, even if it fails. */
  runOnce(): Promise<void> {
    this.#nextRound ??= Promise.withResolvers();
    const { promise } = this.#nextRound;
    this.#dueAtMs = -Infinity;
    if (!this.#round) this.#plan();
    return promise;
  }

  /** Like `runOnce`, followed by `settle`. */
  async runOrThrow(): Promise<void> {
    await this.runOnce();
    await this.settle();
  }

  async finishRound(): Promise<void> {
    await this.#round;
  }

  /** Waits for the current round and any that immediately follow it. If the last round failed, this throws its error. */
  async settle(): Promise<void> {
    while (this.#round) await this.#round;
    if (this.#failure) throw this.#failure.error;
  }

  #plan(): void {
    const { host } = this.#tables;
    this.#cancelTimer();
    if (this.#dueAtMs === Infinity) return;
    const start = (): void => {
      this.#round = this.#runRound();
    };
    host.detach(() => {
      if (this.#dueAtMs <= host.clock.now()) start();
      else this.#cancelTimer = host.clock.wakeAt(this.#dueAtMs, start, true);
    });
  }

  async #runRound(): Promise<void> {
    // Let all `wake` calls from the same task share this round.
    await undefined;
    const round = this.#nextRound;
    this.#nextRound = undefined;
    this.#dueAtMs = Infinity;
    try {
      if (!this.#tables.closed.aborted) this.wake((await this.#step()) ?? Infinity);
      this.#failure = undefined;
    } catch (error) {
      // One timeout doesn't show that the database is down, because a handler may have been blocking the event loop.
      if (this.#failure || !isTemporary(error)) this.#report(error);
      this.#failure = { error };
      this.wake(RETRY_MS);
    }
    this.#round = undefined;
    round?.resolve();
    this.#plan();
  }

  #report(error: unknown): void {
    const { host, closed } = this.#tables;
    if (closed.aborted || host.clock.now() < this.#loggedAtMs + LOG_EVERY_MS) return;
    this.#loggedAtMs = host.clock.now();
    const text = `couldn't ${this.#what} and will keep retrying until holdfast.close() is called: ${errorMessage(error)}`;
    host.log('error', `${host.holder} ${text}`, { error, worker: host.holder });
  }
}
