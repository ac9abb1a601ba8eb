/**
 * The `tx` that callbacks get on SQLite. It only runs statements, including prepared ones, while
 * the guard's transaction is open.
 */

import { controlError } from '../../guard/contract.ts';
import { invalidArgument } from '../../model/errors.ts';

const QUOTE_OR_COMMENT = /'[^']*'|"[^"]*"|`[^`]*`|\[[^\]]*\]|--[^\n]*|\/\*.*?(\*\/|$)/gs;
/** The `end` in a trigger definition isn't a commit. */
const TRIGGER = /\bcreate\s+(temp\w*\s+)?trigger\b.*?;\s*end\b/gis;
/** `rollback to SAVEPOINT` does not end the transaction. */
const CONTROL = /(?:^|;)\s*(begin|commit|end|rollback(?!(\s+transaction)?\s+to(?![\w$])))\b/i;
/**
 * Pragmas that the guard relies on, where a change would outlive the callback. A missing name
 * matches too, because quoted names are stripped and could be any of these.
 */
const SETTING =
  /(?:^|;)\s*pragma\s+(\w*\s*\.\s*)?(synchronous|fullfsync|journal_mode|locking_mode|busy_timeout|query_only)?\s*[=(]/i;
/**
 * The methods that a callback may use. The others either change the connection permanently or run
 * statements that we can't check.
 */
const METHODS: readonly PropertyKey[] = ['prepare', 'exec', 'pragma', 'transaction'];

export class Handle<D extends object> {
  readonly tx: D;
  readonly #database: D;
  readonly #ensureOpen: () => void;
  readonly #iterators: Iterator<unknown>[] = [];

  constructor(database: D, ensureOpen: () => void) {
    this.#database = database;
    this.#ensureOpen = ensureOpen;
    this.tx = this.#wrap(database);
  }

  /** An unfinished iterator would keep the transaction from ending. */
  endIterators(): void {
    for (const iterator of this.#iterators.splice(0)) iterator.return?.();
  }

  /** Wraps the database, a statement, or an iterator. */
  #wrap<T extends object>(target: T): T {
    // Proxy a blank object, because better-sqlite3 freezes its properties and a direct proxy
    // couldn't override them.
    const proxy: T = new Proxy(Object.create(Object.getPrototypeOf(target)), {
      get: (_, key) => {
        const value: unknown = Reflect.get(target, key);
        if (value === this.#database) return this.tx;
        if (typeof value !== 'function' || key in Object.prototype) return value;
        return (...args: unknown[]) => {
          this.#ensureOpen();
          if (Object.is(target, this.#database)) checkCall(key, args[0]);
          const result = value.apply(target, args);
          if (result === target) return proxy;
          if (key === 'iterate') this.#iterators.push(result);
          return key === 'prepare' || key === 'iterate' ? this.#wrap(result) : result;
        };
      },
    });
    return proxy;
  }
}

function checkCall(method: PropertyKey, sql: unknown): void {
  if (!METHODS.includes(method)) {
    throw invalidArgument(
      `tx.${String(method)} isn't allowed here. Use prepare or exec, and configure the connection in the function that opens it.`,
    );
  }
  if (typeof sql !== 'string') return;
  const code = (method === 'pragma' ? `pragma ${sql}` : sql).replace(QUOTE_OR_COMMENT, ' ');
  const control = CONTROL.exec(code.replace(TRIGGER, ' '));
  if (control) throw controlError(control[1]!);
  const setting = SETTING.exec(code);
  if (setting) {
    throw invalidArgument(
      `Setting ${setting[2] ? `the ${setting[2]} pragma` : 'a pragma with a quoted name'} isn't allowed here, because Holdfast relies on its connection's settings.`,
    );
  }
}
