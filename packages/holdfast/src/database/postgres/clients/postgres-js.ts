/**
 * Runs a postgres.js transaction. After a connection fails, postgres.js either sends the
 * transaction's remaining statements on the next connection or crashes the process. From that point
 * on, we have to keep every statement from reaching it, including its own rollback.
 */

import { readFile } from 'node:fs/promises';
import { dirname } from 'node:path';
import { finished } from 'node:stream/promises';
import { awaitEach, type CallbackHooks } from '../../callback-hooks.ts';
import { endedError } from '../../errors.ts';
import type { Transact } from '../../orms/bridge.ts';
import type { Foreign } from '../../orms/foreign.ts';
import { findServerError } from '../errors.ts';
import type { Driver, StatementGate } from '../gate.ts';

/** Calls `transact` with a library's transaction object, which sends its statements to `tx`. */
type Wrap = (tx: Foreign, transact: Transact, gate: StatementGate) => Promise<unknown>;

export function postgresJsDriver(
  sql: Foreign,
  wrap: Wrap = (tx, callback) => callback(tx),
): Driver {
  const transact = async (gate: StatementGate): Promise<void> => {
    let hasStarted = false;
    const begin = async (): Promise<void> => {
      const connection = new GatedConnection(gate);
      try {
        await sql.begin((tx: Foreign) => {
          hasStarted = true;
          gate.transaction.noteConnected();
          return connection.run(tx, wrap);
        });
      } catch (error) {
        if (hasStarted) connection.end(error);
        throw error;
      }
    };
    try {
      await begin();
    } catch (error) {
      // Retry once, because the first statement on a new connection can get the previous
      // connection's last error.
      if (hasStarted || !findServerError(error)) throw error;
      await begin();
    }
  };
  const settings = toPgSettings(sql.options);
  return {
    transact,
    pool: sql,
    poolSize: Number(sql.options.max),
    reveal: settings ? () => settings : undefined,
  };
}

/**
 * Converts postgres.js options to `pg` settings. Returns undefined if `pg` can't connect the same
 * way.
 */
function toPgSettings({
  host,
  port,
  path,
  user,
  pass,
  database,
  ssl,
  socket,
}: Foreign): object | undefined {
  if (host.length > 1 || socket || typeof user !== 'string' || ssl === 'prefer' || ssl === 'allow')
    return undefined;
  const isVerified = ssl && ssl !== 'require';
  return {
    host: path ? dirname(path) : host[0],
    port: Number(port[0]),
    user,
    password: pass,
    database,
    ssl:
      typeof ssl === 'object'
        ? ssl
        : ssl && ssl !== 'disable' && { rejectUnauthorized: isVerified },
  };
}

class GatedConnection {
  readonly #gate: StatementGate;
  readonly #savepoints: Promise<unknown>[] = [];
  /**
   * The number of running `copy` statements. Sending another statement during one would fail the
   * transaction.
   */
  #copies = 0;
  #isClosed = false;
  #failure: unknown;

  constructor(gate: StatementGate) {
    this.#gate = gate;
  }

  async run(tx: Foreign, wrap: Wrap): Promise<void> {
    const { opening, closing } = this.#gate.script;
    const query = async (text: string) => {
      // Without `values`, the client may transform column names.
      const rows = await this.#intercept(tx.unsafe(text).values(), () => undefined);
      // Multiple statements return an array of results, and we want the very last value.
      return rows.flat(2).at(-1);
    };
    try {
      const result = await query(opening.join('; '));
      const isBusy = () => this.#copies > 0;
      // The client sends a statement to roll back a failed savepoint, and that has to happen before
      // the transaction ends.
      const endSavepoints = () => Promise.allSettled(this.#savepoints);
      const callback = (own: Foreign, hooks?: CallbackHooks) =>
        this.#gate.lend({
          tx: own,
          hooks,
          query,
          result,
          isBusy,
          finish: endSavepoints,
        });
      await wrap(this.#checked(tx), callback, this.#gate).finally(endSavepoints);
      for (const text of closing) await query(text);
    } catch (error) {
      this.#failure = error;
      throw error;
    } finally {
      await this.#hangIfClosed();
    }
  }

