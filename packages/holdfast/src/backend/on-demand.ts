/** A backend that opens lazily on first use. If opening fails, the next call tries again. */
import { captureContexts } from '../base/node/async-context.ts';
import { backendClosed } from '../model/errors.ts';
import type { Backend, Properties } from './contract.ts';

export class OnDemandBackend implements Backend {
  /** Holds the expected properties until the backend opens and reports its real ones. */
  properties: Properties;
  readonly #open: () => Promise<Backend>;
  /**
   * Keeps the backend's connections and timers from inheriting the first caller's async context.
   */
  readonly #inOwnContext = captureContexts();
  #opening: Promise<Backend> | undefined;
  #opened: Backend | undefined;
  #isClosed = false;

  constructor(properties: Properties, open: () => Promise<Backend>) {
    this.properties = properties;
    this.#open = open;
  }

  readonly open: Backend['open'] = async (...args) => (await this.#backend()).open(...args);
  readonly renew: Backend['renew'] = async (...args) => (await this.#backend()).renew(...args);
  readonly end: Backend['end'] = async (...args) => (await this.#backend()).end(...args);
  readonly apply: Backend['apply'] = async (...args) => (await this.#backend()).apply(...args);
  readonly queues: Backend['queues'] = async (...args) => (await this.#backend()).queues(...args);
  readonly records: Backend['records'] = async (...args) =>
    (await this.#backend()).records(...args);
  readonly status: Backend['status'] = async (...args) => (await this.#backend()).status(...args);
  readonly beginEpoch: Backend['beginEpoch'] = async (...args) =>
    (await this.#backend()).beginEpoch(...args);
  readonly locate: NonNullable<Backend['locate']> = async () => (await this.#backend()).locate?.();
  readonly notices: Backend['notices'] = (...args) =>
    this.#follow((backend) => backend.notices(...args));
  readonly followHolders: Backend['followHolders'] = (...args) =>
    this.#follow((backend) => backend.followHolders(...args));
  readonly followRecords: Backend['followRecords'] = (...args) =>
    this.#follow((backend) => backend.followRecords(...args));

  get isOpen(): boolean {
    return this.#opened !== undefined;
  }

  disconnect(): void {
    this.#opened?.disconnect?.();
  }

  async close(): Promise<void> {
    this.#isClosed = true;
    await (await this.#opening?.catch(() => undefined))?.close();
  }

  [Symbol.asyncDispose](): Promise<void> {
    return this.close();
  }

  async #backend(): Promise<Backend> {
    if (this.#isClosed) throw backendClosed();
    this.#opening ??= this.#inOwnContext(this.#open);
    try {
      const backend = await this.#opening;
      this.#opened = backend;
      this.properties = backend.properties;
      return backend;
    } catch (error) {
      this.#opening = undefined;
      throw error;
    }
  }

  async *#follow<T>(stream: (backend: Backend) => AsyncIterable<T>): AsyncIterable<T> {
    yield* stream(await this.#backend());
  }
}
