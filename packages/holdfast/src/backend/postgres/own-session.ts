/**
 * The state of a session that this process has opened, and the client's side of the short path in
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
/** The number of characters of a name that a notification carries. Longer names do not take the short path. */
export const TOPIC_LENGTH = 256;

/** The answer of `serve_plain`. */
export interface PlainResponse {
  readonly tokens: readonly number[];
  readonly notices: Notice[];
  readonly isFlushed: boolean;
  readonly dueMs: number;
}

export class OwnSession {
  readonly ttlMs: number;
  /** The session needs its connections until this time, unless it is renewed. */
  neededUntilMs: number = Number.NEGATIVE_INFINITY;
  /** The longest wait for a lock in the database. */
  readonly #lockMs: number;
  /** The names of the lock requests that the short path can release. */
  readonly #names = new Map<LockRequestId, string>();
  /** The number of the last batch that was answered and flushed. */
  #responded = 0;
  /**
   * The batches that were answered without a flush since `#responded`: the number of the last one, and the lock requests that
   * they released.
   */
  #unflushed: { number: number; readonly ids: LockRequestId[] } | undefined;

  constructor({ ttlMs }: SessionRequest) {
    this.ttlMs = ttlMs;
    // The client repeats a request after a quarter of the TTL. The first copy must have stopped waiting by then.
    this.#lockMs = Math.ceil(Math.min(LOCK_MS_MAX, ttlMs / 5));
  }

  /**
   * The fields that each request of the general path carries. The database learns from them whether it has lost
   * batches.
   */
  get fields(): object {
    return { lockMs: this.#lockMs, responded: this.#responded, unflushed: this.#unflushed };
  }

  /** The arguments of `serve_plain`, if the batch is plain. */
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

  /** Records the answer to a batch. A second answer to the same batch changes nothing. */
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
