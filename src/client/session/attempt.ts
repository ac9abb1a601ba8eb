/**
 * Attempts make it safe for requests to arrive late or twice.
 *
 * Each attempt has an attempt key. The write that begins the attempt compares the version of this key, and
 * the end of the attempt raises the version. From then on, a copy of the first write changes nothing,
 * however late it arrives. Attempt keys belong to the lease of the session. After the lease has ended, a
 * copy fails because it needs the lease, whose id the authority never grants again.
 *
 *   acquire   if attempt key 0 has version 7: put orders/42/7a3f-12
 *   release   delete orders/42/7a3f-12; if attempt key 0 has version 7, raise it to 8
 *
 * So the same request ends an abandoned attempt and a completed one, whether or not the first write has arrived. Each
 * attempt has a new name, so a late release cannot delete a newer claim.
 *
 * On etcd, every deleted key of a lock slows that lock down until the next compaction, so names are reused there. A
 * batch of releases then has an attempt key of its own, so that its copies change nothing.
 *
 * Claims that begin in the same turn of the event loop share an attempt key, and the releases of one turn
 * are sent in one batch. So 64 locks that are taken and released at once cost one additional write, and not
 * 64.
 *
 * If an "end" (the request that ends an attempt) fails, it is sent again after each session renewal. Otherwise an
 * unused claim would exist for as long as the session. This includes ends that the authority refused, because it may
 * allow them later, for instance when a permission is granted again. A full store accepts deletes, but no writes. In
 * that case the claim is deleted immediately, and the version of the attempt key is raised when the store has room
 * again.
 */
import { type Bytes, EMPTY } from '../../base/bytes.ts';
import { HoldfastError } from '../../model/errors.ts';
import type { Compare, Operation, Revision, TxnResult } from '../../kv/model/transaction.ts';
import { isTransient } from '../recipes/authority/authority.ts';
import { reservedKey } from '../../engine/etcd/keys.ts';
import type { Session } from './session.ts';

type VersionCompare = Compare & { readonly value: number };

/** The last part of the keys of a claim, such as `7a3f-1`. */
export interface ClaimName {
  readonly text: string;
  /** Earlier claims with this name were deleted by this revision. */
  readonly freeSince: Revision;
}

/** Called with the revision by which the operations were applied. */
type OnFinal = (revision: Revision) => void;

class AttemptKey {
  readonly key: Bytes;
  open: VersionCompare;
  /** A request that raises the version has been sent and not been answered. */
  isClosing = false;
  readonly close: Operation;

  constructor({ authority, leaseHex, id }: Session, number: number) {
    this.key = reservedKey(authority.namespace, 'attempt', leaseHex, String(number));
    this.open = { key: this.key, target: 'version', result: '=', value: 0 };
    this.close = { type: 'put', key: this.key, value: EMPTY, lease: id };
  }

  raise(): void {
    this.isClosing = false;
    this.open = { key: this.key, target: 'version', result: '=', value: this.open.value + 1 };
  }
}

/** Attempt keys to close. Each version is raised only if its comparison shows that the attempt is still open. */
type KeysToClose = Map<AttemptKey, Compare>;

/** The final operations of all attempts that end in one turn. */
interface EndBatch {
  attempts: number;
  readonly onFinal: OnFinal[];
  readonly operations: Operation[];
  readonly toClose: KeysToClose;
  readonly sent: Promise<TxnResult>;
}

/** The number of operations in one batch. Engines may allow fewer. */
const BATCH_OPERATIONS_MAX = 64;
/** With this many failed ends, no new attempt begins. */
const FAILED_ENDS_MAX = 1_000;
/** The number of refused ends that are sent again at the same time. */
const REFUSED_ENDS_AT_ONCE = 64;
/** Other transactions may share the revision, because none of them uses these keys. */
const SHARED_REVISION = { shareRevision: true };

