/**
 * The guards' share of the application's connection pool (ADR 238).
 *
 * A callback may need a second connection, to query the pool or to make a nested call. If every connection belonged to such
 * a callback, they'd all wait forever while holding their locks. So transactions queue here for a slot, there's one slot
 * fewer than there are connections, and the spare connection is only lent to calls that open transactions are waiting for.
 */
import { abortable } from '../../base/abort.ts';
import { type Deferred, deferred } from '../../base/deferred.ts';
import { realClock } from '../../base/node/system.ts';
import {
  findEnclosing,
  findWaitingFor,
  type Key,
  type RunningCallback,
  type Wait,
  watchForDeadlock,
} from '../../client/nesting.ts';
import { HoldfastError } from '../../model/errors.ts';
import type { Transaction } from '../transaction.ts';
import { limitWait, type WaitLimits } from '../turns.ts';
import { choosePatienceMs, PATIENCE_MS, type PoolUser, SpareCheck } from './spare.ts';

export interface SlotRequest extends Pick<Wait, 'name' | 'hasTimeout'> {
  /**
   * The locks behind the caller's grants. Async context doesn't know about a grant that was passed
   * in.
   */
  readonly keys?: readonly Key[];
  /** True if the call was given a grant, which it can't release while it waits. */
  readonly keepsGrant?: boolean;
  /** Puts the call at the front of the queue. Nested calls always go there. */
  readonly isUrgent?: boolean;
}

/** The right to use one connection, from the time it's requested. */
export interface Slot {
  /**
   * Resolves when the slot is granted or released. Rejects with `deadlock` if a nested call is
   * stuck waiting for it.
   */
  ready: Promise<void>;
  /** Gives up the slot, or the wait for it. It's safe to call twice. */
  release(): void;
  readonly sinceMs: number;
  readonly user: PoolUser;
  /** The slots of the transactions that the call was started from, outermost first. */
  readonly enclosing: readonly Slot[];
  readonly granted: Deferred<void>;
  /** The locks and turns that the call holds, which open transactions may be waiting for. */
  readonly keys: readonly Key[];
  readonly keepsGrant: boolean;
  transaction?: Transaction;
  /** How long the pool took to provide the connection. */
  connectMs: number;
  hasStartedCallback: boolean;
  isLoan: boolean;
}

const LEND_EVERY_MS = 20;
const GUESS_AFTER_MS = 5_000;
/** Long enough to take an uncontended lock. */
const KEEP_MS_MIN = 100;
/** How long a loan may keep everything else waiting, while no transaction sends a statement. */
const LOAN_SILENCE_MS = 30_000;
/** How long a recalled borrower's callback has the spare connection to itself. It's limited because the callback may hang. */
const RECALL_GRACE_MS = 10_000;
const SHRINK_MS_MAX = 60_000;
const SHRINK_AFTER_DEADLOCK_MS = 600_000;

/** Several guards may use one pool. */
const shares = new WeakMap<object, PoolShare>();
let count = 0;

export class PoolShare {
  /**
   * The key that represents this pool in deadlock detection. Every transaction's callback holds it.
   */
  readonly key: Key = `connection ${++count}`;
  readonly #size: number;
  readonly #spare: SpareCheck;
  readonly #granted = new Set<Slot>();
  readonly #urgent = new Set<Slot>();
  readonly #queued = new Set<Slot>();
  /** The slots that have no connection yet, whether they're granted or not, oldest first. */
  readonly #unconnected = new Set<Slot>();
  /** The number of slots. It's lowered for a while if the pool turns out to have fewer connections to give. */
  #limit: number;
  #restoreAtMs = 0;
  #connectedAtMs = -Infinity;
  /** The calls that gave up their leases and are still waiting for a connection. */
  #retries = 0;
  #isLendingPlanned = false;
  #noLoanUntilMs = 0;
  #hasWarned = false;

  private constructor(pool: object, size: number) {
    this.#size = size;
    this.#spare = new SpareCheck(pool, () => this.#countWorking());
    this.#limit = Math.max(1, size - 1);
  }

  static of(pool: object, size: number): PoolShare {
    const known = shares.get(pool);
    const share = known && known.#size === size ? known : new PoolShare(pool, size);
    shares.set(pool, share);
    return share;
  }

