/**
 * Decides what travels with each query of one client of `pg`. It does so when the query's turn has come, because only
 * then is it known whether a transaction is open. A transaction has the rules of the code that has begun it.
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

/** An SQL expression that is equal for a database and its standbys. */
export const DATABASE_ID = `(select pg_catalog.concat(system_identifier, '/', pg_catalog.current_database())
  from pg_catalog.pg_control_system())`;
/** The errors of that expression on servers that only speak the protocol of PostgreSQL. */
const NOT_POSTGRES = /^(42(?!501)|0A|3F|XX)/;
/** A refused query fails at the server, so that every library cleans up as after any other error. */
const REJECT = `select 'holdfast has refused this statement'::integer`;
/** A newer holder, or the idle limit, has ended the backend. */
export const CONNECTION_TERMINATED: readonly string[] = ['57P01', '25P03'];
const IDLE_LIMIT = 'idle_in_transaction_session_timeout';
const SAVEPOINT = 'savepoint holdfast_read';
/** Through these methods `pg` calls the callbacks and listeners of a query. */
const HANDLERS = ['DataRow', 'PortalSuspended', 'CommandComplete', 'ReadyForQuery', 'Error'];

interface OpenTransaction {
  readonly scope: Scope | undefined;
  isChecked?: boolean;
  /** Whether it has got its idle limit before its check, with a table lock. */
  hasEarlyLimit?: boolean;
  /** Whether it is a lone query, which runs read-only unless it names a volatile function. */
  isLoneQuery?: boolean;
  /** The rule whose check has made the transaction read-only. */
  rejectedBy?: Rule | undefined;
}

export class WatchedClient {
  readonly #client: Foreign;
  readonly #Query: Foreign;
  readonly #address: string;
  /** As the server has last reported it: idle, in a transaction, or in a failed one. */
  #status: 'I' | 'T' | 'E';
  /** The present transaction, or the last one. A lone statement is a transaction too. */
  #transaction: OpenTransaction = { scope: undefined };
  /** The rules of the checked transaction, until the server reports that it has finished. That includes its commit. */
  #unfinished: readonly Rule[] = [];
  /** The id is null if the server has not told it. The client then counts as one of every guarded database. */
  #databaseId: string | null | undefined;

  constructor(client: Foreign, Query: Foreign) {
    const { host, port, database, user, options } = client.connectionParameters;
    this.#client = client;
    this.#Query = Query;
    // Some poolers choose the database by the user or the options.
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

  /** Notes the scope of a new query. If the connection is ready, `sendNext` sends the first one of the queue. */
  advance(sendNext: () => void): void {
    const newest = this.#queue.at(-1);
    if (newest && !(SCOPE in newest)) this.#accept(newest);
    const query = this.#queue[0];
    if (query && this.#prepareTurn(query))
      sendWithInsertion(this.#client.connection, sendNext, (sent) => this.#decide(query, sent));
    else sendNext();
  }

  /** Returns whether this query is sent now, and rules may apply to it. */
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
    // A stack is costly, and the statements of a `tx` are never reported.
    const isInGuard = this.#status !== 'I' && this.#transaction.scope?.isGuard;
    query[SCOPE] =
      isInGuard || !needsTraces(scope) ? scope : { ...scope, traces: [captureTrace()] };
    if (!scope) return;
    const later = { ...scope, traces: undefined };
    for (const name of HANDLERS)
      wrap(query, `handle${name}`, (handle, ...args) => runInScope(later, () => handle(...args)));
    if (this.#client.pipeline && listRules(scope).some(isEnforced))
      query.submit = () => cannotCheck('its client is in pipeline mode. Turn that off');
  }

  /** Returns what must travel with this text: nothing, the check of its transaction, or a refusal. */
  #decide(query: Foreign, { text, isSimple }: Outgoing): Insertion | undefined {
    const transaction = this.#transaction;
    const own = this.#selectRules(transaction.scope);
    // The work of these rules has begun after the transaction, which would outlive it.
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
    // PostgreSQL forbids a procedure to commit if its text has other statements, such as the check.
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

  /** No newer holder may have come yet, so the database would let an admitted transaction of failed work commit. */
  #findStopped(rules: readonly Rule[]): Rule | undefined {
    const { isChecked, rejectedBy } = this.#transaction;
    return isChecked && !rejectedBy ? rules.find((rule) => rule.isStopped?.()) : undefined;
  }

  /** Returns the statement that admits the present transaction, or makes it read-only. */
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
   * `lock` carries no check, but a paused holder must not keep the table. Only `set` takes no snapshot, so this limit
   * cannot depend on whether the application has its own.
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

  /** A lone statement needs no idle limit, and the guard's own transactions have theirs already. */
  #chooseIdleMs(rules: readonly Rule[], statements: readonly SqlStatement[]): number | undefined {
    const mayStayOpen = this.#status !== 'I' || statements.length > 1;
    return mayStayOpen && !this.#transaction.scope?.isGuard ? rules.at(-1)?.idleMs : undefined;
  }

  /** Restarts the idle limit while this process runs, so that slow work keeps its transaction. Stopped work does not. */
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

  /** Makes only this query read-only. The end of a savepoint allows writes again. */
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
      // The socket of a terminated connection closes later, when the pool may have lent it to another request.
      if (CONNECTION_TERMINATED.includes(error.code)) this.#client.connection.emit('error', error);
      if (error.code === '25006' && transaction.rejectedBy)
        return transaction.rejectedBy.createRejection();
      if (error.code === '25006' && transaction.isLoneQuery)
        return cannotCheck(
          `${error.message}. If a view hides this write, send it within a transaction`,
        );
      const needsNoTransaction = isAlone && ['25001', '2D000'].includes(error.code);
      return needsNoTransaction ? cannotCheck(`${error.message}. Leave it out`) : error;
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

/** An SQL expression that sets the idle limit, for a successor that may not terminate the connection. It is null if the application has its own. */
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

/** The replacement gets the original method before its arguments. */
function wrap(query: Foreign, method: string, replacement: (...args: Foreign[]) => void): void {
  if (query[method]) query[method] = replacement.bind(undefined, query[method].bind(query));
}

function cannotCheck(reasonAndRemedy: string): Error {
  return invalidArgument(
    `Holdfast cannot check this statement: ${reasonAndRemedy}, or run it unfenced with holdfast.outside(() => …)`,
  );
}

function outlivesError(rule: Rule): Error {
  if (rule.kind === 'bypass') return rule.createRejection();
  return invalidArgument(
    'this write belongs to a transaction that began before holdfast.follow, and would commit after the lock is released. Begin the transaction within the work',
  );
}
