/** Tracks the operations that gates and HTTP guards are running in this process. */
import { HoldfastError } from '../../model/errors.ts';
import type { Token } from '../../model/token.ts';
import { rejectionText } from '../fence.ts';
import type { VerifiedGrant } from '../grants/verified-grant.ts';
import type { MarkStore } from '../marks/mark-store.ts';

/** A running operation that a newer one has to wait for. */
export interface Unfinished {
  readonly ended: PromiseWithResolvers<void>;
  /** Used in the error message if the operation doesn't finish in time. */
  readonly description: string;
  abort(newer: Token): void;
}

const END_LISTENERS = new WeakMap<Unfinished, Set<() => void>>();

/**
 * Calls `listener` when the operation finishes, and returns a function that removes it. Promise
 * callbacks can't be removed, so using them would leak every request that gave up waiting for a
 * hung operation.
 */
export function whenEnded(operation: Unfinished, listener: () => void): () => void {
  const known = END_LISTENERS.get(operation);
  const listeners = known ?? new Set();
  if (!known) {
    END_LISTENERS.set(operation, listeners);
    void operation.ended.promise.then(() => callListeners(operation));
  }
  listeners.add(listener);
  return () => listeners.delete(listener);
}

function callListeners(operation: Unfinished): void {
  const listeners = END_LISTENERS.get(operation)!;
  END_LISTENERS.delete(operation);
  for (const listener of listeners) listener();
}

/** Identifies a mark store by its directory ID, or by the store itself if it has no directory. */
export type Place = string | MarkStore;

export function placeOf(marks: MarkStore): Place {
  return marks.directoryId ?? marks;
}

const OPERATIONS = Symbol.for('holdfast.operations-1');

/**
 * This is global so that guards with the same marks wait for each other's operations, even if a
 * bundler or test runner loads this module twice. Rename the symbol whenever `Operation` changes.
 */
const shared = globalThis as { [OPERATIONS]?: Set<Operation> };
shared[OPERATIONS] ??= new Set();
const operations = shared[OPERATIONS];

export class Operation implements Unfinished {
  readonly place: Place;
  readonly ended: PromiseWithResolvers<void> = Promise.withResolvers();
  /** Set by `begin`. Until then, newer operations don't wait for this one. */
  #grant: VerifiedGrant | undefined;
  #sinceMs = 0;
  /** Called when the operation finishes. */
  onEnd: (() => void) | undefined;
  readonly #abort: AbortController;

  /** A request with several locks has one operation per lock, and they share a controller. */
  constructor(place: Place, abort: AbortController) {
    this.#abort = abort;
    this.place = place;
    operations.add(this);
  }

  get signal(): AbortSignal {
    return this.#abort.signal;
  }

  get hasEnded(): boolean {
    return !operations.has(this);
  }

  get grant(): VerifiedGrant | undefined {
    return this.#grant;
  }

  get description(): string {
    const { token, holder, resource } = this.#grant!;
    const from = holder === undefined ? '' : ` from ${holder}`;
    const since = new Date(this.#sinceMs).toISOString();
    return `An operation${from} with token ${token} on ${JSON.stringify(resource)} is still running (since ${since})`;
  }

  /** After this call, newer operations in this process wait for this one. */
  begin(grant: VerifiedGrant, sinceMs: number): void {
    this.#grant = grant;
    this.#sinceMs = sinceMs;
  }

  abort(newer: Token): void {
    if (this.signal.aborted) return;
    const error = staleError(this.#grant!.token, newer);
    this.#abort.abort(error);
    this.#grant!.onReject?.(error);
  }

  /** Marks the operation as finished. It's safe to call twice. */
  end(): void {
    if (!operations.delete(this)) return;
    this.onEnd?.();
    this.ended.resolve();
  }
}

export function operationsAt(place: Place): Operation[] {
  return [...operations].filter((each) => each.place === place);
}

/** Returns the running operations that have an older grant for the same lock. */
export function olderOperations(place: Place, newer: VerifiedGrant): Operation[] {
  const key = lockKey(newer);
  return operationsAt(place).filter(
    ({ grant }) => grant && lockKey(grant) === key && mustWaitFor(grant, newer),
  );
}

export type Holding = Pick<VerifiedGrant, 'token' | 'isReader'>;

/** Readers share their lock, so they do not wait for each other. */
export function mustWaitFor(running: Holding, entering: Holding): boolean {
  return running.token < entering.token && !(running.isReader && entering.isReader);
}

/**
 * A lock can protect many resources, and a newer holder waits for older operations on all of them.
 */
export function lockKey({ lockMark, resource }: VerifiedGrant): string {
  return lockMark ?? resource;
}

function staleError(token: Token, mark: Token): HoldfastError {
  // The outcome is unknown, because the older operation may already have changed something.
  return new HoldfastError('stale-token', rejectionText(token, mark), {
    token,
    mark,
    outcome: 'unknown',
  });
}
