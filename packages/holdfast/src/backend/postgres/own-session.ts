/**
 * Tracks a session that this process opened, and implements the client side of the fast path in
 * `sql/001j-plain-batches.sql`.
 */
import type {
  Batch,
  LockRequestId,
  Notice,
  Operation,
  RequestOperation,
  Result,
  SessionRequest,
} from '../contract.ts';

export const LOCK_MS_MAX = 1_000;
/** How many characters of a lock name fit in a notification. Longer names skip the fast path. */
export const TOPIC_LENGTH = 256;

/** The response from `serve_plain`. */
export interface PlainResponse {
  readonly tokens: readonly number[];
  readonly notices: Notice[];
  readonly isFlushed: boolean;
  readonly dueMs: number;
}

export class OwnSession {
  readonly ttlMs: number;
  /** The connections must stay open until this time. Each renewal extends it. */
  neededUntilMs: number = Number.NEGATIVE_INFINITY;
  /** How long a request may wait for a PostgreSQL lock. */
  readonly #lockMs: number;
  /** The lock name for each request that the fast path can release. */
  readonly #names = new Map<LockRequestId, string>();
  /** The number of the last batch that was both acknowledged and flushed to disk. */
  #responded = 0;
  /**
   * Summarizes the batches since `#responded` that were acknowledged without a flush: the latest
   * batch number, and the lock requests that those batches released.
   */
  #unflushed: { number: number; readonly ids: LockRequestId[] } | undefined;

  constructor({ ttlMs }: SessionRequest) {
    this.ttlMs = ttlMs;
    // Stop waiting for a PostgreSQL lock before the client retries, at a quarter of the TTL.
    this.#lockMs = Math.ceil(Math.min(LOCK_MS_MAX, ttlMs / 5));
  }

  /**
   * Fields sent with every request on the general path, so the database can detect lost batches.
   */
  get fields(): object {
    return { lockMs: this.#lockMs, responded: this.#responded, unflushed: this.#unflushed };
  }

  /**
   * Returns the arguments for `serve_plain`, or `undefined` if the batch can't use the fast path.
   */
  toPlain({ session, number, operations }: Batch): unknown[] | undefined {
    let kinds = '';
    const ids: LockRequestId[] = [];
    const names: string[] = [];
    for (const operation of operations) {
      if (operation.type === 'release' && this.#names.has(operation.id)) {
        kinds += 'r';
        names.push(this.#names.get(operation.id)!);
      } else if (operation.type === 'request' && isPlain(operation)) {
        kinds += operation.wait ? 'w' : 't';
        names.push(operation.names[0]!);
      } else return undefined;
      ids.push(operation.id);
    }
    return kinds ? [session, number, this.#lockMs, kinds, ids, names] : undefined;
  }

  /** Records a batch's response. Duplicate responses are ignored. */
  noteResponse(
    { number, operations }: Batch,
    results: readonly Result[],
    isFlushed: boolean,
  ): void {
    if (number <= (this.#unflushed?.number ?? this.#responded)) return;
    if (isFlushed) this.#responded = number;
    this.#unflushed = isFlushed ? undefined : { number, ids: this.#unflushed?.ids ?? [] };
    for (const [at, operation] of operations.entries()) {
      if (operation.type === 'release') {
        this.#names.delete(operation.id);
        this.#unflushed?.ids.push(operation.id);
      } else if (
        operation.type === 'request' &&
        isPlain(operation) &&
        results[at]?.type === 'requested'
      )
        this.#names.set(operation.id, operation.names[0]!);
    }
  }
}

export function toResults(operations: readonly Operation[], { tokens }: PlainResponse): Result[] {
  return operations.map((operation, at): Result => {
    const token = tokens[at]!;
    if (operation.type !== 'request') return { type: 'done' };
    if (token === 0) return { type: 'busy' };
    if (token < 0) return { type: 'requested', token: -token, notices: [] };
    const notice = { id: operation.id, name: operation.names[0]!, state: 'held' } as const;
    return { type: 'requested', token, notices: [notice] };
  });
}

function isPlain({ mode, names, value }: RequestOperation): boolean {
  return (
    mode === 'exclusive' &&
    value === undefined &&
    names.length === 1 &&
    names[0]!.length < TOPIC_LENGTH
  );
}
