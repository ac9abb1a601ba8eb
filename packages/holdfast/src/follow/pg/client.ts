/**
 * Decides which extra statements to send with each query on one `pg` client. The decision is made
 * just before the query is sent, because only then do we know whether a transaction is open. A
 * transaction follows the rules of the code that started it.
 */

import { errorMonitor } from 'node:events';
import { realClock } from '../../base/node/system.ts';
import { KEEP_ALIVES_PER_IDLE_LIMIT } from '../../database/keep-alive.ts';
import type { Foreign } from '../../database/orms/foreign.ts';
import { outliveErrors } from '../../database/postgres/clients/pg.ts';
import { KEEP_ALIVE } from '../../database/postgres/gate.ts';
import { call } from '../../database/postgres/literal.ts';
import {
  isTransactionEnd,
  type SqlStatement,
  splitStatements,
} from '../../database/postgres/transaction-control.ts';
import { invalidArgument } from '../../model/errors.ts';
import { captureTrace } from '../../model/trace.ts';
import { needsTraces } from '../bypass.ts';
import {
  currentScope,
  type GuardedDatabase,
  listRules,
  READ_ONLY,
  type Rule,
  runInScope,
  SCOPE,
  type Scope,
} from '../scope.ts';
import {
  findObstacle,
  findPlace,
  isCommit,
  isControl,
  isTableLock,
  listCallsOfQuery,
  needsCheck,
} from './texts.ts';
import { type Insertion, type Outgoing, sendWithInsertion } from './wire.ts';

/**
 * A SQL expression that identifies a database. It has the same value on the database's standbys.
 */
export const DATABASE_ID = `(select pg_catalog.concat(system_identifier, '/', pg_catalog.current_database())
  from pg_catalog.pg_control_system())`;
/**
 * The errors that `DATABASE_ID` causes on servers that speak PostgreSQL's protocol but aren't
 * PostgreSQL.
 */
const NOT_POSTGRES = /^(42(?!501)|0A|3F|XX)/;
/** Makes a rejected query fail on the server, so that libraries clean up as they would after any error. */
const REJECT = `select 'holdfast rejected this statement'::integer`;
/** The errors for a connection that was terminated by a newer holder or by the idle timeout. */
export const CONNECTION_TERMINATED: readonly string[] = ['57P01', '25P03'];
const IDLE_LIMIT = 'idle_in_transaction_session_timeout';
const SAVEPOINT = 'savepoint holdfast_read';
/** The methods that `pg` uses to invoke a query's callbacks and listeners. */
const HANDLERS = ['DataRow', 'PortalSuspended', 'CommandComplete', 'ReadyForQuery', 'Error'];

interface OpenTransaction {
  readonly scope: Scope | undefined;
  isChecked?: boolean;
  /** Whether the idle timeout was set before the check, because the transaction locked a table. */
  hasEarlyLimit?: boolean;
  /**
   * Whether this is a standalone query, which runs read-only unless it calls a volatile function.
   */
  isLoneQuery?: boolean;
  /** The rule whose check made the transaction read-only. */
  rejectedBy?: Rule | undefined;
}

export class WatchedClient {
  readonly #client: Foreign;
  readonly #Query: Foreign;
  readonly #address: string;
  /**
   * The status that the server last reported: idle, in a transaction, or in a failed transaction.
   */
  #status: 'I' | 'T' | 'E';
  /** The current or most recent transaction. A standalone statement counts as a transaction. */
  #transaction: OpenTransaction = { scope: undefined };
  /**
   * The rules that apply to the current checked transaction. We keep them until the server reports
   * that the transaction has finished, so they're also told if the connection is lost during the
   * commit.
   */
  #unfinished: readonly Rule[] = [];
  /**
   * `null` if the server didn't return an ID. The client is then treated as connected to every
   * guarded database.
   */
  #databaseId: string | null | undefined;

