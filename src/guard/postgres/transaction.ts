/** Runs work in a transaction of any of the common drivers. */
import { readFile } from 'node:fs/promises';
import { setImmediate as nextTurn } from 'node:timers/promises';
import { abortable } from '../../base/abort.ts';
import type { Clock } from '../../base/clock.ts';
import { HoldfastError, invalidArgument } from '../../model/errors.ts';
import { runOnKysely } from './kysely.ts';
import { endedError, queryOf, type Transaction } from './query.ts';

// biome-ignore lint/suspicious/noExplicitAny: transactions and results belong to the drivers.
type Any = any;

/** A pool of `pg`. */
interface PgPool {
  connect(): Promise<Any>;
  readonly totalCount: number;
}
/** The `sql` of postgres.js. */
interface PostgresJs {
  begin(work: (tx: Any) => Any): Promise<Any>;
}
/** Kysely. */
interface Kysely {
  readonly isTransaction: boolean;
  transaction(): { execute(work: (tx: Any) => Promise<Any>): Promise<Any> };
}
/** PGlite, and other databases with a method `transaction`. */
interface PgLite {
  transaction(work: (tx: Any) => Promise<Any>): Promise<Any>;
}

export type Database = PgPool | PostgresJs | Kysely | PgLite;

/** The transaction that the driver passes to the work. */
export type TransactionOf<D> = D extends {
  connect: { (): Promise<infer C>; (callback: Any): void };
}
  ? C
  : D extends { begin: { (work: (tx: infer T) => Any): Any; (options: string, work: Any): Any } }
    ? T
    : D extends { transaction(): { execute(work: (tx: infer T) => Any): Any } }
      ? T
      : D extends { transaction(work: (tx: infer T) => Any): Any }
        ? T
        : Transaction;

/** The default of `idleMsMax`. It equals the default TTL of leases. */
const IDLE_MS_MAX = 10_000;

/**
 * How long to wait for an answer, because the system reports a lost network only after many minutes. The limit is
 * generous: a commit checks deferred constraints and may wait for a replica.
 */
const ANSWER_MS_MAX = 60_000;

export interface IdleLimit {
  /**
   * How long the transaction may be idle between two statements, or while a result is read over TCP. Then the database
   * rolls it back and closes the connection, so that a paused holder does not block the next one. 0 means no limit.
   *
   * Only for a pool of `pg`. When a connection is closed, Kysely ends the process, and PGlite stops working.
   * @default 10_000
   */
  readonly idleMsMax?: number | undefined;
}

export async function runTransaction<D extends Database, T>(
  database: D,
  work: (tx: TransactionOf<D>) => Promise<T>,
  { idleMsMax, clock }: IdleLimit & { readonly clock: Clock },
): Promise<T> {
  const it = (database ?? {}) as Partial<PgPool & PostgresJs & Kysely> & Partial<PgLite>;
  if (typeof it.totalCount === 'number') {
    return await runOnPool(database as PgPool, work, {
      idleMsMax: idleMsMax ?? IDLE_MS_MAX,
      clock,
    });
  }
  if (idleMsMax !== undefined) {
    throw invalidArgument('`idleMsMax` needs a pool of pg');
  }
  if (typeof it.begin === 'function') {
    return await runOnPostgresJs(database as PostgresJs, work);
  }
  if (it.isTransaction === false) {
    return await runOnKysely(database, { work, around: runThenCheck }, clock);
  }
  if (typeof it.transaction === 'function' && !it.isTransaction) {
    const run = (tx: Any): Promise<T> => runThenCheck(tx, () => runOnPgLite(tx, work));
    return await (database as PgLite).transaction(run);
  }
  throw invalidArgument(
    'expected a pool of pg, the sql of postgres.js, Kysely, or something with a method `transaction`. In a transaction of your own, call `admit`',
  );
}

/** As with `sql.begin` of postgres.js, work may return an array of queries, which are sent when they are awaited. */
export async function runWork<T>(work: (tx: Any) => Promise<T>, tx: unknown): Promise<T> {
  const result: unknown = work(tx);
  return (await (Array.isArray(result) ? Promise.all(result) : result)) as T;
}

const TRANSACTION_ID = 'select pg_current_xact_id()::text as id';

/**
 * Returns a statement to run before the commit. It fails in two cases: the work has ended the guard's transaction in
 * some way; or an earlier statement has failed. In the second case the database would answer the commit with a
 * rollback, which drivers ignore.
 */
function sameTransactionSql(id: string): string {
  return `do $$ begin
    if pg_current_xact_id_if_assigned() is distinct from '${id}' then
      raise exception using errcode = 'HF006', message = 'the work has ended the transaction of the guard. What it '
        'wrote afterwards was not protected, and may be stored. Use savepoints, and let the guard commit';
    end if;
  end $$`;
}

