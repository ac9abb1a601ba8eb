/** Knows which checks the statements of the running code need. A scope grants no lock: the database decides. */
import { AsyncLocalStorage } from 'node:async_hooks';

/** The database of a guard. The work may use others too, whose statements are left alone. */
export interface GuardedDatabase {
  readonly id: string;
  /** The settings of connections that have reached it. They keep their meaning after a failover. */
  readonly addresses: Set<string>;
}

/** The first statement of a transaction carries the check to the server. */
export interface Check {
  /** An SQL expression. It is null if the transaction may write. Otherwise it has made the transaction read-only. */
  readonly sql: string;
  /** Called once, with the value of the expression, or without one if it has failed. */
  settle?(result: string | null | undefined): void;
}

/** What one running work demands of the statements that its code sends. */
export interface Rule {
  /** `fence` is for the work of `follow`, and `bypass` for work that should write through its `tx`. */
  readonly kind: 'fence' | 'bypass';
  readonly database: GuardedDatabase;
  /** Only success lifts a rule, so it goes on applying to the leftover tasks of failed work. */
  readonly isLifted: boolean;
  /** Absent if the rule only observes. */
  readonly createCheck?: (() => Check) | undefined;
  /** Whether this process knows that the work may commit nothing more. */
  isStopped?(): boolean;
  /** Called when a connection is lost during a checked transaction, which therefore may not have committed. */
  loseTransaction?(cause: unknown): void;
  /** How long the process may be paused within a transaction, before the database should roll that back. */
  readonly idleMs?: number;
  /** Sees the statements of each text, without their comments and quoted parts. */
  observe?(statements: readonly string[], traces: Scope['traces']): void;
  /** Returns the error for a write that the check has prevented. It is a new one, because ORMs change errors. */
  createRejection(): Error;
}

export interface Scope {
  readonly rules: readonly Rule[];
  /** Whether the transactions that begin here are the guard's, which no write bypasses. */
  readonly isGuard?: boolean;
  /** Stacks of the application's call, which is over when a pool calls back. */
  readonly traces?: readonly Error[] | Promise<readonly Error[]> | undefined;
}

/** The property in which a query, or a waiter of a pool, keeps the scope of its caller. */
export const SCOPE: symbol = Symbol.for('holdfast.follow.caller');

export const READ_ONLY = `pg_catalog.set_config('transaction_read_only', 'on', true)`;

/** Two copies of Holdfast share the storage, because they share the hook. */
const STORAGE = Symbol.for('holdfast.follow.scope');
const shared = globalThis as { [STORAGE]?: AsyncLocalStorage<Scope | undefined> };

export function currentScope(): Scope | undefined {
  return shared[STORAGE]?.getStore();
}

export function listRules(scope: Scope | undefined, kind?: Rule['kind']): Rule[] {
  return scope?.rules.filter((rule) => !rule.isLifted && (!kind || rule.kind === kind)) ?? [];
}

/** A storage slows every promise of the process, so none exists before the first scope. */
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

/** Many clients send a query only when it is awaited, so a returned one is started here. */
export function runOutside<T>(callback: () => T): T {
  if (!currentScope()) return callback();
  return runInScope(undefined, () => {
    const result = callback();
    return typeof Object(result).then === 'function' ? (Promise.resolve(result) as T) : result;
  });
}

/** Begins a transaction of the guard. It is a write of the enclosing `follow` like any other. */
export function runAsGuard<T>(begin: () => T): T {
  if (!shared[STORAGE]) return begin();
  return runInScope({ rules: listRules(currentScope(), 'fence'), isGuard: true }, begin);
}
