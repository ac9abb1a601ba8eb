/** One transaction with work on PostgreSQL. It takes its locks, or shows its grants, in the message of `begin`. */
import type { GrantVerifier } from '../../guard/grants/grant-verifier.ts';
import { HoldfastError } from '../../model/errors.ts';
import { type Connection, NEEDS_LEASE, type Texts } from '../dialect.ts';
import type { Admission, Plan, Transaction } from '../transaction.ts';
import { admissionSql, explainRefusal } from './admission.ts';
import { evaluateUrgently } from './clients/beside-pool.ts';
import { commitError, databaseError, findServerError } from './errors.ts';
import type { Answer, Driver, OpenConnection } from './gate.ts';
import { READ_COMMITTED, StatementGate } from './gate.ts';
import { call, literal } from './literal.ts';
import type { PostgresLocks } from './transaction-locks.ts';

/** What the connections of one guard share. */
export interface Server {
  readonly driver: Driver;
  readonly verifier: GrantVerifier;
  readonly transactionLocks: PostgresLocks | undefined;
  /** The option of that name. */
  readonly isolation: string | undefined;
  /** The setting `role` with which the client's transactions begin. */
  readonly role: string;
}

/**
 * The work runs after this savepoint, so that the transaction keeps its locks when a statement fails. Releasing the
 * savepoint then fails, which reveals the error. A plain `commit` would roll back, and clients would report success.
 */
const SAVEPOINT = 'savepoint holdfast_work';
const CLOSING = [`release ${SAVEPOINT}`];
/** Without a later savepoint, an error of joined work would release its names. */
const KEEP_JOINED = 'savepoint holdfast_joined';
/** Work that was stopped gets this long to end by itself, before its running statement is cancelled. */
const CANCEL_AFTER_MS = 100;
const COMMIT_DURABLY = `select pg_catalog.set_config('synchronous_commit', 'on', true)
  where pg_catalog.current_setting('synchronous_commit') = 'off'`;
const UPTIME = `extract(epoch from pg_catalog.clock_timestamp() - pg_catalog.pg_postmaster_start_time())`;

export class PostgresConnection extends StatementGate implements Connection {
  readonly #server: Server;
  /** The last error of a statement of the guard. It is converted late, when a pause can be told from an outage. */
  #ownError: unknown;

  constructor(server: Server, transaction: Transaction) {
    super(server.driver, transaction, {
      opening: writeOpening(server, transaction.plan),
      closing: CLOSING,
    });
    this.#server = server;
  }