async function runThenCheck<T>(tx: Any, work: () => Promise<T>): Promise<T> {
  const query = queryOf(tx);
  const [row] = await query(TRANSACTION_ID, []);
  const result = await work();
  // The work may have called `rollback` of PGlite.
  if (!tx.closed) await query(sameTransactionSql(String(row?.id)), []);
  return result;
}

/** If the connection is lost, `begin` rejects while the work goes on. */
async function runOnPostgresJs<T>(sql: PostgresJs, work: (tx: Any) => Promise<T>): Promise<T> {
  const ended = new AbortController();
  const lost = ended.signal;
  const guarded = (tx: Any): Promise<T> => hangIfLost(runGuarded(tx, work, lost), lost);
  const run = (tx: Any): Promise<T> =>
    hangIfLost(
      runThenCheck(tx, () => guarded(tx)),
      lost,
    );
  return await sql.begin(run).finally(() => ended.abort(endedError()));
}

/**
 * Never settles after postgres.js has lost the connection. Otherwise statements would follow that end the transaction or a
 * savepoint. The driver would send them within the next transaction of that connection, or end the process.
 */
function hangIfLost<T>(step: Promise<T>, lost: AbortSignal): Promise<T> {
  return step.finally(async () => {
    // The driver rejects the statements of a lost connection shortly before it rejects `begin`.
    await nextTurn();
    if (lost.aborted) await new Promise(() => {});
  });
}

/**
 * Runs work with a transaction of PGlite that refuses statements after the work has ended. PGlite refuses them only
 * when the commit or rollback has been answered. A statement that is queued before that answer would be stored without
 * protection.
 */
async function runOnPgLite<T>(tx: Any, work: (tx: Any) => Promise<T>): Promise<T> {
  let hasEnded = false;
  const own = Object.create(tx);
  for (const name of ['query', 'sql', 'exec'].filter((one) => one in tx)) {
    own[name] = (...args: unknown[]) =>
      hasEnded ? Promise.reject(endedError()) : tx[name](...args);
  }
  try {
    return await work(own);
  } finally {
    hasEnded = true;
    // Waits for the statements that are queued.
    await nextTurn();
    await queryOf(tx)('select', []).catch(() => {});
  }
}

/** Statements that begin or end a transaction, but not `rollback to SAVEPOINT`. */
const TRANSACTION_CONTROL =
  /^\s*(begin|start\s+transaction|commit|end|abort|prepare\s+transaction|rollback(?!(\s+(work|transaction))?\s+to\b))\b/i;

/**
 * Runs work with a proxy of the transaction, which refuses to release the connection, and two kinds of statements:
 * - those after the work has ended, for example because of a forgotten `await`. The driver would run them within the next
 *   transaction of the connection.
 * - those that begin or end a transaction, as a function with a transaction of its own does. What follows would not be
 *   protected. In the middle of a longer text, only the check before the commit finds them (`sameTransactionSql`).
 */
async function runGuarded<T>(
  tx: Any,
  work: (tx: Any) => Promise<T>,
  lost?: AbortSignal,
): Promise<T> {
  let hasEnded = false;
  const savepoints: Promise<unknown>[] = [];
  const refusalOf = (text: unknown): HoldfastError | undefined => {
    if (hasEnded || lost?.aborted) return endedError();
    return TRANSACTION_CONTROL.test(String(text)) ? controlError(String(text)) : undefined;
  };
  const checked = (query: Any): unknown => checkWhenSent(query, refusalOf);
  // The first three methods are those of a client of `pg`, the others those of the `sql` of postgres.js, which is also a
  // function.
  const methods: Any = {
    query: (...args: Any[]) => {
      const refusal = refusalOf(args[0]?.text ?? args[0]);
      return refusal ? refuseQuery(refusal, args) : tx.query(...args);
    },
    release: refuseRelease,
    end: refuseRelease,
    unsafe: (...args: Any[]) => checked(tx.unsafe(...args)),
    file: (...args: Any[]) => readFirst(tx.file(...args), args[0], methods.unsafe('').handler),
    savepoint: async (...args: Any[]) => {
      if (hasEnded || lost?.aborted) throw endedError();
      const savepoint = tx.savepoint(...args.map((one) => guardSavepoint(one, lost!)));
      savepoints.push(savepoint);
      return await abortable(savepoint, lost);
    },
  };
  const proxy = new Proxy(tx, {
    apply: (_, self, args) => checked(Reflect.apply(tx, self, args)),
    get: (_, name) => (name in tx && Object.hasOwn(methods, name) ? methods : tx)[name],
  });
  try {
    return await runWork(work, proxy);
  } finally {
    // The driver ends each savepoint with a statement, which must also be sent before the transaction ends.
    for (const savepoint of savepoints) await savepoint.catch(() => {});
    hasEnded = true;
  }
}