export class Attempts {
  readonly session: Session;
  /** Attempt keys that no attempt uses, with no request in flight. */
  readonly #freeKeys: AttemptKey[] = [];
  readonly #operationsMax: number;
  /** Ends that failed and are sent again. */
  readonly #failedEnds: (() => Promise<TxnResult>)[] = [];
  /**
   * Ends that the authority refused, one for each claim. Unlike failed ends, they never prevent new attempts. All
   * are kept, because nothing else would delete their claims while the session lives.
   */
  readonly #refusedEnds = new Map<object, () => Promise<TxnResult>>();
  /** The error of the last failed end. */
  #lastError: unknown;
  /** Names that no claim has, and that no request in flight can delete. */
  readonly #freeNames: ClaimName[] = [];
  readonly #reusesNames: boolean;
  #keyCount = 0;
  #nameCount = 0;
  #sharedKey: AttemptKey | undefined;
  #batch: EndBatch | undefined;

  constructor(session: Session) {
    this.session = session;
    const { operationsMax, scansDeletedKeys = false } = session.authority.engine.capabilities;
    this.#reusesNames = scansDeletedKeys;
    // The batch's own attempt key needs one operation.
    this.#operationsMax = Math.min(BATCH_OPERATIONS_MAX, operationsMax - Number(scansDeletedKeys));
  }

