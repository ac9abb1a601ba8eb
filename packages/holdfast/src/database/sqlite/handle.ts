/** The connection as the work sees it. It runs statements only within the guard's transaction, also prepared ones. */

import { controlError } from '../../guard/contract.ts';
import { invalidArgument } from '../../model/errors.ts';

const QUOTE_OR_COMMENT = /'[^']*'|"[^"]*"|`[^`]*`|\[[^\]]*\]|--[^\n]*|\/\*.*?(\*\/|$)/gs;
/** The `end` of a trigger is no commit. */
const TRIGGER = /\bcreate\s+(temp\w*\s+)?trigger\b.*?;\s*end\b/gis;
/** `rollback to SAVEPOINT` does not end the transaction. */
const CONTROL = /(?:^|;)\s*(begin|commit|end|rollback(?!(\s+transaction)?\s+to(?![\w$])))\b/i;
/** These settings of the guard would stay changed after the work. A quoted name has been removed, and could be any of them. */
const SETTING =
  /(?:^|;)\s*pragma\s+(\w*\s*\.\s*)?(synchronous|fullfsync|journal_mode|locking_mode|busy_timeout|query_only)?\s*[=(]/i;
/** Other methods change the connection for all later work, or run statements that the guard cannot check. */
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

  /** Wraps the database, a statement or an iterator. */
  #wrap<T extends object>(target: T): T {
    // The properties of better-sqlite3 are frozen, so a proxy of the target itself could not replace them.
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
      `tx.${String(method)} is not allowed here: use prepare or exec, and set the connection up in the function that opens it`,
    );
  }
  if (typeof sql !== 'string') return;
  const code = (method === 'pragma' ? `pragma ${sql}` : sql).replace(QUOTE_OR_COMMENT, ' ');
  const control = CONTROL.exec(code.replace(TRIGGER, ' '));
  if (control) throw controlError(control[1]!);
  const setting = SETTING.exec(code);
  if (setting) {
    throw invalidArgument(
      `setting the pragma ${setting[2] ?? 'in quotes'} is not allowed here: the guard relies on the settings of its connection`,
    );
  }
}