/** Reports a refusal as `pg` reports a failed query: to the callback, to the query object, or with a rejected promise. */
function refuseQuery(refusal: HoldfastError, args: readonly Any[]): unknown {
  const [query] = args;
  const isObject = typeof query?.submit === 'function';
  const report =
    [...args, query?.callback].find((one) => typeof one === 'function') ??
    (isObject && ((error: unknown) => query.handleError(error)));
  if (!report) return Promise.reject(refusal);
  process.nextTick(report, refusal);
  return isObject ? query : undefined;
}

/** After a release, the pool would give the connection to another task, which would write within this transaction. */
function refuseRelease(): never {
  const text =
    '`release` and `end` are not allowed here: the guard returns the connection to the pool when the work has ended';
  throw invalidArgument(text);
}

/** postgres.js passes a separate `sql` to the work of a savepoint. */
function guardSavepoint(argument: Any, lost: AbortSignal): unknown {
  if (typeof argument !== 'function') return argument;
  return (tx: Any) => hangIfLost(runGuarded(tx, argument, lost), lost);
}

/** postgres.js sends a query with its `handler` when it is awaited, which may be long after it was created. */
function checkWhenSent(
  query: Any,
  refusalOf: (text: unknown) => HoldfastError | undefined,
): unknown {
  // Fragments of queries, such as names and lists of values, have no handler.
  if (typeof query?.handler !== 'function') return query;
  query.handler = new Proxy(query.handler, {
    apply: (send, _, [sent]) => {
      const refusal = refusalOf(sent.strings[0]);
      return refusal ? sent.reject(refusal) : send(sent);
    },
  });
  return query;
}

/** Reads the file before the check. postgres.js would read it between the check and the sending. */
function readFirst(query: Any, path: string, send: (query: Any) => void): unknown {
  query.handler = (sent: Any): void => {
    const read = (text: string): void => send(Object.assign(sent, { strings: [text] }));
    readFile(path, 'utf8').then(read, sent.reject);
  };
  return query;
}

function controlError(text: string): HoldfastError {
  const advice = `${JSON.stringify(text.trim().slice(0, 40))} is not allowed here: the guard has begun this transaction, and commits it when the work returns. Use a savepoint, or run this after the transaction`;
  return invalidArgument(advice);
}

/** Begins, sets the limits and reads the id in one message, to save round trips. */
function beginSql(idleMsMax: number): string {
  if (Number.isInteger(idleMsMax) && idleMsMax >= 0 && idleMsMax < 2 ** 31) {
    // `tcp_user_timeout` applies to a process that is paused while it reads a large result.
    return `begin; set local idle_in_transaction_session_timeout = ${idleMsMax};
      set local tcp_user_timeout = ${idleMsMax}; ${TRANSACTION_ID}`;
  }
  throw invalidArgument('idleMsMax: expected whole milliseconds below 2^31');
}

async function runOnPool<T>(
  pool: PgPool,
  work: (tx: Any) => Promise<T>,
  { idleMsMax, clock }: { readonly idleMsMax: number; readonly clock: Clock },
): Promise<T> {
  const begin = beginSql(idleMsMax);
  const client = await pool.connect();
  const connection = new AbortController();
  // If the connection fails between two queries, the client emits an event, which would otherwise end the process.
  const onError = (error: unknown): void => connection.abort(error);
  client.on('error', onError);
  const send = async (text: string, answerMsMax: number): Promise<Any> => {
    const giveUp = (): void => onError(new Error(`no answer within ${answerMsMax} ms`));
    const cancel = clock.wakeAt(clock.now() + answerMsMax, giveUp);
    return await abortable(client.query(text), connection.signal).finally(cancel);
  };
  try {
    try {
      const results = await send(begin, ANSWER_MS_MAX);
      // Stops waiting for the work when the connection fails. The work may be waiting for a free connection of the
      // pool, and would then never end. The client refuses its further statements.
      const result = await abortable(runGuarded(client, work), connection.signal);
      await send(`${sameTransactionSql(results.at(-1).rows[0].id)}; commit`, ANSWER_MS_MAX);
      return result;
    } catch (error) {
      // After `idleMsMax` the database has already rolled back.
      await send('rollback', idleMsMax || ANSWER_MS_MAX).catch(onError);
      throw isIdleTimeout(connection.signal.reason) || isIdleTimeout(error)
        ? idleError(error)
        : error;
    }
  } finally {
    client.off('error', onError);
    // With an error, the pool closes the connection instead of reusing it.
    client.release(connection.signal.reason);
  }
}

function isIdleTimeout(error: unknown): boolean {
  return (error as { readonly code?: unknown } | undefined)?.code === '25P03';
}

/** Replaces the error of the driver, which only says that the connection cannot be used. */
function idleError(cause: unknown): HoldfastError {
  if (HoldfastError.is(cause)) return cause;
  const text =
    'the transaction was idle for longer than `idleMsMax`, and the database rolled it back';
  return new HoldfastError('deadline-exceeded', text, { cause });
}
