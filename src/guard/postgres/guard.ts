import { type ErrorCode, HoldfastError, invalidArgument, withOutcome } from '../../model/errors.ts';
import { checkOptions, type OptionNames } from '../../model/options.ts';
import { parseToken, type Token } from '../../model/token.ts';
import { checkRule, type TokenRule } from '../fence.ts';
import { GrantVerifier } from '../grants/grant-verifier.ts';
import { checkGuardOptions, type GuardOptions } from '../grants/guard-options.ts';
import type { PresentedGrant } from '../grants/presented-grant.ts';
import { ensureCanWrite, type VerifiedGrant } from '../grants/verified-grant.ts';
import type { Mark } from '../marks/mark.ts';
import { ensureTransaction, type QueryFunction, queryOf, type Transaction } from './query.ts';
import { CHECK_QUERY, installSql, SCHEMA_VERSION, TOO_OLD } from './schema.ts';
import {
  type Database,
  type IdleLimit,
  runTransaction,
  runWork,
  type TransactionOf,
} from './transaction.ts';

export interface AdmitOptions {
  readonly rule?: TokenRule | undefined;
  /** Refuses grants of another lock. Protected tables refuse them even without this option. */
  readonly lock?: string | undefined;
}

const ADMIT_OPTIONS: OptionNames<AdmitOptions> = { rule: true, lock: 'string' };

export interface TransactionOptions extends AdmitOptions, IdleLimit {}

export interface InstallOptions {
  /** The roles that may show grants. The owner of the objects always may. */
  readonly roles?: readonly string[] | undefined;
}

export class PostgresGuard {
  readonly #verifier: GrantVerifier;

  private constructor(options: GuardOptions) {
    this.#verifier = new GrantVerifier('postgres', options);
  }

  /** Installs or upgrades the SQL objects. It can be run at every start, and by several processes at the same time. */
  static async install(target: Transaction, options: InstallOptions = {}): Promise<void> {
    checkOptions(options, { roles: true });
    const query = queryOf(target);
    try {
      await query(installSql(), []);
      for (const role of options.roles ?? [])
        await query('select holdfast_guard.allow(pg_catalog.quote_ident($1)::regrole)', [role]);
    } catch (error) {
      throw databaseError(error);
    }
  }

  /**
   * Tests the SQL objects of a database, and returns a guard. `target` can be a pool. With `lock` or `kind`, the guard
   * refuses all other grants; the `lock` of a call replaces that of the guard. Errors: `resource-unsuitable` when the
   * objects are missing or too old, or admit a stale token.
   */
  static async open(target: Transaction, options: GuardOptions = {}): Promise<PostgresGuard> {
    checkGuardOptions(options, {});
    checkLock(options.lock);
    await testObjects(target);
    return new PostgresGuard(options);
  }

  /**
   * Runs `work` in a transaction that begins with `admit`, and commits it. `database` is a pool of `pg`, the `sql` of
   * postgres.js, Kysely, or PGlite. If `work` throws, the transaction is rolled back. Errors: those of `admit` and of
   * `work`; `unavailable` with the outcome `unknown` when the answer to the commit was lost; `deadline-exceeded` when
   * the transaction was idle for longer than `idleMsMax`.
   */
  async transaction<D extends Database, T>(
    database: D,
    presented: PresentedGrant,
    work: (tx: TransactionOf<D>) => Promise<T>,
    options: TransactionOptions = {},
  ): Promise<T> {
    checkOptions(options, { ...ADMIT_OPTIONS, idleMsMax: 'number' });
    let isAdmitting = false;
    let isCommitting = false;
    const admitted = async (tx: TransactionOf<D>): Promise<T> => {
      isAdmitting = true;
      const grants = await this.#admit(tx as Transaction, presented, options);
      const result = await runWork(work, tx);
      // Do not commit if the grant was released in the meantime, for example because of a forgotten `await`.
      for (const grant of grants) grant.ensureHeld?.();
      isCommitting = true;
      return result;
    };
    try {
      const { clock } = this.#verifier;
      return await runTransaction(database, admitted, { ...options, clock });
    } catch (error) {
      if (sqlState(error)?.startsWith('HF')) throw databaseError(error);
      // The transaction could not begin, so nothing has changed.
      if (!isAdmitting) throw withOutcome(databaseError(error), 'rejected');
      throw isCommitting ? commitError(error) : error;
    }
  }