  /** `shared`: uses the attempt key of all claims that begin in this turn. */
  begin(shared: boolean): Attempt {
    if (this.#failedEnds.length >= FAILED_ENDS_MAX) {
      void this.retryFailedEnds();
      throw this.#lastError;
    }
    return new Attempt(this, shared ? this.#keyOfTurn() : this.takeKey());
  }

  takeName(mayBeUsed: boolean): ClaimName {
    const free = mayBeUsed ? this.#freeNames.pop() : undefined;
    if (free !== undefined) return free;
    const { leaseHex } = this.session;
    const number = this.#nameCount++;
    return { text: number === 0 ? leaseHex : `${leaseHex}-${number}`, freeSince: 0 };
  }

  freeName(name: ClaimName): void {
    if (this.#reusesNames) this.#freeNames.push(name);
  }

  takeKey(): AttemptKey {
    return this.#freeKeys.pop() ?? new AttemptKey(this.session, this.#keyCount++);
  }

  freeKey(attemptKey: AttemptKey): void {
    this.#freeKeys.push(attemptKey);
  }

  /**
   * Adds the final operations of an attempt to the batch of this turn. Closes the attempt if it has a key.
   * Calls `onFinal` if they were applied and cannot be applied again.
   */
  end(
    attempt: Attempt,
    operations: readonly Operation[],
    attemptKey: AttemptKey | undefined,
    onFinal?: OnFinal,
  ): Promise<TxnResult> {
    const others = this.#batch;
    const size = others ? others.operations.length + others.toClose.size : 0;
    if (size + operations.length + 1 > this.#operationsMax) this.#batch = undefined;
    this.#batch ??= this.#startBatch();
    const batch = this.#batch;
    batch.attempts++;
    for (const operation of operations) batch.operations.push(operation);
    const open = attemptKey?.open;
    if (attemptKey && open) batch.toClose.set(attemptKey, open);
    if (onFinal && this.#reusesNames) batch.onFinal.push(onFinal);
    return batch.sent.catch((error) => {
      if (!isRefusal(error)) throw error;
      const toClose: KeysToClose = new Map(attemptKey && open && [[attemptKey, open]]);
      // One of the operations was refused. Each attempt now ends in a request of its own.
      const end = (): Promise<TxnResult> => this.#close(operations, toClose);
      if (batch.attempts > 1) return this.sendCleanup(attempt, end, operations);
      this.#refusedEnds.set(attempt, end);
      throw error;
    });
  }

  #keyOfTurn(): AttemptKey {
    if (!this.#sharedKey) {
      this.#sharedKey = this.takeKey();
      void Promise.resolve().then(() => {
        this.#sharedKey = undefined;
      });
    }
    return this.#sharedKey;
  }

  #startBatch(): EndBatch {
    const operations: Operation[] = [];
    const toClose: KeysToClose = new Map();
    const end = (): Promise<TxnResult> => this.#close(operations, toClose);
    const sent = Promise.resolve().then(() => {
      if (this.#batch === batch) this.#batch = undefined;
      const sending = batch.onFinal.length > 0 ? this.#closeOnce(batch) : end();
      return sending.catch((error) => {
        if (isRefusal(error)) throw error;
        return this.#afterFailure(error, end, operations);
      });
    });
    const batch: EndBatch = { attempts: 0, onFinal: [], operations, toClose, sent };
    return batch;
  }

  /**
   * Sends a request that ends a claim or an attempt. After a failure it is sent again until it succeeds or the session
   * ends. If the store is full, only `deletes` are applied at first. `claim` identifies what ends, so that a refused
   * release is stored only once, even if the caller repeats it.
   */
  sendCleanup(
    claim: object,
    end: () => Promise<TxnResult>,
    deletes: readonly Operation[],
  ): Promise<TxnResult> {
    return end().catch((error) => {
      if (!isRefusal(error)) return this.#afterFailure(error, end, deletes);
      this.#refusedEnds.set(claim, end);
      throw error;
    });
  }

  #afterFailure(
    error: unknown,
    end: () => Promise<TxnResult>,
    deletes: readonly Operation[],
  ): Promise<TxnResult> {
    if (this.session.alive) {
      this.#lastError = error;
      this.#failedEnds.push(end);
    }
    if (!HoldfastError.is(error, 'no-space')) return Promise.reject(error);
    const { engine } = this.session.authority;
    return this.session.call(() => engine.txn({ success: deletes }, SHARED_REVISION));
  }

  async #retryRefusedEnds(): Promise<void> {
    const ends = [...this.#refusedEnds];
    this.#refusedEnds.clear();
    while (ends.length > 0) {
      const repeated = ends
        .splice(0, REFUSED_ENDS_AT_ONCE)
        .map(([claim, end]) => end().catch(() => this.#refusedEnds.set(claim, end)));
      await Promise.all(repeated);
    }
  }

  /** Retries all refused ends, and the failed ends until one fails again. The next call retries that end last. */
  async retryFailedEnds(): Promise<void> {
    void this.#retryRefusedEnds();
    for (let end = this.#failedEnds.pop(); end; end = this.#failedEnds.pop()) {
      try {
        await end();
      } catch {
        this.#failedEnds.unshift(end);
        return;
      }
    }
  }

  /** If this is refused as well, the key stays unused, and the next attempt takes another one. */
  discard(attemptKey: AttemptKey): void {
    this.#close([], new Map([[attemptKey, attemptKey.open]])).catch(() => {});
  }

  /** Sends a batch under an attempt key of its own. After a failure that key stays unused, because its version is unknown. */
  async #closeOnce({ operations, toClose, onFinal }: EndBatch): Promise<TxnResult> {
    const own = this.takeKey();
    const { open } = own;
    const answer = await this.#close(operations, toClose, own);
    // An operator may have deleted the attempt key.
    if (!wasApplied(answer, open)) return await this.#close(operations, toClose);
    this.#onRaised(own, open);
    // Not final at version 0: that comparison would hold again if an operator deleted the attempt key.
    if (open.value > 0) for (const listener of onFinal) listener(answer.header.revision);
    return answer;
  }

  #close(
    operations: readonly Operation[],
    toClose: KeysToClose,
    own?: AttemptKey,
  ): Promise<TxnResult> {
    const success: Operation[] = own ? [own.close] : [];
    for (const [attemptKey, open] of toClose) {
      // The version was raised meanwhile, and a new attempt may use the key.
      if (attemptKey.open !== open) continue;
      attemptKey.isClosing = true;
      success.push({ type: 'txn', compare: [open], success: [attemptKey.close] });
    }
    for (const operation of operations) success.push(operation);
    const { engine } = this.session.authority;
    const open = own?.open;
    const request = open
      ? { compare: [open], success, failure: [{ type: 'range', key: open.key } as const] }
      : { success };
    return this.session
      .call(() => engine.txn(request, SHARED_REVISION))
      .then((answer) => {
        if (open && !wasApplied(answer, open)) return answer;
        for (const [attemptKey, open] of toClose) this.#onRaised(attemptKey, open);
        return answer;
      });
  }

  /** Two requests may both try to raise the version. Only the first response counts. */
  #onRaised(attemptKey: AttemptKey, opened: Compare): void {
    if (attemptKey.open !== opened) return;
    attemptKey.raise();
    this.#freeKeys.push(attemptKey);
  }
}

/**
 * Whether a request that raises this version was applied, possibly by an earlier copy. The failure branch of the
 * request reads the key.
 */
function wasApplied({ succeeded, results: [read] }: TxnResult, open: VersionCompare): boolean {
  return succeeded || (read?.type === 'range' && read.kvs[0]?.version === open.value + 1);
}

/** Whether the authority refused the request, so that a copy would be refused as well. */
function isRefusal(error: unknown): boolean {
  const isOver = HoldfastError.is(error, 'session-lost') || HoldfastError.is(error, 'no-space');
  return !isOver && !isTransient(error);
}

export class Attempt {
  /** The write that begins the attempt was answered, so a claim may exist. */
  isBegun = false;
  /** How often that write was sent. If more than once, a copy may still be on its way. */
  timesSent = 0;
  readonly #attempts: Attempts;
  #key: AttemptKey;
  /** A snapshot of `#key.open`, which changes when another claim of the same turn ends. */
  #open: VersionCompare;

