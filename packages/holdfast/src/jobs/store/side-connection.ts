/**
 * A dedicated connection outside the user's pool. It opens on demand, and closes when it fails or
 * sits idle.
 */
import { abortable } from '../../base/abort.ts';
import { ConcurrencyLimit } from '../../model/concurrency-limit.ts';
import type { Host } from '../host.ts';
import type { Listener, Run } from './contract.ts';

export class SideConnection {
  readonly #host: Host;
  readonly #idleMs: number;
  readonly #listener: Listener | undefined;
  readonly #users = new ConcurrencyLimit(1);
  #closing: AbortController | undefined;
  #run: Run | undefined;
  #cancelIdleTimer = (): void => {};

  constructor(host: Host, idleMs: number, listener?: Listener) {
    this.#host = host;
    this.#idleMs = idleMs;
    this.#listener = listener;
  }

  get isOpen(): boolean {
    return this.#run !== undefined;
  }

  get isListening(): boolean {
    return this.#run?.isListening === true;
  }

  /** Whether a statement would be sent right away. */
  get isReady(): boolean {
    return this.isOpen && this.#users.isIdle;
  }

  /** The open connection, if it can send statements without waiting for its other users. */
  get pipeline(): Run | undefined {
    return this.#run?.isPipelined ? this.#run : undefined;
  }

  /**
   * Skips `use` if the client can't open a dedicated connection. `signal` cancels the wait for the
   * connection.
   */
  borrow<T>(use: (run: Run) => Promise<T>, signal: AbortSignal): Promise<T | undefined> {
    return this.#users.run(async () => {
      this.#cancelIdleTimer();
      try {
        this.#run ??= await abortable(this.#connect(), signal);
        const result = this.#run ? await use(this.#run) : undefined;
        this.#closeWhenIdle();
        return result;
      } catch (error) {
        this.close();
        throw error;
      }
    }, signal);
  }

  close(): void {
    this.#cancelIdleTimer();
    this.#closing?.abort();
    this.#closing = undefined;
    this.#run = undefined;
  }

  #closeWhenIdle(): void {
    const { clock } = this.#host;
    if (this.#idleMs === 0) this.close();
    else this.#cancelIdleTimer = clock.wakeAt(clock.now() + this.#idleMs, () => this.close(), true);
  }

  async #connect(): Promise<Run | undefined> {
    this.#closing = new AbortController();
    const { signal } = this.#closing;
    return await this.#host.detach(() =>
      this.#host.requireStore().connect?.(signal, this.#listener),
    );
  }
}