  /**
   * Admits a grant. Call it first in the transaction that writes. Newer tokens then wait until the transaction ends.
   * Errors: `stale`, `wrong-lock`, `grant-lost`, `token-invalid`, `token-unsealed`. After an error, roll the
   * transaction back.
   */
  async admit(
    tx: Transaction,
    presented: PresentedGrant,
    options: AdmitOptions = {},
  ): Promise<Token> {
    checkOptions(options, ADMIT_OPTIONS);
    const [grant] = await this.#admit(tx, presented, options);
    return grant!.token;
  }

  /**
   * Admits a reader unless a newer writer has acted. Newer writers wait until this transaction ends, and older writers are
   * refused from now on. Errors as with `admit`.
   */
  async admitRead(tx: Transaction, presented: PresentedGrant): Promise<Token> {
    await ensureBegun(tx);
    const [grant] = await this.#admitAll(tx, presented, undefined, (one) => {
      // A resumed grant goes through `admit`, because only the writers' mark can tell the holders of one grant apart.
      if (!one.isReader && one.generation) return admission(one, 'read');
      return [
        'select holdfast_guard.admit_read($1::text, $2::bigint, $3::text, $4::text)',
        [one.resource, one.token, one.holder ?? null, one.authority ?? null],
      ];
    });
    return grant!.token;
  }

  async #admit(tx: Transaction, presented: PresentedGrant, options: AdmitOptions) {
    const rule = checkRule(options.rule);
    checkLock(options.lock);
    return await this.#admitAll(tx, presented, options.lock, (grant) => {
      ensureCanWrite(grant);
      return admission(grant, rule);
    });
  }

  /**
   * The mark of a lock, 0 before the first token. Readers raise it only with a resumed grant. The lock is of the `kind` in the
   * options of `open`. Each permit of a semaphore has its own mark: `slot` is the number of the permit.
   */
  async mark(target: Transaction, lock: string, slot?: number): Promise<Token> {
    const [row] = await queryOf(target)('select holdfast_guard.mark_of($1::text) as mark', [
      this.#verifier.markOfLock(lock, slot),
    ]).catch((error: unknown) => {
      throw databaseError(error);
    });
    return Number(row?.mark ?? 0);
  }

  /** Runs `statement` for each lock of the grant. */
  async #admitAll(
    tx: Transaction,
    presented: PresentedGrant,
    lock: string | undefined,
    statement: (grant: VerifiedGrant) => [text: string, params: readonly unknown[]],
  ): Promise<readonly VerifiedGrant[]> {
    ensureTransaction(tx);
    const grants = await this.#verifier.verifyAny(presented, lock);
    for (const grant of grants) {
      try {
        const { length } = await queryOf(tx)(...statement(grant));
        if (length !== 1) throw new Error(`it returned ${length} rows instead of the token`);
      } catch (error) {
        const refusal = refusalOf(error);
        throw refusal ? this.#verifier.reportRefused(grant, refusal.mark) : databaseError(error);
      }
      this.#verifier.reportAdmitted(grant);
    }
    return grants;
  }
}

/**
 * Declares the lock that protects a table, or each row: `orders/{id}`, where `id` is a column. Errors:
 * `wrong-lock` when another one was declared.
 */
export async function protectTable(
  target: Transaction,
  table: string,
  lock: string,
): Promise<void> {
  try {
    await queryOf(target)('select holdfast_guard.protect($1::regclass, $2::text)', [table, lock]);
  } catch (error) {
    throw databaseError(error);
  }
}