  constructor(client: Foreign, Query: Foreign) {
    const { host, port, database, user, options } = client.connectionParameters;
    this.#client = client;
    this.#Query = Query;
    // Include the user and options, because some poolers use them to choose the database.
    this.#address = JSON.stringify([host, port, database, user, options]);
    this.#status = client.getTransactionStatus?.() ?? 'I';
    client.connection.prependListener('readyForQuery', ({ status }: Foreign) => {
      this.#status = status;
      if (status === 'I') this.#unfinished = [];
    });
    // Unlike an `error` listener, a monitor doesn't change what happens to errors that nobody handles.
    client.on(errorMonitor, (error: unknown) => {
      for (const rule of this.#unfinished) rule.loseTransaction?.(error);
    });
  }

  /**
   * Records a new query's scope. If the connection is ready, `sendNext` sends the first query in
   * the queue.
   */
  advance(sendNext: () => void): void {
    const newest = this.#queue.at(-1);
    if (newest && !(SCOPE in newest)) this.#accept(newest);
    const query = this.#queue[0];
    if (query && this.#prepareTurn(query))
      sendWithInsertion(this.#client.connection, sendNext, (sent) => this.#decide(query, sent));
    else sendNext();
  }

  /** Returns `true` if this query is about to be sent and rules might apply to it. */
  #prepareTurn(query: Foreign): boolean {
    if (!this.#client.readyForQuery || this.#client.pipeline) return false;
    if (this.#status === 'I') this.#transaction = { scope: query[SCOPE] };
    if (!query[SCOPE] && !this.#transaction.scope) return false;
    if (!this.#mustAskForDatabase(query[SCOPE])) return true;
    this.#askForDatabase();
    return false;
  }

  get #queue(): Foreign[] {
    return this.#client._queryQueue ?? this.#client.queryQueue;
  }

  #accept(query: Foreign): void {
    const scope = currentScope();
    // Stack traces are expensive, and statements sent through `tx` are never reported.
    const isInGuard = this.#status !== 'I' && this.#transaction.scope?.isGuard;
    query[SCOPE] =
      isInGuard || !needsTraces(scope) ? scope : { ...scope, traces: [captureTrace()] };
    if (!scope) return;
    const later = { ...scope, traces: undefined };
    for (const name of HANDLERS)
      wrap(query, `handle${name}`, (handle, ...args) => runInScope(later, () => handle(...args)));
    if (this.#client.pipeline && listRules(scope).some(isEnforced))
      query.submit = () => cannotCheck('its client is in pipeline mode. Turn off pipeline mode');
  }

  /**
   * Returns what to send with this SQL: nothing, the transaction's check, or a statement that
   * rejects it.
   */
  #decide(query: Foreign, { text, isSimple }: Outgoing): Insertion | undefined {
    const transaction = this.#transaction;
    const own = this.#selectRules(transaction.scope);
    // Find the rules of callbacks that started inside this transaction, and that it would outlive.
    const newer = this.#selectRules(query[SCOPE]).filter((rule) => !own.includes(rule));
    if (transaction.isChecked || transaction.hasEarlyLimit) this.#explainErrors(query);
    if (own.length + newer.length === 0) return undefined;

    const statements = splitStatements(text);
    const codes = statements.map(({ code }) => code);
    for (const rule of [...own, ...newer]) rule.observe?.(codes, query[SCOPE]?.traces);
    if (![...own, ...newer].some(isEnforced)) return undefined;

    const stopped = statements.some(isCommit) && this.#findStopped(own);
    if (stopped) return rejectQuery(query, stopped.createRejection(), ['rollback']);

    const due = !transaction.isChecked && statements.some(needsCheck) ? own.filter(isEnforced) : [];
    const mayWrite = statements.some((one) => needsCheck(one) && !isControl(one));
    const forbidding = mayWrite ? newer.find(isEnforced) : undefined;
    if (forbidding && statements.some(isControl))
      return rejectQuery(query, outlivesError(forbidding));
    const carriesCheck = due.length > 0 || forbidding !== undefined;
    // PostgreSQL doesn't let a procedure commit if its query string has other statements, such as
    // the check.
    const mayCommit = this.#status === 'I' && !isSimple;
    const obstacle = findObstacle(statements, { carriesCheck, mayCommit });
    if (obstacle) return rejectQuery(query, cannotCheck(obstacle));

    const check =
      due.length > 0 ? this.#check(query, due, { text, statements }) : { statements: [] };
    // After `commit and chain`, the server reports an open transaction, but it is a new one.
    if (codes.some(isTransactionEnd)) this.#transaction = { scope: transaction.scope };
    if (!carriesCheck) return this.#limitTableLock(own, statements);
    const readOnly = forbidding ? this.#forbidWrites(query, forbidding) : [];
    const after = isSimple ? findPlace(statements) : undefined;
    return { ...check, statements: [...check.statements, ...readOnly], after };
  }

  /**
   * Finds a stopped rule that must block the commit. Until a newer holder arrives, the database
   * would still let a failed callback commit a transaction that passed its check.
   */
  #findStopped(rules: readonly Rule[]): Rule | undefined {
    const { isChecked, rejectedBy } = this.#transaction;
    return isChecked && !rejectedBy ? rules.find((rule) => rule.isStopped?.()) : undefined;
  }

  /** Returns the statement that either lets the current transaction write or makes it read-only. */
  #check(
    query: Foreign,
    rules: readonly Rule[],
    { text, statements }: { text: string; statements: readonly SqlStatement[] },
  ): Insertion {
    const transaction = this.#transaction;
    const checks = rules.map((rule) => rule.createCheck!());
    transaction.isChecked = true;
    this.#unfinished = rules;
    outliveErrors(this.#client);
    this.#explainErrors(query);
    const calls = this.#status === 'I' ? listCallsOfQuery(text, statements) : undefined;
    transaction.isLoneQuery = calls !== undefined;
    const columns = checks.map(({ sql }) =>
      calls ? `case when ${call('may_write', calls)} then ${sql} end` : sql,
    );
    const idleMs = this.#chooseIdleMs(rules, statements);
    if (idleMs) columns.push(limitIdleSql(idleMs));
    return {
      statements: [`select ${columns}`],
      onRow: (responses) => {
        if (responses[checks.length]) this.#keepAlive(transaction, idleMs!);
        transaction.rejectedBy = rules.find((_, at) => responses[at]);
        for (const [at, check] of checks.entries()) check.settle?.(responses[at]);
      },
    };
  }

  /**
   * Sets an idle timeout for `lock`, which doesn't carry a check, so that a paused holder can't
   * keep the table locked. We have to use `set` to avoid taking a snapshot, which means that we
   * can't test whether the application has its own timeout.
   */
  #limitTableLock(
    rules: readonly Rule[],
    statements: readonly SqlStatement[],
  ): Insertion | undefined {
    const transaction = this.#transaction;
    if (transaction.isChecked || transaction.hasEarlyLimit) return undefined;
    const idleMs = statements.some(isTableLock) && this.#chooseIdleMs(rules, statements);
    if (!idleMs) return undefined;
    transaction.hasEarlyLimit = true;
    this.#unfinished = rules;
    outliveErrors(this.#client);
    return {
      statements: [`set local ${IDLE_LIMIT} = ${idleMs}`],
      onRow: () => this.#keepAlive(transaction, idleMs),
    };
  }

  /**
   * A standalone statement doesn't need an idle timeout, and the guard's own transactions already
   * have one.
   */
  #chooseIdleMs(rules: readonly Rule[], statements: readonly SqlStatement[]): number | undefined {
    const mayStayOpen = this.#status !== 'I' || statements.length > 1;
    return mayStayOpen && !this.#transaction.scope?.isGuard ? rules.at(-1)?.idleMs : undefined;
  }

  /**
   * Keeps resetting the idle timeout while this process is running, so that a slow callback keeps
   * its transaction. A stopped callback is left to time out.
   */
  #keepAlive(transaction: OpenTransaction, idleMs: number): void {
    const send = (): void => {
      const isOpen =
        this.#transaction === transaction && this.#status !== 'I' && !this.#client._ended;
      if (!isOpen || listRules(transaction.scope).some((rule) => rule.isStopped?.())) return;
      if (this.#client.readyForQuery) {
        this.#sendFirst(KEEP_ALIVE, () => {});
        this.#client._pulseQueryQueue();
      }
      this.#keepAlive(transaction, idleMs);
    };
    realClock.wakeAt(realClock.now() + idleMs / KEEP_ALIVES_PER_IDLE_LIMIT, send, true);
  }

  /** Makes just this query read-only. Releasing the savepoint allows writes again. */
  #forbidWrites(query: Foreign, rule: Rule): string[] {
    replaceErrors(query, (error) => (error.code === '25006' ? outlivesError(rule) : error));
    wrap(query, 'handleReadyForQuery', (handle, wire) => {
      this.#sendFirst(`release ${SAVEPOINT}`, () => {});
      handle(wire);
    });
    return [SAVEPOINT, `select ${READ_ONLY}`];
  }