  /**
   * Called when `sql.begin` rejects. If the connection was lost, the callback may still be running.
   */
  end(error: unknown): void {
    if (error !== this.#failure) this.#noticeLoss(error);
    this.#isClosed = true;
    // Rethrow our own error, because the client replaces it with an earlier one that the callback
    // already caught.
    if (this.#failure) throw this.#failure;
  }

  #noticeLoss(error: Foreign): void {
    // Version 4 reports the server's final error instead of a closed connection.
    const isFatal = error?.severity === 'FATAL';
    if (!isFatal && !error?.syscall && !String(error?.code).startsWith('CONNECTION_')) return;
    this.#isClosed = true;
    this.#gate.loseConnection(error);
  }

  async #hangIfClosed(): Promise<void> {
    if (this.#isClosed) await new Promise(() => {});
  }

  #checked(tx: Foreign): Foreign {
    const check = (query: Foreign) =>
      this.#intercept(query, (text) => this.#gate.checkStatement(text));
    const own: Foreign = {
      unsafe: (...args: Foreign[]) => check(tx.unsafe(...args)),
      file: (...args: Foreign[]) => readFirst(tx.file(...args), args[0], own.unsafe('').handler),
      savepoint: (...args: Foreign[]) => this.#savepoint(tx, args),
      prepare: () => this.#forbid('prepare transaction'),
      // These methods only exist in version 4.
      ...(tx.batch && {
        batch: (queries: Foreign[]) => check(tx.batch(queries)),
        begin: (...args: Foreign[]) => this.#savepoint(tx, args),
        rollback: () => this.#forbid('rollback'),
      }),
    };
    return new Proxy(tx, {
      apply: (_, self, args) => check(Reflect.apply(tx, self, args)),
      get: (_, name) => (Object.hasOwn(own, name) ? own : tx)[name],
    });
  }

  #forbid(statement: string): never {
    throw this.#gate.checkStatement(statement);
  }

  /** A savepoint's callback gets its own `sql`, which has to be checked too. */
  async #savepoint(tx: Foreign, args: Foreign[]): Promise<unknown> {
    const rejection = this.#gate.checkStatement('savepoint');
    if (rejection) throw rejection;
    const callback = args[0]?.raw ? (sql: Foreign) => sql(...args) : args.at(-1);
    const run = async (inner: Foreign) => await awaitEach(callback(this.#checked(inner)));
    const savepoint = tx.savepoint((inner: Foreign) =>
      run(inner).finally(() => this.#hangIfClosed()),
    );
    this.#savepoints.push(savepoint);
    return await this.#gate.transaction.unlessAborted(savepoint);
  }

  /**
   * Checks a query at the moment it's sent. The client calls the query's `handler` when it's
   * awaited, which may be long after it was created.
   */
  #intercept(query: Foreign, check: (text: string) => Error | undefined): Foreign {
    // Query fragments, such as identifiers and value lists, don't have a handler.
    if (typeof query?.handler !== 'function') return query;
    const apply = (send: Foreign, _: unknown, [sent]: Foreign[]): void => {
      const reject = sent.reject.bind(sent);
      const rejection = this.#isClosed ? endedError() : check(textOf(sent));
      sent.reject = (error: unknown): void => {
        this.#noticeLoss(error);
        reject(error);
      };
      if (sent.cursorFn) this.#watchCursor(sent);
      if (rejection) reject(rejection);
      else send(sent);
      this.#gate.running.add(sent).catch(reject);
      if (sent.streaming) void this.#watchCopy(sent);
    };
    query.handler = new Proxy(query.handler, { apply });
    return query;
  }

  /**
   * Once a cursor's reader is done with a batch of rows, the client fetches the next batch or closes
   * the cursor, even if the connection is gone. An iterator sets a new reader for each batch.
   */
  #watchCursor(query: Foreign): void {
    let reader = query.cursorFn;
    const read = (...args: unknown[]) =>
      Promise.try(reader, ...args).finally(() => this.#hangIfClosed());
    Object.defineProperty(query, 'cursorFn', {
      get: () => read,
      set: (next) => {
        reader = next;
      },
    });
  }

  async #watchCopy(stream: Promise<NodeJS.ReadableStream>): Promise<void> {
    this.#copies++;
    await stream.then(finished).catch(() => {});
    this.#copies--;
  }
}

/** Returns a query's SQL, including nested fragments but not values. */
function textOf(query: Foreign): string {
  if (query.parts) return query.parts.map(textOf).join('; ');
  // An `unsafe` query has no fragments, but it may have thousands of values, so skip them.
  if (query.strings.length === 1) return query.strings[0];
  const fragment = (value: Foreign): string =>
    value instanceof query.constructor ? textOf(value) : ' ';
  const inserted = (value: Foreign): string => [value].flat().map(fragment).join(' ');
  return String.raw({ raw: query.strings }, ...query.args.map(inserted));
}

/**
 * Reads a SQL file before the query is checked. The client would only read it after the check, just
 * before sending it.
 */
function readFirst(query: Foreign, path: string, send: (query: Foreign) => void): unknown {
  const handler = (sent: Foreign): void => {
    const read = (text: string): void => send(Object.assign(sent, { strings: [text] }));
    readFile(path, 'utf8').then(read, (error) => sent.reject(error));
  };
  // In version 4, the handler also carries the client's options.
  query.handler = Object.assign(handler, query.handler);
  return query;
}
