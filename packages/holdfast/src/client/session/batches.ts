/**
 * A session sends its operations in numbered batches, one batch at a time. The backend applies each
 * batch number only once, so it's safe to retry until we get a response, and a delayed duplicate
 * has no effect. Operations that arrive in the meantime go into the next batch.
 */

import { LIMITS, type OpenedSession, type Operation, type Result } from '../../backend/contract.ts';
import { createSharedController, onAbort } from '../../base/abort.ts';
import { type Link, LinkedList } from '../../base/collections/linked-list.ts';
import { HoldfastError, withOutcome } from '../../model/errors.ts';
import type { SessionContext } from './context.ts';
import { CONFIRMATION_MS } from './requests.ts';

/**
 * An operation's result as the caller sees it. If the backend rejects the operation, an error is
 * thrown instead.
 */
export type OperationResponse = Exclude<Result, { type: 'rejected' }>;

interface Entry {
  readonly operation: Operation;
  readonly sizeBytes: number;
  readonly resolve: (response: OperationResponse) => void;
  readonly reject: (error: unknown) => void;
  cleanUp: (() => void) | undefined;
}

type BatchContext = Pick<SessionContext, 'backend' | 'clock' | 'requests'>;

// Capture `nextTick` now, because a test's fake timers may replace it later. If it's already a fake
// (which has a `clock` property), skip it, or every batch would wait for the test to advance time.
const nextTick: (run: (value?: unknown) => void) => void =
  'clock' in process.nextTick ? (run) => run() : process.nextTick;

export class Batches {
  readonly #context: BatchContext;
  readonly #session: Pick<OpenedSession, 'id' | 'ttlMs'>;
  readonly #onFailure: (error: HoldfastError) => void;
  readonly #unsent = new LinkedList<Entry>();
  readonly #abandoned = createSharedController();
  #number = 0;
  #sending: Promise<void> | undefined;
  #stopped: HoldfastError | undefined;

  /**
   * `onFailure` is called when a batch fails permanently or is overdue. The session must then be
   * ended, because it has no other way to release its locks.
   */
  constructor(
    context: BatchContext,
    session: Pick<OpenedSession, 'id' | 'ttlMs'>,
    onFailure: (error: HoldfastError) => void,
  ) {
    this.#context = context;
    this.#session = session;
    this.#onFailure = onFailure;
  }

  /** Resolves once no batch is in flight. It's `undefined` if that's already the case. */
  get sending(): Promise<void> | undefined {
    return this.#sending;
  }