  #explainErrors(query: Foreign): void {
    const transaction = this.#transaction;
    const isAlone = this.#status === 'I';
    replaceErrors(query, (error) => {
      // Report this now. A terminated connection's socket closes later, and by then the pool may
      // have given it to another request.
      if (CONNECTION_TERMINATED.includes(error.code)) this.#client.connection.emit('error', error);
      if (error.code === '25006' && transaction.rejectedBy)
        return transaction.rejectedBy.createRejection();
      if (error.code === '25006' && transaction.isLoneQuery)
        return cannotCheck(
          `${error.message}. If the write is hidden in a view, run the query inside a transaction`,
        );
      const needsNoTransaction = isAlone && ['25001', '2D000'].includes(error.code);
      return needsNoTransaction ? cannotCheck(`${error.message}. Remove the statement`) : error;
    });
  }

  #selectRules(scope: Scope | undefined): Rule[] {
    const kind = this.#transaction.scope?.isGuard ? 'fence' : undefined;
    return listRules(scope, kind).filter(({ database }) => this.#reaches(database));
  }

  #reaches({ id, addresses }: GuardedDatabase): boolean {
    if (this.#databaseId === id) addresses.add(this.#address);
    return addresses.has(this.#address) || typeof this.#databaseId !== 'string';
  }

  #mustAskForDatabase(scope: Scope | undefined): boolean {
    if (this.#databaseId !== undefined || this.#status === 'E') return false;
    return listRules(scope).some(({ database }) => !database.addresses.has(this.#address));
  }

  #askForDatabase(): void {
    this.#sendFirst(`select ${DATABASE_ID} as id`, (error, result) => {
      this.#databaseId = result?.rows[0]?.id ?? (NOT_POSTGRES.test(error?.code) ? '' : null);
    });
  }

  #sendFirst(text: string, callback: (error: Foreign, result: Foreign) => void): void {
    this.#queue.unshift(Object.assign(new this.#Query({ text, callback }), { [SCOPE]: undefined }));
  }
}

