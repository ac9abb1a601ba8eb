/** One transaction in MongoDB: its record for successors, the errors of its operations, and its end. */
import type { Db, Session } from './clients.ts';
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
  /** Until the user's work begins, the guard can repeat the transaction unnoticed. */
  #hasRunCallback: boolean;
  #isRecorded = false;
  #lastRequest: Promise<unknown> | undefined;

  /** A transaction that the application has begun has no limits. */
  constructor(session: Session, evictor: Evictor, limits?: Limits) {
    this.#session = session;
    this.#evictor = evictor;
    this.#limits = limits;
    this.#id = identifyTransaction(session);
    this.#hasRunCallback = !limits;
  }

  /** Awaits a request of the guard. */
  send<T>(request: Promise<T>): Promise<T> {
    this.#lastRequest = request;
    return request.catch((error) => this.#fail(error));
  }

  /** Sends requests that lock documents. `claims` names those that are the marks of grants. */
  async lock<T>(claims: readonly Claim[], request: () => Promise<T>): Promise<T> {
    // A conflict would roll back the work so far, and so would the commit of an older holder. So that one gets no grace.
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
    // An abort would wait for the running operation. Before the first answer, the driver would not even send it.
    const killing = (isStopped || hasLostCommand(session)) && killSession(db, session);
    await Promise.allSettled([killing, this.#lastRequest]);
    await session.endSession();
  }

  async #record(claims: readonly Claim[], tags: readonly string[] = []): Promise<void> {
    if (this.#isRecorded && claims.length + tags.length === 0) return;
    await this.send(this.#evictor.record(this.#id, { claims, tags }, this.#limits?.idleMs));
    this.#isRecorded = true;
  }

  /** If the server forbids this, the conflict remains, and the caller waits as for any holder. */
  async #endOlder(claims: readonly Claim[], graceMs: number): Promise<void> {
    if (claims.length > 0) await this.#evictor.endOlder(this.#id, claims, graceMs).catch(() => {});
  }

  async #fail(error: unknown): Promise<never> {
    if (!isRollback(error)) throw error;
    if (isConflict(error)) await this.#evictor.endIdle().catch(() => {});
    throw rollbackError(error, this.#hasRunCallback);
  }
}