  constructor(attempts: Attempts, attemptKey: AttemptKey) {
    this.#attempts = attempts;
    this.#key = attemptKey;
    this.#open = attemptKey.open;
  }

  /** `mayBeUsed`: an earlier claim may have had the name. */
  takeName(mayBeUsed: boolean): ClaimName {
    return this.#attempts.takeName(mayBeUsed);
  }

  /** Call when the attempt is closed, no key has the name, and no request can delete one. */
  freeName(name: ClaimName): void {
    this.#attempts.freeName(name);
  }

  /** True on the authority while the attempt is open. The write that begins the attempt compares it. */
  get openCondition(): Compare {
    return this.#open;
  }

  get key(): Bytes {
    return this.#key.key;
  }

  /** The version of the attempt key while this attempt is open. */
  get version(): number {
    return this.#open.value;
  }

  /** Closes the attempt in its only write. `note` stores the outcome for copies of the request. */
  close(note: Bytes = EMPTY): Operation {
    return { type: 'put', key: this.#key.key, value: note, lease: this.#attempts.session.id };
  }

  /** Call after a write with `close` was answered, if the attempt continues. */
  reopen(): void {
    this.#key.raise();
    this.#open = this.#key.open;
  }

  /** Call after a write with `close` was answered, if the attempt is over. */
  finish(): void {
    this.reopen();
    this.free();
  }

  /** Call when the attempt is closed and has no request in flight. */
  free(): void {
    this.#attempts.freeKey(this.#key);
  }

  /** Call when the first request was refused. Closes the attempt, so that its key can be used again. */
  discard(refusal: unknown): void {
    // A full store would refuse this as well.
    if (HoldfastError.is(refusal, 'no-space')) return;
    if (this.isOpen) this.#attempts.discard(this.#key);
  }

  /** False if another claim of the same turn has ended and raised the version. */
  get isOpen(): boolean {
    return this.#key.open === this.#open;
  }

  /**
   * True if another claim of the same turn has ended or is ending. The authority may report the attempt as
   * closed before it answers the request that closed it.
   */
  get mayBeClosed(): boolean {
    return !this.isOpen || this.#key.isClosing;
  }

  /** Starts again with another attempt key. */
  restart(): void {
    this.#key = this.#attempts.takeKey();
    this.#open = this.#key.open;
  }

  /** Closes the attempt on the authority and applies `operations`, possibly twice. See `Attempts.end`. */
  end(operations: readonly Operation[], onFinal?: OnFinal): Promise<TxnResult> {
    return this.#attempts.end(this, operations, this.isOpen ? this.#key : undefined, onFinal);
  }
}