/**
 * A SQL expression that sets the idle timeout, in case a successor isn't allowed to terminate this
 * connection. It returns null if the application already set a timeout.
 */
function limitIdleSql(idleMs: number): string {
  return `case when pg_catalog.current_setting('${IDLE_LIMIT}') operator(pg_catalog.=) '0' then pg_catalog.set_config('${IDLE_LIMIT}', '${idleMs}', true) end`;
}

function isEnforced(rule: Rule): boolean {
  return rule.createCheck !== undefined;
}

function rejectQuery(query: Foreign, error: Error, before: readonly string[] = []): Insertion {
  replaceErrors(query, (given) => (CONNECTION_TERMINATED.includes(given.code) ? given : error));
  return { statements: [...before, REJECT] };
}

function replaceErrors(query: Foreign, replace: (error: Foreign) => unknown): void {
  wrap(query, 'handleError', (handle, error, wire) => handle(replace(error), wire));
}

/** Wraps a method. The replacement receives the original method, followed by its arguments. */
function wrap(query: Foreign, method: string, replacement: (...args: Foreign[]) => void): void {
  if (query[method]) query[method] = replacement.bind(undefined, query[method].bind(query));
}

function cannotCheck(reasonAndRemedy: string): Error {
  return invalidArgument(
    `Holdfast can't check this statement: ${reasonAndRemedy}, or run it unfenced with \`holdfast.outside(() => …)\`.`,
  );
}

function outlivesError(rule: Rule): Error {
  if (rule.kind === 'bypass') return rule.createRejection();
  return invalidArgument(
    'This write belongs to a transaction that began before `holdfast.follow`, so it would commit after the lock is released. Begin the transaction inside the callback.',
  );
}