export async function unprotectTable(target: Transaction, table: string): Promise<void> {
  try {
    await queryOf(target)('select holdfast_guard.unprotect($1::regclass)', [table]);
  } catch (error) {
    throw databaseError(error);
  }
}

/** Outside of a transaction, the database refuses this statement. The lock conflicts with no use of the guard. */
const IN_TRANSACTION = 'lock table holdfast_guard.version in access share mode';

async function ensureBegun(tx: Transaction): Promise<void> {
  ensureTransaction(tx);
  try {
    await queryOf(tx)(IN_TRANSACTION, []);
  } catch (cause) {
    if (sqlState(cause) !== '25P01') throw databaseError(cause);
    const text =
      'admitRead was called outside of a transaction, where it protects nothing: send "begin" first';
    throw new HoldfastError('invalid-argument', text, { cause });
  }
}

function admission(
  { resource, token, holder, generation, authority }: VerifiedGrant,
  rule: TokenRule | 'read',
): [text: string, params: readonly unknown[]] {
  return [
    'select holdfast_guard.admit($1::text, $2::bigint, $3::text, $4::text, $5::bigint, $6::text)',
    [resource, token, rule, holder ?? null, generation ?? 0, authority ?? null],
  ];
}

/** Refuses placeholders, because this guard does not know which rows a transaction will write. */
function checkLock(lock: string | undefined): void {
  if (!lock || !/\{\w*\}/.test(lock)) return;
  const text = `lock: "${lock}" is no single lock: declare the lock of each row with protectTable, and leave this option out`;
  throw invalidArgument(text);
}

const WRONG_RIGHTS =
  'the rights on the schema holdfast_guard have changed, as in a restore: call PostgresGuard.install as its owner';

async function testObjects(target: Transaction): Promise<void> {
  const query = queryOf(target);
  let version: unknown;
  let verdict: unknown;
  try {
    const [{ old, rights } = {}] = await query(CHECK_QUERY, []);
    if (old) throw unsuitable(TOO_OLD);
    [{ version } = { version: 0 }] = await query('select version from holdfast_guard.version', []);
    if (Number(version) < SCHEMA_VERSION) throw unsuitable(`its objects are version ${version}`);
    if (rights) throw unsuitable(WRONG_RIGHTS);
    verdict = await probe(query);
  } catch (cause) {
    throw sqlState(cause) === '42P01' ? notInstalled(cause) : databaseError(cause);
  }
  if (verdict !== 'ok') throw unsuitable(String(verdict));
}

/** Repeats a probe that conflicts with others, which happens if the default isolation is `serializable`. */
async function probe(query: QueryFunction, attempts = 20): Promise<unknown> {
  try {
    const [row] = await query('select holdfast_guard.probe() as verdict', []);
    return row?.verdict ?? 'no answer';
  } catch (error) {
    if (sqlState(error) !== '40001' || attempts === 1) throw error;
    // In a transaction of the caller, only the first error says why it has failed.
    return await probe(query, attempts - 1).catch(() => Promise.reject(error));
  }
}

function unsuitable(why: string, cause?: unknown): HoldfastError {
  return new HoldfastError('resource-unsuitable', `this database cannot be guarded: ${why}`, {
    cause,
  });
}

function notInstalled(cause: unknown): HoldfastError {
  return unsuitable('the guard is not installed; run PostgresGuard.install', cause);
}

function sqlState(error: unknown): string | undefined {
  for (let at = error, depth = 0; at && depth < 4; depth++) {
    const { code, cause } = at as { code?: unknown; cause?: unknown };
    // Codes of the operating system such as EPIPE can also have five letters, but no digit.
    if (typeof code === 'string' && /^(?=.*\d)[0-9A-Z]{5}$/.test(code)) return code;
    // Drizzle wraps the error of the driver.
    at = cause;
  }
  return undefined;
}

