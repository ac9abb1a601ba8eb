/**
 * Runs SQL in the user's own transaction, with any of the common drivers. No driver is imported: each is recognised by
 * its methods.
 */
import { HoldfastError, invalidArgument } from '../../model/errors.ts';

export type Row = Readonly<Record<string, unknown>>;
export type QueryFunction = (text: string, params: readonly unknown[]) => Promise<readonly Row[]>;

/** A client of `pg` within a transaction. */
interface PgClient {
  query(text: string, params: unknown[]): Promise<{ readonly rows: readonly unknown[] }>;
}
/** The `sql` that postgres.js gives to `sql.begin(async sql => …)`. */
interface PostgresJs {
  // biome-ignore lint/suspicious/noExplicitAny: its own type lists only the parameters it knows.
  unsafe(text: string, params?: any[]): PromiseLike<readonly unknown[]>;
}
/** A transaction of Kysely. */
interface KyselyTransaction {
  // biome-ignore lint/suspicious/noExplicitAny: the query node's type belongs to Kysely.
  executeQuery(query: any): Promise<{ readonly rows: readonly unknown[] }>;
  withoutPlugins?(): KyselyTransaction;
}
/** A function that runs a query, and returns its rows or an object with `rows`. */
type AnyQuery = (
  text: string,
  params: unknown[],
) => PromiseLike<readonly unknown[] | { readonly rows: readonly unknown[] }>;

export type Transaction = PgClient | PostgresJs | KyselyTransaction | AnyQuery;

export function queryOf(target: Transaction): QueryFunction {
  const it = target as Partial<PgClient & PostgresJs & KyselyTransaction>;
  // postgres.js is also a function, so `unsafe` is checked first.
  if (typeof it.unsafe === 'function') {
    const run = it.unsafe.bind(target);
    return async (text, params) => rowsOf(await run(text, [...params]));
  }
  if (typeof it.executeQuery === 'function') {
    // Plugins may change results, for example by parsing texts as JSON.
    const plain = it.withoutPlugins?.() ?? (target as KyselyTransaction);
    const run = plain.executeQuery.bind(plain);
    return async (text, params) => rowsOf(await run(compiled(text, params)));
  }
  if (typeof it.query === 'function') {
    const run = it.query.bind(target);
    return async (text, params) => rowsOf(await run(text, [...params]));
  }
  if (typeof target === 'function') {
    return async (text, params) => rowsOf(await (target as AnyQuery)(text, [...params]));
  }
  throw invalidArgument(
    'pass a transaction of pg, postgres.js, Kysely or PGlite, or a function that runs a query',
  );
}

/**
 * Refuses a pool, which runs each query in a transaction of its own. The token would be admitted in one, and the writes
 * would happen in others. Errors: `invalid-argument`.
 */
export function ensureTransaction(target: Transaction): void {
  const { totalCount, idleCount, isTransaction, begin } = target as Record<string, unknown> &
    Transaction;
  const pgPool = typeof totalCount === 'number' && typeof idleCount === 'number';
  const plainKysely = isTransaction === false;
  const plainPostgresJs = typeof begin === 'function';
  if (!pgPool && !plainKysely && !plainPostgresJs) return;
  throw invalidArgument(
    'pass the client of your transaction, not the pool: the token must be admitted in the same ' +
      'transaction as the writes',
  );
}

type Tag<Q> = (strings: TemplateStringsArray, ...values: unknown[]) => Q;

/** Adapts a transaction of Drizzle: `guard.admit(drizzleQuery(tx, sql), …)`, with Drizzle's `sql` tag. */
export function drizzleQuery<Q>(
  tx: { execute(query: Q): PromiseLike<unknown> },
  sql: Tag<Q>,
): AnyQuery {
  return async (text, params) => {
    // A text without parameters is not split: the body of an SQL function may contain `$1`, too.
    const parts = params.length === 0 ? [text] : text.split(/\$(\d+)/);
    const strings = parts.filter((_, i) => i % 2 === 0);
    const template = Object.assign([...strings], { raw: strings });
    const values = parts.filter((_, i) => i % 2 === 1).map((at) => params[Number(at) - 1]);
    return rowsOf(await tx.execute(sql(template, ...values)));
  };
}

function compiled(text: string, params: readonly unknown[]): object {
  const query = { kind: 'RawNode', sqlFragments: [text], parameters: [] };
  return { query, sql: text, parameters: params, queryId: { queryId: 'holdfast' } };
}

export function endedError(): HoldfastError {
  const text = 'the transaction has ended: await each of its statements before the work returns';
  return new HoldfastError('closed', text);
}

function rowsOf(result: unknown): readonly Row[] {
  const rows = Array.isArray(result) ? result : (result as { rows?: unknown } | undefined)?.rows;
  if (Array.isArray(rows)) return rows as readonly Row[];
  throw invalidArgument('the query function must return rows, or an object with `rows`');
}
