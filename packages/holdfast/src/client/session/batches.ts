/**
 * A session sends its operations in numbered batches, one at a time. The backend applies each number once, so a batch
 * can be repeated until it is answered, and a late copy does nothing. Operations that arrive meanwhile go into the next
 * batch.
 */

import { LIMITS, type OpenedSession, type Operation, type Result } from '../../backend/contract.ts';
import { lastingController, onAbort } from '../../base/abort.ts';
import { type Link, LinkedList } from '../../base/collections/linked-list.ts';
import { HoldfastError, withOutcome } from '../../model/errors.ts';
import type { SessionContext } from './context.ts';
import { CONFIRMATION_MS } from './requests.ts';

/** The result of an operation as its caller sees it. A refusal of the backend is thrown instead. */
export type OperationResponse = Exclude<Result, { type: 'rejected' }>;

interface Entry {
  readonly operation: Operation;
  readonly sizeBytes: number;
  readonly resolve: (response: OperationResponse) => void;
  readonly reject: (error: unknown) => void;
  cleanUp: (() => void) | undefined;
}

type BatchContext = Pick<SessionContext, 'backend' | 'clock' | 'requests'>;

// `nextTick` is read once, because the fake timers of a test may replace it later. A fake one, which has a
// `clock`, would hold each batch until the test moves time.
const nextTick: (run: (value?: unknown) => void) => void =
  'clock' in process.nextTick ? (run) => run() : process.nextTick;

export class Batches {
  readonly #context: BatchContext;
  readonly #session: Pick<OpenedSession, 'id' | 'ttlMs'>;
  readonly #onFailure: (error: HoldfastError) => void;
  readonly #unsent = new LinkedList<Entry>();
  readonly #abandoned = lastingController();
  #number = 0;
  #sending: Promise<void> | undefined;
  #stopped: HoldfastError | undefined;

  /**
   * `onFailure` is called when a batch has failed for good, or is overdue. The session must then end, because it could
   * not release its locks.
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

  /** A promise that resolves when no batch is in flight any more, or `undefined` if none is in flight now. */
  get sending(): Promise<void> | undefined {
    return this.#sending;
  }

  /**
   * Adds an operation to the next batch. After an abort, the outcome is `rejected` if the operation was not sent yet,
   * and otherwise `unknown`.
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

  /** Rejects the operations that were not sent yet. The batch in flight is still repeated, to learn its outcome. */
  stop(error: HoldfastError): void {
    this.#stopped ??= error;
    this.#unsent.drain((entry) => fail(entry, error));
  }

  /** Stops like `stop`, and also gives up the batch in flight. */
  abandon(error: HoldfastError): void {
    this.stop(error);
    if (this.#sending) this.#abandoned.abort(withOutcome(error, 'unknown'));
  }

  /**
   * Cancels an operation. A lock request that was sent fails at once, because its caller undoes it with a release. Other sent
   * operations wait a moment for their answer, so that their outcome is known.
   */
  #cancel(link: Link<Entry>, reason: unknown): void {
    const { clock } = this.#context;
    const entry = link.value;
    const giveUp = (): void => entry.reject(withOutcome(reason, 'unknown'));
    if (this.#unsent.delete(link)) entry.reject(reason);
    else if (entry.operation.type === 'request') giveUp();
    else entry.cleanUp = clock.wakeAt(clock.now() + CONFIRMATION_MS, giveUp);
  }

  /** Sends batches until no operation waits. Only the first batch belongs to the trace of the call that starts the loop. */
  async #sendAll(): Promise<void> {
    const sendNext = () => this.#sendBatch(this.#takeBatch());
    const { activity } = this.#context.requests;
    activity?.begin();
    for (let isFirst = true; this.#unsent.first; isFirst = false) {
      // All tasks that can run now add their operations first.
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

/** Errors: `request-too-large`. */
function sizeOf(operation: Operation): number {
  let sizeBytes = 0;
  for (const text of textsOf(operation)) sizeBytes += Buffer.byteLength(text);
  if (sizeBytes <= LIMITS.batchBytes) return sizeBytes;
  const text = `the keys and values have ${sizeBytes} bytes, and the limit is ${LIMITS.batchBytes}: keep large data in your database`;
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
