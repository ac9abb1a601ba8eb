/**
 * Manages one MongoDB transaction. It writes the record that lets newer holders evict it, converts
 * its errors, and commits or rolls back.
 */
import type { Db, Session } from '../../backend/mongodb/driver.ts';
import { isConflict, isRollback, isTransient, rollbackError } from './errors.ts';
import type { Claim, Evictor } from './eviction.ts';
import { hasLostCommand, identifyTransaction, killSession, type TransactionId } from './session.ts';

interface Limits {
  readonly idleMs: number;
  readonly graceMs: number;
}

export class MongoTransaction {
  readonly #session: Session;
  readonly #evictor: Evictor;
  readonly #limits: Limits | undefined;
  readonly #id: TransactionId;
  /** Until the user's callback starts, the guard can retry the transaction transparently. */
  #hasRunCallback: boolean;
  #isRecorded = false;
  #lastRequest: Promise<unknown> | undefined;

  /** Omit `limits` for a transaction that the application started. */
  constructor(session: Session, evictor: Evictor, limits?: Limits) {
    this.#session = session;
    this.#evictor = evictor;
    this.#limits = limits;
    this.#id = identifyTransaction(session);
    this.#hasRunCallback = !limits;
  }

  /** Awaits one of the guard's own requests, and converts rollback errors. */
  send<T>(request: Promise<T>): Promise<T> {
    this.#lastRequest = request;
    return request.catch((error) => this.#fail(error));
  }

  /**
   * Sends a request that locks documents. `claims` lists the ones that are high-water marks, along
   * with their grants.
   */
  async lock<T>(claims: readonly Claim[], request: () => Promise<T>): Promise<T> {
    // Once the callback has started, older holders get no grace period. Whether they commit or stay
    // open, the conflict would roll back everything the callback has done.
    await Promise.all([this.#record(claims), this.#hasRunCallback && this.#endOlder(claims, 0)]);
    try {
      return await this.send(request());
    } catch (error) {
      if (!this.#hasRunCallback && isConflict(Object(error).cause))
        await this.#endOlder(claims, this.#limits!.graceMs);
      throw error;
    }
  }

  /** Lets other processes find this transaction by a tag. */
  hold(tag: string): Promise<void> {
    return this.#record([], [tag]);
  }

  async runCallback<T>(callback: () => Promise<T>): Promise<T> {
    if (!this.#isRecorded) await this.#record([]);
    this.#hasRunCallback = true;
    try {
      return await callback();
    } catch (error) {
      return await this.#fail(error);
    }
  }

  keepAlive(): Promise<unknown> {
    return this.#evictor.keepAlive(this.#id);
  }

  async commit(): Promise<void> {
    try {
      await this.#session.commitTransaction();
    } catch (error) {
      throw isTransient(error) ? rollbackError(error, this.#hasRunCallback) : error;
    }
  }

  /** Rolls back, unless the transaction has committed. */
  async end(db: Db, isStopped: boolean): Promise<void> {
    const session = this.#session;
    // Kill the session, because an abort would wait for the running operation. The driver wouldn't
    // even send the abort before the transaction's first response.
    const killing = (isStopped || hasLostCommand(session)) && killSession(db, session);
    await Promise.allSettled([killing, this.#lastRequest]);
    await session.endSession();
  }

  async #record(claims: readonly Claim[], tags: readonly string[] = []): Promise<void> {
    if (this.#isRecorded && claims.length + tags.length === 0) return;
    await this.send(this.#evictor.record(this.#id, { claims, tags }, this.#limits?.idleMs));
    this.#isRecorded = true;
  }

  /**
   * Evicts older holders. If the server doesn't allow that, the conflict remains and the caller
   * waits as usual.
   */
  async #endOlder(claims: readonly Claim[], graceMs: number): Promise<void> {
    if (claims.length > 0) await this.#evictor.endOlder(this.#id, claims, graceMs).catch(() => {});
  }

  async #fail(error: unknown): Promise<never> {
    if (!isRollback(error)) throw error;
    if (isConflict(error)) await this.#evictor.endIdle().catch(() => {});
    throw rollbackError(error, this.#hasRunCallback);
  }
}