  /**
   * Adds an operation to the next batch. If `signal` aborts, the error's outcome is `rejected` if
   * the operation hadn't been sent yet, and `unknown` otherwise.
   */
  send(operation: Operation, signal?: AbortSignal): Promise<OperationResponse> {
    return new Promise((resolve, reject) => {
      signal?.throwIfAborted();
      if (this.#stopped) throw this.#stopped;
      const entry: Entry = {
        operation,
        sizeBytes: sizeOf(operation),
        resolve,
        reject,
        cleanUp: undefined,
      };
      const link = this.#unsent.add(entry);
      this.#sending ??= this.#context.requests.inBackendContext(() => this.#sendAll());
      if (signal) entry.cleanUp = onAbort(signal, () => this.#cancel(link, signal.reason));
    });
  }

  /**
   * Rejects the operations that haven't been sent. The batch in flight is still retried, so that we
   * learn its outcome.
   */
  stop(error: HoldfastError): void {
    this.#stopped ??= error;
    this.#unsent.drain((entry) => fail(entry, error));
  }

  /** Like `stop`, but also gives up on the batch in flight. */
  abandon(error: HoldfastError): void {
    this.stop(error);
    if (this.#sending) this.#abandoned.abort(withOutcome(error, 'unknown'));
  }

  /**
   * Cancels an operation. A lock request that was already sent fails immediately, because its
   * caller undoes it with a release. Any other operation that was sent waits briefly for a
   * response, in the hope of reporting a known outcome.
   */
  #cancel(link: Link<Entry>, reason: unknown): void {
    const { clock } = this.#context;
    const entry = link.value;
    const giveUp = (): void => entry.reject(withOutcome(reason, 'unknown'));
    if (this.#unsent.delete(link)) entry.reject(reason);
    else if (entry.operation.type === 'request') giveUp();
    else entry.cleanUp = clock.wakeAt(clock.now() + CONFIRMATION_MS, giveUp);
  }

  /**
   * Sends batches until the queue is empty. Only the first batch is traced as part of the call that
   * started the loop.
   */
  async #sendAll(): Promise<void> {
    const sendNext = () => this.#sendBatch(this.#takeBatch());
    const { activity } = this.#context.requests;
    activity?.begin();
    for (let isFirst = true; this.#unsent.first; isFirst = false) {
      // Let every task that's ready to run add its operations first.
      await new Promise((resolve) => nextTick(resolve));
      if (!this.#unsent.first) break;
      await (isFirst ? sendNext() : this.#context.requests.inClientContext(sendNext));
    }
    this.#sending = undefined;
    activity?.end();
  }

  #takeBatch(): Entry[] {
    const entries: Entry[] = [];
    let sizeBytes = 0;
    for (let link = this.#unsent.first; link; link = link.next) {
      sizeBytes += link.value.sizeBytes;
      if (sizeBytes > LIMITS.batchBytes || entries.length === LIMITS.operations) break;
      entries.push(link.value);
    }
    const { batchLength } = this.#context.backend.properties;
    if (batchLength) entries.length = batchLength(entries.map(({ operation }) => operation));
    for (const _ of entries) this.#unsent.delete(this.#unsent.first!);
    return entries;
  }

  async #sendBatch(entries: readonly Entry[]): Promise<void> {
    const { backend, requests, clock } = this.#context;
    const { id: session, ttlMs } = this.#session;
    const batch = {
      session,
      number: ++this.#number,
      operations: entries.map(({ operation }) => operation),
    };
    const overdueMs = clock.now() + ttlMs;
    let mayBeApplied = false;
    const onFailure = (thrown: unknown): void => {
      const error = HoldfastError.from(thrown);
      mayBeApplied ||= error.outcome === 'unknown';
      if (this.#stopped && !mayBeApplied) throw this.#stopped;
      if (clock.now() > overdueMs) this.#onFailure(error);
    };
    try {
      const apply = (signal: AbortSignal) => backend.apply(batch, signal);
      const results = await requests.retry(apply, this.#abandoned.signal, { ttlMs, onFailure });
      for (const [at, result] of results.entries()) {
        const entry = entries[at]!;
        entry.cleanUp?.();
        if (result.type === 'rejected')
          entry.reject(new HoldfastError(result.code, result.message));
        else entry.resolve(result);
      }
    } catch (thrown) {
      const error = withOutcome(HoldfastError.from(thrown), mayBeApplied ? 'unknown' : 'rejected');
      this.#onFailure(error);
      for (const entry of entries) fail(entry, error);
    }
  }
}

function fail({ cleanUp, reject }: Entry, error: unknown): void {
  cleanUp?.();
  reject(error);
}

/** Returns the operation's size in bytes. Throws `request-too-large` if it can't fit in a batch. */
function sizeOf(operation: Operation): number {
  let sizeBytes = 0;
  for (const text of textsOf(operation)) sizeBytes += Buffer.byteLength(text);
  if (sizeBytes <= LIMITS.batchBytes) return sizeBytes;
  const text = `The keys and values total ${sizeBytes} bytes, but the limit is ${LIMITS.batchBytes}. Keep large data in your database instead.`;
  throw new HoldfastError('request-too-large', text);
}

function textsOf(operation: Operation): readonly string[] {
  switch (operation.type) {
    case 'request':
      return operation.value ? [...operation.names, operation.value] : operation.names;
    case 'release':
      return [];
    case 'proclaim':
      return [operation.value];
    case 'move':
      return [operation.hold.name];
    case 'break':
      return [operation.hold.name, operation.note];
    case 'write':
      return [
        ...operation.expect.map(({ key }) => key),
        ...operation.holds.map(({ name }) => name),
        ...operation.changes.flatMap(({ key, value }) => [key, value ?? '']),
      ];
  }
}
