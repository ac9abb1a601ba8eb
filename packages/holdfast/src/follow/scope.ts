/**
 * Uses async context to track which checks the running code's statements need. Being in a scope
 * doesn't grant a lock, because the database always decides.
 */
import { AsyncLocalStorage } from 'node:async_hooks';

/**
 * The database that a guard protects. A callback's statements to other databases are left alone.
 */
export interface GuardedDatabase {
  readonly id: string;
  /**
   * The connection settings that are known to reach this database. They stay valid after a
   * failover.
   */
  readonly addresses: Set<string>;
}

/** A fencing check, which is sent to the server with a transaction's first statement. */
export interface Check {
  /**
   * A SQL expression that returns null if the transaction can write, and otherwise makes it
   * read-only.
   */
  readonly sql: string;
  /** Called once with the expression's value, or with `undefined` if it failed. */
  settle?(result: string | null | undefined): void;
}

/** The requirements that one running callback places on the statements it sends. */
export interface Rule {
  /**
   * `fence` is for `follow` callbacks, and `bypass` is for callbacks that should write through
   * their `tx`.
   */
  readonly kind: 'fence' | 'bypass';
  readonly database: GuardedDatabase;
  /**
   * A rule is only lifted on success, so it keeps applying to tasks that a failed callback left
   * behind.
   */
  readonly isLifted: boolean;
  /** Missing if the rule only observes. */
  readonly createCheck?: (() => Check) | undefined;
  /** Whether this process knows that the callback must not commit anything else. */
  isStopped?(): boolean;
  /** Called when a connection is lost during a checked transaction, which therefore may not have committed. */
  loseTransaction?(cause: unknown): void;
  /**
   * How long the process can be paused in a transaction before the database should roll it back.
   */
  readonly idleMs?: number;
  /** Receives each query's statements, with comments and quoted strings removed. */
  observe?(statements: readonly string[], traces: Scope['traces']): void;
  /**
   * Returns the error for a write that the check blocked. It's a new object each time, because ORMs
   * mutate errors.
   */
  createRejection(): Error;
}

export interface Scope {
  readonly rules: readonly Rule[];
  /**
   * Whether transactions that start in this scope are the guard's own, so their writes don't count
   * as bypassing `tx`.
   */
  readonly isGuard?: boolean;
  /**
   * Stack traces from the application's call, which is no longer on the stack when the pool calls
   * back.
   */
  readonly traces?: readonly Error[] | Promise<readonly Error[]> | undefined;
}

/** The property where a query or pool waiter stores its caller's scope. */
export const SCOPE: symbol = Symbol.for('holdfast.follow.caller');

export const READ_ONLY = `pg_catalog.set_config('transaction_read_only', 'on', true)`;

/** All copies of Holdfast share this storage, because they share the patch. */
const STORAGE = Symbol.for('holdfast.follow.scope');
const shared = globalThis as { [STORAGE]?: AsyncLocalStorage<Scope | undefined> };

export function currentScope(): Scope | undefined {
  return shared[STORAGE]?.getStore();
}

export function listRules(scope: Scope | undefined, kind?: Rule['kind']): Rule[] {
  return scope?.rules.filter((rule) => !rule.isLifted && (!kind || rule.kind === kind)) ?? [];
}

/**
 * Creates the storage lazily, because `AsyncLocalStorage` slows down every promise in the process.
 */
export function runInScope<T>(scope: Scope | undefined, callback: () => T): T {
  if (scope === currentScope()) return callback();
  shared[STORAGE] ??= new AsyncLocalStorage();
  return shared[STORAGE].run(scope, callback);
}

export function bindToScope(
  scope: Scope | undefined,
  callback: (...args: unknown[]) => unknown,
): typeof callback {
  return (...args) => runInScope(scope, () => callback(...args));
}

/**
 * Runs the callback without a scope. Many clients only send a query when it's awaited, so this also
 * starts a query that the callback returns.
 */
export function runOutside<T>(callback: () => T): T {
  if (!currentScope()) return callback();
  return runInScope(undefined, () => {
    const result = callback();
    return typeof Object(result).then === 'function' ? (Promise.resolve(result) as T) : result;
  });
}

/** Begins one of the guard's transactions. An enclosing `follow` fences it like any other write. */
export function runAsGuard<T>(begin: () => T): T {
  if (!shared[STORAGE]) return begin();
  return runInScope({ rules: listRules(currentScope(), 'fence'), isGuard: true }, begin);
}