/** Reads the token and the mark from the error of a stale token. Undefined for other errors. */
function refusalOf(error: unknown): { readonly token: Token; readonly mark: Mark } | undefined {
  if (sqlState(error) !== 'HF001') return undefined;
  for (let at = error, depth = 0; at && depth < 4; depth++) {
    const { detail, cause } = at as { detail?: unknown; cause?: unknown };
    if (typeof detail === 'string') {
      const { token, mark, generation, holder, atMs } = JSON.parse(detail) as Record<
        string,
        unknown
      >;
      const found = {
        token: parseToken(mark),
        generation: typeof generation === 'number' ? generation : undefined,
        holder: typeof holder === 'string' ? holder : undefined,
        atMs: typeof atMs === 'number' ? atMs : undefined,
      };
      return { token: parseToken(token), mark: found };
    }
    at = cause;
  }
  return undefined;
}

const CODE_OF_STATE: Readonly<Record<string, ErrorCode>> = {
  HF002: 'wrong-lock',
  HF003: 'token-invalid',
  HF004: 'invalid-argument',
  HF005: 'wrong-lock',
  HF006: 'invalid-argument',
  HF007: 'resource-unsuitable',
  // The transaction is read-only.
  '25006': 'invalid-argument',
  // There is no such table, column or role.
  '42P01': 'invalid-argument',
  '42703': 'invalid-argument',
  '42704': 'invalid-argument',
  // `lock_timeout` and `statement_timeout`, which end the wait for the transaction of an earlier holder.
  '55P03': 'deadline-exceeded',
  '57014': 'deadline-exceeded',
};

/** Converts an error of the database. Without an SQL state the connection has failed, and the outcome is unknown. */
export function databaseError(error: unknown): HoldfastError {
  if (HoldfastError.is(error)) return error;
  const state = sqlState(error);
  // Node's error for a host with several addresses has a code and no message.
  const { message = String(error), code: systemCode } = error as Partial<NodeJS.ErrnoException>;
  const refusal = refusalOf(error);
  if (refusal) {
    const details = { token: refusal.token, mark: refusal.mark.token };
    return new HoldfastError('stale', message, { ...details, cause: error });
  }
  const code = CODE_OF_STATE[state ?? ''];
  if (code) {
    const outcome = state === 'HF006' ? 'unknown' : 'rejected';
    return new HoldfastError(code, message, { cause: error, outcome });
  }
  // A value cannot be stored, such as a text with a zero byte.
  if (state?.startsWith('22'))
    return new HoldfastError('invalid-argument', message, { cause: error });
  // There is no such function or schema.
  if (state === '42883' || state === '3F000') return notInstalled(error);
  if (state === '42501') {
    const text = /holdfast_guard|admit|table job/.test(message)
      ? `${message}: call PostgresGuard.install(pool, { roles: [ROLE] }) as its owner`
      : `${message}: connect as its owner`;
    return new HoldfastError('permission-denied', text, { cause: error });
  }
  if (isConflict(state)) {
    return new HoldfastError('conflict', `${message}; retry the transaction`, { cause: error });
  }
  return new HoldfastError('unavailable', `PostgreSQL: ${message || systemCode}`, {
    cause: error,
    // A connection may end, or the server shut down, after a statement has committed.
    outcome: state && !/^(08|57P)/.test(state) ? 'rejected' : 'unknown',
  });
}

/** A serialization failure or a deadlock. */
function isConflict(state: string | undefined): boolean {
  return state === '40001' || state === '40P01';
}

/** Converts an error of the commit. The database may have committed before it shut down or the connection failed. */
function commitError(error: unknown): unknown {
  const state = sqlState(error);
  if (state === '25P02') {
    const text =
      'the database rolled the transaction back, because one of its statements had failed';
    return new HoldfastError('invalid-argument', text, { cause: error });
  }
  if (isConflict(state)) return databaseError(error);
  if (HoldfastError.is(error) || (state && !/^(08|57)/.test(state))) return error;
  const text = `the answer to the commit was lost: ${error instanceof Error ? error.message : error}`;
  return new HoldfastError('unavailable', text, { outcome: 'unknown', cause: error });
}
