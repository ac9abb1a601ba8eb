/**
 * A session's operations travel in numbered batches, one at a time. The engine applies each number once, so a batch can
 * be repeated until it is answered, and a late copy does nothing. What arrives meanwhile goes into the next batch.
 */
import { onAbort } from '../../base/abort.ts';
import { LIMITS, type OpenedSession, type Operation, type Result } from '../../engine/contract.ts';
import { HoldfastError, withOutcome } from '../../model/errors.ts';
import { CONFIRMATION_MS } from '../limits.ts';
import type { SessionContext } from './context.ts';

/** A refusal is thrown. */
export type Answer = Exclude<Result, { type: 'refused' }>;

interface Entry {
  readonly operation: Operation;
  readonly sizeBytes: number;
  readonly resolve: (answer: Answer) => void;
  readonly reject: (error: unknown) => void;
}

type BatchContext = Pick<SessionContext, 'engine' | 'clock' | 'requests'>;

// Not looked up at each call, because the fake timers of a test may replace it.
const { nextTick } = process;

export class Batches {
  readonly #context: BatchContext;
  readonly #session: Pick<OpenedSession, 'id' | 'ttlMs'>;
  readonly #onFailure: (error: HoldfastError) => void;
  readonly #unsent = new Set<Entry>();
  readonly #abandoned = new AbortController();
  #number = 0;
  #sending: Promise<void> | undefined;
  #stopped: HoldfastError | undefined;

  /** `onFailure`: the session can send nothing more, so it could never release its locks. */
  constructor(
    context: BatchContext,
    session: Pick<OpenedSession, 'id' | 'ttlMs'>,
    onFailure: (error: HoldfastError) => void,
  ) {
    this.#context = context;
    this.#session = session;
    this.#onFailure = onFailure;
  }

  /** Resolves when no batch is on its way. Undefined if that is so now. */
  get sending(): Promise<void> | undefined {
    return this.#sending;
  }

  /** After an abort, the outcome is `rejected` if the operation was not sent yet, and otherwise `unknown`. */
  async send(operation: Operation, signal?: AbortSignal): Promise<Answer> {
    signal?.throwIfAborted();
    if (this.#stopped) throw this.#stopped;
    const sizeBytes = sizeOf(operation);
    let cleanUp: (() => void) | undefined;
    try {
      return await new Promise<Answer>((resolve, reject) => {
        const entry = { operation, sizeBytes, resolve, reject };
        this.#unsent.add(entry);
        this.#sending ??= this.#sendAll();
        cleanUp =
          signal &&
          onAbort(signal, () => {
            cleanUp = this.#cancel(entry, signal.reason);
          });
      });
    } finally {
      cleanUp?.();
    }
  }

  /** Rejects what was not sent. The batch on its way is still repeated, to learn its outcome. */
  stop(error: HoldfastError): void {
    this.#stopped ??= error;
    for (const { reject } of this.#unsent) reject(error);
    this.#unsent.clear();
  }

  /** Also gives up the batch on its way. */
  abandon(error: HoldfastError): void {
    this.stop(error);
    if (this.#sending) this.#abandoned.abort(withOutcome(error, 'unknown'));
  }

  /** A claim is undone by its release. Other operations get a moment, to have a known outcome. */
  #cancel(entry: Entry, reason: unknown): (() => void) | undefined {
    const { clock } = this.#context;
    const giveUp = (): void => entry.reject(withOutcome(reason, 'unknown'));
    if (this.#unsent.delete(entry)) entry.reject(reason);
    else if (entry.operation.type === 'claim') giveUp();
    else return clock.wakeAt(clock.now() + CONFIRMATION_MS, giveUp);
    return undefined;
  }

  /** Ends as soon as nothing waits, so that the batch of the next call is sent in the trace of that call. */
  async #sendAll(): Promise<void> {
    while (this.#unsent.size > 0) {
      // All tasks that can run now add their operations first.
      await new Promise((resolve) => nextTick(resolve));
      if (this.#unsent.size === 0) break;
      await this.#sendBatch(this.#takeBatch());
    }
    this.#sending = undefined;
  }

  #takeBatch(): Entry[] {
    const entries: Entry[] = [];
    let sizeBytes = 0;
    for (const entry of this.#unsent) {
      sizeBytes += entry.sizeBytes;
      if (sizeBytes > LIMITS.batchBytes || entries.length === LIMITS.operations) break;
      entries.push(entry);
    }
    const { batchLength } = this.#context.engine.properties;
    if (batchLength) entries.length = batchLength(entries.map(({ operation }) => operation));
    for (const entry of entries) this.#unsent.delete(entry);
    return entries;
  }

  async #sendBatch(entries: readonly Entry[]): Promise<void> {
    const { engine, requests, clock } = this.#context;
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
      const apply = (signal: AbortSignal) => engine.apply(batch, signal);
      const results = await requests.retry(apply, this.#abandoned.signal, { ttlMs, onFailure });
      for (const [at, result] of results.entries()) {
        if (result.type === 'refused')
          entries[at]!.reject(new HoldfastError(result.code, result.message));
        else entries[at]!.resolve(result);
      }
    } catch (thrown) {
      const error = withOutcome(HoldfastError.from(thrown), mayBeApplied ? 'unknown' : 'rejected');
      this.#onFailure(error);
      for (const { reject } of entries) reject(error);
    }
  }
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
    case 'claim':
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