  /** The rows of `once`, `job` and `effect` (`sql/006-durable-work.sql`). */
  get texts(): Texts {
    const { idleMs } = this.transaction.plan;
    const swap = (key: string, text?: string) =>
      this.#select(
        `case when ${call('lock_work', key, idleMs)} then ${call('swap_work', key, text)} end`,
      );
    return {
      swap,
      lock: swap,
      save: swap,
      read: (key) => this.#select(call('read_work', key)),
      list: async (after, limit) =>
        JSON.parse((await this.#select(call('list_work', after, limit))) ?? '[]'),
      delete: (key) => this.#select(call('delete_work', key)),
    };
  }

  override lend(connection: OpenConnection): Promise<void> {
    const isRefused = this.transaction.plan.hold && !connection.answer;
    return isRefused ? Promise.reject(NEEDS_LEASE) : super.lend(connection);
  }

  async admit(admission: Admission): Promise<void> {
    try {
      await this.#select(admissionSql(admission, this.transaction.plan.idleMs));
      await this.#query(KEEP_JOINED);
    } catch (error) {
      throw explainRefusal(databaseError(error), admission.grants, this.#server.verifier);
    }
  }

  async tryHold(names: readonly string[], waitMs: number): Promise<boolean> {
    const hold = this.#server.transactionLocks!.holdSql(
      { names, waitMs },
      this.transaction.plan.idleMs,
    );
    try {
      if (!(await this.#select(hold))) return false;
      await this.#query(KEEP_JOINED);
      return true;
    } catch (cause) {
      if (findServerError(cause)?.state !== '40P01') throw databaseError(cause);
      const text = `"${names[0]}" would never be free: its holder waits for this transaction. Take the locks in one call, or always in sorted order`;
      throw new HoldfastError('deadlock', text, { cycle: names, cause });
    }
  }

  findReleased(names: readonly string[]): Promise<Answer> {
    return this.#select(
      `select pg_catalog.min(name) from pg_catalog.unnest(${literal(names)}) name where not holdfast_guard.is_holder(name)`,
    );
  }

  async readUptimeMs(): Promise<number> {
    return 1_000 * Number(await this.#select(UPTIME));
  }

  /** The server ends the backend of a silent connection at its idle limit. */
  async checkConnection(): Promise<void> {
    const { isBusy, answer } = this.open;
    if (this.running.isEmpty && !isBusy?.()) return;
    const exists = `exists (select from pg_catalog.pg_stat_activity where pid = ${Number.parseInt(answer!, 10)})`;
    if ((await evaluateUrgently(this.driver, this.transaction.plan.clock, exists)) === 'false')
      this.giveUpSilent();
  }

  /**
   * A rollback would wait behind the running statement. This uses a second connection, since not every client can cancel
   * a statement or close a connection.
   */
  cancelStatement(): void {
    const { transaction, driver, connection } = this;
    if (!connection?.answer) return;
    const { clock } = transaction.plan;
    const expression = call('cancel_statement', connection.answer);
    const cancel = () => evaluateUrgently(driver, clock, expression).catch(() => {});
    const keepStatement = clock.wakeAt(clock.now() + CANCEL_AFTER_MS, cancel, true);
    transaction.onEnd(() => transaction.isInterrupted || keepStatement());
  }

  override explain(cause: unknown): unknown {
    if (cause === NEEDS_LEASE) return cause;
    const { phase, plan } = this.transaction;
    const state = findServerError(cause)?.state;
    if (phase === 'opening') {
      if (!plan.hold || state !== 'HF005')
        return explainRefusal(databaseError(cause), plan.grants, this.#server.verifier);
      // The database no longer assigns a name to the pinned engine. The admission of a lease reports a wrong engine.
      this.#server.transactionLocks?.forgetEngine();
      return NEEDS_LEASE;
    }
    const error = super.explain(cause);
    // A protected table has refused a write.
    if (state === 'HF002') plan.grants[0]?.onRefuse?.(error as HoldfastError);
    if (!error || error !== this.#ownError) return error;
    return state === '25P02' ? commitError(error) : databaseError(error);
  }

  /** The work may have set a role that lacks the rights of the guard, as is usual with row-level security. */
  #select(expression: string): Promise<Answer> {
    const { hasWorked } = this.transaction;
    const value = hasWorked ? call('evaluate_as', this.#server.role, expression) : expression;
    return this.#query(`select (${value})::text as answer`);
  }

  async #query(text: string): Promise<Answer> {
    this.transaction.ensureUsable();
    try {
      return await this.open.query(text);
    } catch (error) {
      this.#ownError = error;
      throw error;
    }
  }
}

/** The answer of these statements identifies the transaction for `cancel_statement`, or is null if a name is not free. */
function writeOpening({ isolation, transactionLocks }: Server, plan: Plan): string[] {
  const { hold, grants, idleMs, isInternal, rule } = plan;
  const statements = [];
  if (isInternal) statements.push(READ_COMMITTED);
  else if (isolation) statements.push(`set transaction isolation level ${isolation}`);
  if (rule === 'fence') statements.push(COMMIT_DURABLY);
  if (hold) statements.push(`select ${transactionLocks!.holdSql(hold, idleMs)} as answer`);
  else if (grants.length > 0) statements.push(`select ${admissionSql(plan, idleMs)} as answer`);
  else statements.push(`select ${call('begin_work', idleMs)} as answer`);
  if (grants[0]?.isReader) statements.push('set transaction read only');
  statements.push(SAVEPOINT);
  return statements;
}
