/**
 * A backend wrapper that simulates network and machine failures: lost, duplicated, or delayed
 * messages, partitions, sessions that expire early, and paused lock holders.
 */

import type { Backend, OpenedSession, SessionId, SessionRequest } from '../backend/contract.ts';
import { abortable, linkAbort } from '../base/abort.ts';
import type { HoldfastError } from '../model/errors.ts';
import {
  type BackendMethod,
  BackendWrapper,
  type Message,
  type OpenStream,
  type Send,
} from './backend-wrapper.ts';
import {
  type FaultOptions,
  Injector,
  type InstalledFault,
  lost,
  type PartitionOptions,
} from './injector.ts';
import type { Rule } from './verdicts.ts';

export interface FaultyBackend extends Backend {
  /** Adds a fault injection rule. Rules are checked in the order you add them. @beta */
  inject(rule: Rule): InstalledFault;
  /**
   * Simulates a network partition between the client and the backend, until you uninstall the
   * fault. Open streams break.
   */
  partition(options?: PartitionOptions): InstalledFault;
  /** Breaks all running streams, like a lost connection. @internal */
  cutStreams(error?: HoldfastError): void;
  /** Makes the client lose all of its locks, as if their leases had expired. */
  expireSessions(): Promise<void>;
  /** The number of calls so far, of one method or in total. @internal */
  calls(method?: BackendMethod): number;
}

/**
 * Wraps a backend so that a test can inject faults for one client. Closing the wrapper closes
 * `backend` too.
 */
export function faultyBackend(backend: Backend, options: FaultOptions = {}): FaultyBackend {
  return new FaultyWrapper(backend, options);
}

export class FaultyWrapper extends BackendWrapper implements FaultyBackend {
  readonly #injector: Injector<Message>;
  readonly #streams = new Set<AbortController>();
  readonly #sessions = new Set<SessionId>();

  constructor(backend: Backend, options: FaultOptions = {}) {
    super(backend);
    this.#injector = new Injector<Message>(options);
  }

  inject(rule: Rule): InstalledFault {
    return this.#injector.inject(rule);
  }

  partition(options: PartitionOptions = {}): InstalledFault {
    this.cutStreams();
    return this.#injector.partition(options);
  }

  cutStreams(error: HoldfastError = lost('Injected fault: the connection was lost.')): void {
    for (const stream of this.#streams) stream.abort(error);
  }

  async expireSessions(): Promise<void> {
    const sessions = [...this.#sessions];
    this.#sessions.clear();
    await Promise.all(sessions.map((session) => this.inner.end(session)));
  }

  calls(method?: BackendMethod): number {
    return this.#injector.calls(method);
  }

  override async open(request: SessionRequest, signal?: AbortSignal): Promise<OpenedSession> {
    const session = await super.open(request, signal);
    this.#sessions.add(session.id);
    return session;
  }

  override close(): Promise<void> {
    this.#injector.close();
    return super.close();
  }

  protected override call<T>(message: Message, send: Send<T>, signal?: AbortSignal): Promise<T> {
    return this.#injector.call(message, send, signal);
  }

  protected override async *stream<T>(
    message: Message,
    open: OpenStream<T>,
    signal: AbortSignal,
  ): AsyncIterable<T> {
    const stream = linkAbort(signal);
    /**
     * Returns how many times to deliver an item. Streams are ordered, so a duplicate never follows
     * a newer item.
     */
    const transmit = async (): Promise<number> => {
      let copies = 0;
      await this.#injector.call(message, async () => copies++, stream.signal);
      return copies;
    };
    let items: AsyncIterator<T> | undefined;
    this.#streams.add(stream.controller);
    try {
      await transmit();
      items = open(stream.signal)[Symbol.asyncIterator]();
      for (;;) {
        const step = await abortable(items.next(), stream.signal);
        if (step.done) return;
        for (let copies = await transmit(); copies > 0; copies--) yield step.value;
      }
    } catch (error) {
      if (signal.aborted) return;
      await this.#injector.waitWhilePaused();
      throw stream.signal.reason ?? error;
    } finally {
      this.#streams.delete(stream.controller);
      stream.unlink();
      stream.controller.abort();
      items?.return?.().catch(() => {});
    }
  }
}