  /** Whether some call has been waiting for a connection for longer than it could hold a lock. */
  get isBehind(): boolean {
    const oldestMs = first(this.#unconnected)?.sinceMs ?? Infinity;
    return this.#retries > 0 || realClock.now() - oldestMs > PATIENCE_MS;
  }

  /** How long calls have been waiting without any of them getting a connection. It's 0 unless the pool is behind. */
  get stalledMs(): number {
    return this.isBehind ? realClock.now() - this.#connectedAtMs : 0;
  }

  request(user: PoolUser, { keys = [], keepsGrant = false, isUrgent, ...wait }: SlotRequest): Slot {
    const granted = deferred<void>();
    const callbacks = findEnclosing();
    const slot: Slot = {
      ready: granted.promise,
      release: () => this.#release(slot),
      sinceMs: realClock.now(),
      user,
      enclosing: this.#findSlots(callbacks),
      granted,
      keys: [...keys, ...callbacks.flatMap((callback) => [...callback.keys])],
      keepsGrant,
      connectMs: 0,
      hasStartedCallback: false,
      isLoan: false,
    };
    const isNested = slot.enclosing.length > 0;
    this.#unconnected.add(slot);
    (isNested || isUrgent ? this.#urgent : this.#queued).add(slot);
    this.#grantFreeSlots();
    if (this.isGranted(slot)) return slot;
    if (isNested) {
      slot.ready = this.#watchNested(slot, wait);
      this.#lend();
    }
    this.#lendLater();
    return slot;
  }

  isGranted(slot: Slot): boolean {
    return this.#granted.has(slot);
  }

  /** Gives the slot to a transaction, which releases it when it ends. */
  assign(slot: Slot, transaction: Transaction): void {
    slot.transaction = transaction;
    transaction.onEnd(slot.release);
    transaction.onConnected((connectMs) => this.#noteConnected(slot, connectMs));
  }

  /** Waits for a slot, and then until the pool shows that it has a connection for it. The caller must release the slot. */
  async reserve(
    user: PoolUser,
    request: SlotRequest & WaitLimits & { readonly isRetry: boolean },
  ): Promise<Slot> {
    const { name, hasTimeout, isRetry } = request;
    const slot = this.request(user, { name, hasTimeout });
    if (isRetry) this.#retries++;
    try {
      await limitWait(user.clock, request, async (limit) => {
        await abortable(slot.ready, limit);
        const sinceMs = realClock.now();
        // If the probe fails, the transaction will report why.
        await abortable(this.#spare.probe(user), limit);
        this.#noteConnected(slot, realClock.now() - sinceMs);
      });
      return slot;
    } catch (error) {
      slot.release();
      throw error;
    } finally {
      if (isRetry) this.#retries--;
    }
  }

  /** Releases a reserved slot unless a transaction takes it in time. Only half of the slots may be kept for long. */
  keepFor(slot: Slot, ms: number): void {
    const kept = [...this.#granted].filter(({ transaction }) => !transaction).length;
    const keepMs = kept <= Math.ceil(this.#limit / 2) ? Math.max(ms, KEEP_MS_MIN) : KEEP_MS_MIN;
    const expire = (): void => {
      if (!slot.transaction) slot.release();
    };
    realClock.wakeAt(realClock.now() + keepMs, expire, true);
  }

  /**
   * Checks that the pool still has a spare connection before a callback starts, because other code may be holding some, as
   * a `LISTEN` client does. If this returns false, the transaction must give its connection back and queue again.
   */
  async mayStartCallback(slot: Slot): Promise<boolean> {
    const isFirst = ![...this.#granted].some(({ hasStartedCallback }) => hasStartedCallback);
    slot.hasStartedCallback = isFirst || slot.isLoan || (await this.#leavesSpare(slot));
    return slot.hasStartedCallback;
  }

  /**
   * Waits for the transactions that enclose the current code to end. Throws `deadlock` if they seem
   * to be waiting for this call.
   */
  async waitForEnclosing(
    user: PoolUser,
    wait: WaitLimits & Pick<Wait, 'name' | 'advice'>,
  ): Promise<void> {
    const ends = this.#findSlots(findEnclosing()).map(
      ({ transaction }) => new Promise<void>((resolve) => transaction!.onEnd(resolve)),
    );
    if (ends.length === 0) return;
    const stuck = { ...wait, hasTimeout: wait.waitMs !== undefined, isStuck: () => true };
    await limitWait(user.clock, wait, (limit) =>
      watchForDeadlock(user, abortable(Promise.all(ends), limit), stuck),
    );
  }

  async #leavesSpare({ user, connectMs, transaction }: Slot): Promise<boolean> {
    // The slot may have been granted before the share shrank.
    if (this.#countWorking() > this.#limit) return false;
    if (this.#spare.isConfirmed) return true;
    const { openingMs, signal } = transaction!;
    const patienceMs = Math.min(choosePatienceMs(connectMs), openingMs);
    if (await abortable(this.#spare.check(user, patienceMs), signal)) return true;
    this.#shrinkToFit(user);
    return false;
  }

  #findSlots(callbacks: readonly RunningCallback[]): Slot[] {
    return callbacks
      .filter(({ keys }) => keys.has(this.key))
      .flatMap((callback) =>
        [...this.#granted].filter((slot) => slot.transaction?.running === callback),
      );
  }

  #grantFreeSlots(): void {
    while (this.#granted.size < this.#limit) {
      const next = first(this.#urgent) ?? first(this.#queued);
      if (!next) return;
      this.#grant(next);
    }
  }

  #grant(slot: Slot): void {
    this.#urgent.delete(slot);
    this.#queued.delete(slot);
    this.#granted.add(slot);
    slot.granted.resolve();
  }

  #release(slot: Slot): void {
    for (const slots of [this.#urgent, this.#queued, this.#granted, this.#unconnected])
      slots.delete(slot);
    slot.granted.resolve();
    slot.isLoan = false;
    // Once there's room for it, a loan becomes an ordinary slot.
    if (this.#granted.size <= this.#limit) for (const other of this.#granted) other.isLoan = false;
    this.#grantFreeSlots();
  }

  #noteConnected(slot: Slot, connectMs: number): void {
    this.#unconnected.delete(slot);
    this.#connectedAtMs = realClock.now();
    slot.connectMs = connectMs;
  }

  #countWorking(): number {
    let working = 0;
    for (const { transaction } of this.#granted) if (transaction?.phase === 'open') working++;
    return working;
  }

  #areAllWaiting(): boolean {
    return [...this.#granted].every(isWaiting);
  }

  async #watchNested(slot: Slot, wait: Pick<Wait, 'name' | 'hasTimeout'>): Promise<void> {
    try {
      await watchForDeadlock(slot.user, slot.granted.promise, {
        ...wait,
        isStuck: () => this.#granted.size >= this.#size && this.#areAllWaiting(),
        advice: `All ${this.#size} connections in the pool belong to transactions that are waiting for nested calls. Join the outer transaction with { tx }, or use a larger pool`,
      });
    } catch (error) {
      // With fewer outer transactions, the next nested calls may fit.
      const outermost = [...this.#granted].filter(({ enclosing }) => enclosing.length === 0);
      if (outermost.length > 1) this.#shrink(this.#limit - 1, SHRINK_AFTER_DEADLOCK_MS);
      throw error;
    }
  }

  /** Transactions don't announce that they've started to wait, so this polls while calls are queued. */
  #lendLater(): void {
    if (this.#isLendingPlanned) return;
    this.#isLendingPlanned = true;
    const lend = (): void => {
      this.#isLendingPlanned = false;
      this.#lend();
      if (this.#urgent.size + this.#queued.size > 0) this.#lendLater();
    };
    realClock.wakeAt(realClock.now() + LEND_EVERY_MS, lend, true);
  }

  #lend(): void {
    if (this.#granted.size >= this.#size || realClock.now() < this.#noLoanUntilMs) return;
    const borrower = this.#chooseBorrower();
    if (!borrower) return;
    borrower.isLoan = true;
    this.#grant(borrower);
    this.#watchLoan(borrower);
  }

  #chooseBorrower(): Slot | undefined {
    const granted = [...this.#granted];
    if (this.#areAllWaiting()) return this.#listAwaited()[0] ?? this.#guessAwaited();
    if (!granted.some(isWaiting) || granted.some(({ isLoan }) => isLoan)) return undefined;
    // Some transaction may still finish and free a slot. If none does soon, help a callback that isn't making progress.
    const busy = new Set(granted.flatMap(({ enclosing }) => enclosing.at(-1) ?? []));
    return this.#listAwaited().find(
      ({ sinceMs, enclosing }) =>
        realClock.now() - sinceMs >= PATIENCE_MS && !busy.has(enclosing.at(-1)!),
    );
  }

  /** The queued calls that open transactions are waiting for. The deepest comes first, because it frees the most connections. */
  #listAwaited(): Slot[] {
    const isAwaited = (key: Key) => findWaitingFor(key).some(({ keys }) => keys.has(this.key));
    return [...this.#urgent, ...this.#queued]
      .filter(({ enclosing, keys }) => enclosing.length > 0 || keys.some(isAwaited))
      .sort((a, b) => b.enclosing.length - a.enclosing.length);
  }

  /**
   * A cycle can pass through another process, where we can't see who's waiting for a queued call's grant. Guessing is a last
   * resort, because a borrower that makes a nested call of its own leaves no connection for anyone.
   */
  #guessAwaited(): Slot | undefined {
    if (realClock.now() - this.#connectedAtMs < GUESS_AFTER_MS) return undefined;
    return [...this.#urgent, ...this.#queued].find(({ keepsGrant }) => keepsGrant);
  }

  /**
   * If the borrower's callback queries the pool, nothing can ever continue. That looks just like a slow API call, so the
   * loan is only recalled after a long time in which no transaction did anything and the pool had no connection to give.
   */
  #watchLoan(slot: Slot): void {
    const countStatements = () =>
      [...this.#granted].reduce(
        (sum, { transaction }) => sum + (transaction?.keepAlive.statements ?? 0),
        0,
      );
    const before = countStatements();
    const check = async (): Promise<void> => {
      const isHarmless =
        !slot.isLoan ||
        [...this.#granted].some(({ transaction }) => transaction?.keepAlive.isRunningStatement) ||
        this.#spare.isNobodyWaiting ||
        (await this.#spare.check(slot.user, PATIENCE_MS));
      if (!slot.isLoan) return;
      if (isHarmless || countStatements() !== before) this.#watchLoan(slot);
      else this.#recall(slot);
    };
    realClock.wakeAt(realClock.now() + LOAN_SILENCE_MS, () => void check(), true);
  }

  /**
   * Rolls back the borrower. Its callback still needs the freed connection to finish, and its outer transaction stays open
   * until then, so lending that connection again right away would leave the next borrower just as stuck.
   */
  #recall({ transaction }: Slot): void {
    this.#shrink(this.#limit - 1, SHRINK_AFTER_DEADLOCK_MS);
    const untilMs = realClock.now() + RECALL_GRACE_MS;
    this.#noLoanUntilMs = untilMs;
    transaction?.onSettled(() => {
      if (this.#noLoanUntilMs === untilMs) this.#noLoanUntilMs = 0;
    });
    if (transaction?.phase !== 'committing') transaction?.abort(recallError());
  }

  #shrinkToFit({ log }: PoolUser): void {
    const connections = [...this.#granted].filter((slot) => !this.#unconnected.has(slot)).length;
    const limit = Math.max(1, connections - 1);
    // Trying the full share again can stall the pool for a second, which is only worth it soon if many slots are missing.
    this.#shrink(limit, Math.min(limit ** 2 * 1_000, SHRINK_MS_MAX));
    if (this.#hasWarned) return;
    this.#hasWarned = true;
    const text = `Only ${connections} of the pool's ${this.#size} connections were available, so Holdfast is running fewer transactions at once to keep one free. If other code holds connections permanently, as a LISTEN client does, set \`poolSize\` to the number that remain.`;
    log('warn', text, { connections });
  }

  #shrink(limit: number, forMs: number): void {
    this.#limit = Math.max(1, Math.min(this.#limit, limit));
    const atMs = Math.max(this.#restoreAtMs, realClock.now() + forMs);
    this.#restoreAtMs = atMs;
    const restore = (): void => {
      if (this.#restoreAtMs !== atMs) return;
      this.#limit = Math.max(1, this.#size - 1);
      this.#grantFreeSlots();
    };
    realClock.wakeAt(atMs, restore, true);
  }
}

/** Whether the slot's transaction has a call inside it that's waiting, for a connection or for a lock. */
function isWaiting({ transaction }: Slot): boolean {
  return Boolean(transaction?.running.waitingCalls || transaction?.joined?.isWaiting);
}

function first(slots: ReadonlySet<Slot>): Slot | undefined {
  return slots.values().next().value;
}

function recallError(): HoldfastError {
  const text = `This nested call was rolled back because it held the pool's last connection for ${LOAN_SILENCE_MS / 1_000} s without using it. If its callback queries the pool, use its tx instead. Otherwise, join the outer transaction with { tx }, or use a larger pool.`;
  return new HoldfastError('deadlock', text);
}
