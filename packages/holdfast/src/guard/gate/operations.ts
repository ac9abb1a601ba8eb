/** The operations in this process that gates and HTTP guards have not ended yet. */
import { type Deferred, deferred } from '../../base/deferred.ts';
import { HoldfastError } from '../../model/errors.ts';
import type { Token } from '../../model/token.ts';
import { rejectionText } from '../fence.ts';
import type { VerifiedGrant } from '../grants/verified-grant.ts';
import type { MarkStore } from '../marks/mark-store.ts';

/** What a newer operation waits for. */
export interface Unfinished {
  readonly ended: Deferred<void>;
  /** For the error message if the operation does not end in time. */
  readonly description: string;
  abort(newer: Token): void;
}

const END_LISTENERS = new WeakMap<Unfinished, Set<() => void>>();

/**
 * Returns a function that removes the listener. A promise callback cannot be removed, so a hung operation would keep
 * every request in memory that has given up waiting for it.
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

/** The id of the directory of the marks, or the store itself if it has no directory. */
export type Place = string | MarkStore;

export function placeOf(marks: MarkStore): Place {
  return marks.directoryId ?? marks;
}

const OPERATIONS = Symbol.for('holdfast.operations-1');

/**
 * Guards with the same marks wait for each other's operations, even if the process has loaded this module twice, as
 * bundles and test runners do. Rename the symbol when `Operation` changes.
 */
const shared = globalThis as { [OPERATIONS]?: Set<Operation> };
shared[OPERATIONS] ??= new Set();
const operations = shared[OPERATIONS];

export class Operation implements Unfinished {
  readonly place: Place;
  readonly ended: Deferred<void> = deferred();
  /** Undefined until newer operations must wait for this one. */
  #grant: VerifiedGrant | undefined;
  #sinceMs = 0;
  /** Called when it has ended. */
  onEnd: (() => void) | undefined;
  readonly #abort: AbortController;

  /** A request under several locks has an operation for each, with one controller. */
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
    const from = holder === undefined ? '' : ` of ${holder}`;
    const since = new Date(this.#sinceMs).toISOString();
    return `the operation${from} with token ${token} on ${JSON.stringify(resource)} is still running, since ${since}`;
  }

  /** From now on newer operations of this process wait for this one. */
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

  /** Idempotent. */
  end(): void {
    if (!operations.delete(this)) return;
    this.onEnd?.();
    this.ended.resolve();
  }
}

export function operationsAt(place: Place): Operation[] {
  return [...operations].filter((each) => each.place === place);
}

/** The operations that have begun under the same lock with an older grant. */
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

/** A lock may protect many resources. A newer holder waits for the older operations on all of them. */
export function lockKey({ lockMark, resource }: VerifiedGrant): string {
  return lockMark ?? resource;
}

function staleError(token: Token, mark: Token): HoldfastError {
  // The older operation may have changed something before.
  return new HoldfastError('stale-token', rejectionText(token, mark), {
    token,
    mark,
    outcome: 'unknown',
  });
}
