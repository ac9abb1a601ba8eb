/**
 * Transaction locks. Where the engine is in the guarded database, a transaction holds a name by itself: one commit, and
 * no lease or token. It yields to the name's queue, so it still excludes leases (`sql/004-transaction-locks.sql`).
 */
import { abortable } from '../../base/abort.ts';
import type { ClientContext } from '../../client/context.ts';
import type { EngineLocation } from '../../engine/contract.ts';
import { HoldfastError } from '../../model/errors.ts';
import { type Key, lockKey, refuseDeadlock } from '../../model/nesting.ts';
import type { TimeLimit } from '../../model/time-limit.ts';
import { SERVER_ID } from '../../postgres/facts.ts';
import { Turns, waitForTurn } from '../turns.ts';
import { databaseError, findServerError } from './errors.ts';
import type { FencedDatabase } from './fenced-database.ts';
import type { GuardedTransaction } from './guarded-transaction.ts';
import { call, literal } from './literal.ts';

export interface LockRequest<T> {
  /** The name of the lock, without the client's namespace. */
  readonly name: string;
  readonly waitMs: number | undefined;
  readonly signal: AbortSignal | undefined;
  readonly limit: TimeLimit | undefined;
  work(open: GuardedTransaction): Promise<T>;
  /** Runs the work under a lease instead, with the rest of the wait. */
  underLease(waitMs: number | undefined, onLoss: () => void): Promise<T>;
}

/** A call waits this long in the database. Then it joins the queue, where it needs no connection. */
const WAIT_MS = 100;
/**
 * How long an open transaction waits in the database for a further lock. It occupies its connection anyway, and waits
 * longer than the usual `deadlock_timeout` of one second, so that PostgreSQL can find a deadlock.
 */
const JOINED_WAIT_MS = 1_500;
const TRY_MS = 2_000;
const NOT_HELD = Symbol('not held');

/**
 * If less than this is left of `wait`, the call makes a single try. Such a short wait could end before the engine has
 * answered.
 */
const REST_MS_MIN = 25;

export function restOfWait(leftMs: number): number {
  return leftMs < REST_MS_MIN ? 0 : Math.ceil(leftMs);
}

export class TransactionLocks {
  readonly #database: FencedDatabase;
  readonly #context: ClientContext;
  readonly #turns: Turns;
  /**
   * The shared result of `pin`. It is `undefined` if transaction locks cannot be used, as when the engine is in another
   * database.
   */
  #pinning: Promise<EngineLocation | undefined> | undefined;
  #engine: EngineLocation | undefined;

  constructor(database: FencedDatabase, context: ClientContext) {
    this.#database = database;
    this.#context = context;
    this.#turns = new Turns(database.clock);
  }

  /** Tells the guard's SQL that the engine is in its database, if that is so. Errors: `unsupported` for a copy of it. */
  pin(): Promise<EngineLocation | undefined> {
    this.#pinning ??= this.#pin().catch((error) => {
      this.#pinning = undefined;
      throw error;
    });
    return this.#pinning;
  }

  /** Runs the work in a transaction that holds the name, or else under a lease. */
  async run<T>(request: LockRequest<T>): Promise<T> {
    const { name, waitMs, signal } = request;
    const { clock, drain, namespace } = this.#context;
    const sinceMs = clock.now();
    const leftMs = () => waitMs && restOfWait(sinceMs + waitMs - clock.now());
    const endWork = drain.beginWork();
    try {
      const engine = this.#engine ?? (await this.#pinWithin(request));
      if (!engine) return await request.underLease(leftMs(), () => {});
      const key = lockKey(engine.authority, namespace + name);
      const timeoutError = () =>
        new HoldfastError(
          'not-acquired',
          `"${name}" was not free in time; another call of this process is ahead`,
        );
      const turn = { key, lock: key, name, waitMs: leftMs(), signal, timeoutError };
      return await this.#turns.run(turn, async (endTurn) => {
        const result = await this.#hold(request, {
          engine,
          key,
          waitMs: leftMs(),
          sinceMs,
          endTurn,
        });
        return result === NOT_HELD ? await request.underLease(leftMs(), endTurn) : result;
      });
    } finally {
      endWork();
    }
  }

  /** Takes a further name for an open transaction. Returns false if that needs a lease. */
  async join(open: GuardedTransaction, name: string, waitMs: number): Promise<boolean> {
    const engine = this.#engine;
    if (!engine) return false;
    const fullName = this.#context.namespace + name;
    const key = lockKey(engine.authority, fullName);
    const hold = this.#holdSql(engine, fullName, Math.min(waitMs, JOINED_WAIT_MS));
    const answer = open
      .query(`select ${hold} as answer`)
      .catch((error) => Promise.reject(joinError(name, error)));
    await refuseDeadlock(this.#context.clock, answer, { name, keys: () => [key] });
    if (!(await answer)) return false;
    open.hold(key);
    return true;
  }

  async #hold<T>(
    { name, signal, limit, work }: LockRequest<T>,
    attempt: {
      engine: EngineLocation;
      key: Key;
      waitMs: number | undefined;
      sinceMs: number;
      endTurn(): void;
    },
  ): Promise<T | typeof NOT_HELD> {
    const { engine, key, waitMs, sinceMs, endTurn } = attempt;
    const { clock, namespace, closed, instrumentation } = this.#context;
    const hold = this.#holdSql(engine, namespace + name, Math.min(waitMs ?? WAIT_MS, WAIT_MS));
    // Without a wait for other holders, the call still needs a moment to get its connection.
    const opening = {
      names: [namespace + name],
      statements: [`select ${hold} as answer`],
      hasLease: false,
      waitMs: waitMs === 0 ? TRY_MS : waitMs,
    };
    const watch = (open: GuardedTransaction): void => {
      open.stopWith(signal);
      open.endWith(limit?.signal);
      open.endWith(closed);
    };
    let isHeld = false;
    const workIfHeld = async (open: GuardedTransaction): Promise<T | typeof NOT_HELD> => {
      if (!open.answer) return NOT_HELD;
      isHeld = true;
      open.hold(key);
      open.onEnd(endTurn);
      limit?.start(name);
      if (!instrumentation) return await work(open);
      return await instrumentation.holdInTransaction(
        { name, waitMs: clock.now() - sinceMs },
        open,
        () => work(open),
      );
    };
    try {
      return await abortable(this.#database.transact(opening, watch, workIfHeld), limit?.signal);
    } catch (error) {
      if (isHeld || findServerError(error)?.state !== 'HF005') throw error;
      // The database no longer assigns this name to the pinned engine. The call falls back to a lease, whose admission
      // reports a wrong engine.
      this.#engine = undefined;
      this.#pinning = undefined;
      return NOT_HELD;
    } finally {
      limit?.cancel();
    }
  }

  #holdSql({ schema }: EngineLocation, fullName: string, waitMs: number): string {
    const { idleMs } = this.#database.settings;
    const name = literal(fullName);
    return `holdfast_guard.hold(${name}, '${schema}', "${schema}".hold_name(${name}, ${Math.ceil(waitMs)}, ${idleMs}), ${idleMs})`;
  }

  async #pinWithin({
    name,
    waitMs,
    signal,
  }: LockRequest<unknown>): Promise<EngineLocation | undefined> {
    const timeoutError = () =>
      new HoldfastError('unavailable', `"${name}": no answer from the engine in ${waitMs} ms`);
    const patience = { waitMs: waitMs || undefined, signal, timeoutError };
    await waitForTurn(this.#context.clock, patience, (limit) => abortable(this.pin(), limit));
    return this.#engine;
  }

  async #pin(): Promise<EngineLocation | undefined> {
    const { engine, namespace } = this.#context;
    const location = await engine.locate?.();
    if (!location) return await this.#refuseCopy((await engine.status()).authority);
    const { schema, authority, role, server } = location;
    // A copy of a database has the same authority, so only the running server can tell the two apart.
    if ((await this.#database.query(`select ${SERVER_ID} as answer`)) !== server) {
      const hasRestarted = (await engine.locate!())!.server !== server;
      return await (hasRestarted ? this.#pin() : this.#refuseCopy(authority));
    }
    // The engine must be able to end a transaction whose process is paused within a statement. For that, it needs the
    // rights of the guard's role.
    const mayEnd = `pg_catalog.pg_has_role(${literal(role)}::pg_catalog.regrole::pg_catalog.oid, session_user::pg_catalog.text, 'usage')`;
    const pin = call('pin_engine', namespace, schema, authority);
    const answer = await this.#database.query(`select (${pin} and ${mayEnd})::text as answer`);
    if (answer === 'true') this.#engine = location;
    return this.#engine;
  }

  /** Fails if the guarded database has another engine with the same authority, as after a restore or `holdfast copy`. */
  async #refuseCopy(authority: string | undefined): Promise<undefined> {
    await this.#database.query(`select ${call('refuse_copy', authority)}::text as answer`);
    return undefined;
  }
}

function joinError(name: string, cause: unknown): HoldfastError {
  if (findServerError(cause)?.state !== '40P01') return databaseError(cause);
  const text = `"${name}" would never be free: its holder waits for this transaction. Take the locks in one call, or always in the same order`;
  return new HoldfastError('deadlock', text, { cycle: [name], cause });
}
