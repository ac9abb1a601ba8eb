/**
 * Opens the lock backend and the database given in the options or the environment. Operator
 * commands never create either one.
 */
import { existsSync } from 'node:fs';
import type { Clock } from '../../base/clock.ts';
import { systemClock } from '../../base/node/system.ts';
import type { LockClient } from '../../client/client.ts';
import { lockDirectoryOf } from '../../database/sqlite/lock-directory.ts';
import { HoldfastError, invalidArgument } from '../../model/errors.ts';
import type { JobOperations } from '../../model/job-operations.ts';
import type { DatabaseWaitOptions } from '../../model/jobs.ts';
import { readWithin, type Stores } from '../../operator/stores.ts';
import { openExisting, urlOf } from '../client-options.ts';
import type { Command } from '../command.ts';
import { JSON_OPTION, NAMESPACE_OPTION, URL_OPTION } from '../options.ts';
import { describeStore, findDatabaseUrl, findSqliteFile, isDatabaseServer } from '../stores.ts';
import type { CommandDatabase } from './database.ts';

export const DATABASE_OPTION = [
  '--database <url>',
  "Database that stores your jobs: postgres://…, mysql://…, mongodb://…, or sqlite:PATH (default: HOLDFAST_DATABASE, DATABASE_URL, or the lock backend if it's a database)",
] as const;

const WAIT_MS = 30_000;
export const LIMITS: DatabaseWaitOptions = { waitTimeout: WAIT_MS };

export interface StoreValues {
  readonly database?: string | undefined;
  readonly url?: string | undefined;
  readonly namespace?: string | undefined;
  readonly waitTimeout?: string | undefined;
}

export function addStoreOptions<C extends Command>(
  command: C,
): C & { readonly values: StoreValues & { readonly json: boolean | undefined } } {
  command
    .option(...JSON_OPTION)
    .option(...DATABASE_OPTION)
    .option(...NAMESPACE_OPTION)
    .option(...URL_OPTION);
  return command as never;
}

/** Runs a command and resolves to its exit code. */
export async function withStores(
  values: StoreValues,
  callback: (stores: CommandStores) => Promise<number>,
): Promise<number> {
  await using stores = new CommandStores(values);
  try {
    return await callback(stores);
  } catch (cause) {
    const { code, message, outcome } = HoldfastError.from(cause);
    // If a library error ends by naming an option, show the equivalent flag instead.
    const text = message
      .replace(/`(force|extra|store|namespace)`\.$/, '--$1.')
      .replace(/`includeOrdered`\.$/, '--include-ordered.')
      .replace(/`erasePayload`\.$/, '--erase-payload.');
    const read = code === 'not-found' && stores.describe();
    throw new HoldfastError(code, read ? `${text} (${read})` : text, { outcome, cause });
  }
}

export function withDatabase(
  values: StoreValues,
  callback: (database: JobOperations, stores: CommandStores) => Promise<void>,
): Promise<number> {
  return withStores(values, async (stores) => {
    await callback(await stores.requireDatabase(), stores);
    return 0;
  });
}

/** Connects on first use and reconnects after a failure, so that the console survives an outage. */
export class CommandStores implements Stores, AsyncDisposable {
  readonly clock: Clock = systemClock;
  readonly namespace: string;
  readonly backendUrl: string | undefined;
  readonly backendName: string | undefined;
  readonly databaseUrl: string | undefined;
  readonly values: StoreValues;
  readonly #closing = new AbortController();
  readonly #opened = new Set<string>();
  #client: Promise<LockClient> | undefined;
  #database: CommandDatabase | undefined;

  /** Throws `invalid-argument` if the database URL has an unsupported scheme. */
  constructor(values: StoreValues) {
    this.values = values;
    this.namespace = values.namespace ?? '';
    this.databaseUrl = findDatabaseUrl(values);
    this.backendUrl =
      values.url ?? process.env.HOLDFAST_URL ?? findDefaultBackend(this.databaseUrl);
    this.backendName = this.backendUrl && describeStore(this.backendUrl);
  }

  async findClient(): Promise<LockClient | undefined> {
    const { backendUrl: url, namespace } = this;
    if (url === undefined) return undefined;
    try {
      this.#client ??= openExisting(
        { url, waitTimeout: this.values.waitTimeout },
        { namespace, backend: { signal: this.#closing.signal } },
      );
      const locks = await this.#client;
      this.#opened.add(describeStore(url));
      return locks;
    } catch (error) {
      this.#client = undefined;
      // A missing lock backend is fine in the job database, which doesn't have to store locks.
      if (url === this.databaseUrl && HoldfastError.is(error, 'not-found')) return undefined;
      throw error;
    }
  }

  async findDatabase(): Promise<JobOperations | undefined> {
    if (this.databaseUrl === undefined) return undefined;
    const { CommandDatabase } = await import('./database.ts');
    this.#closing.signal.throwIfAborted();
    this.#database ??= new CommandDatabase(this.databaseUrl, this.namespace);
    const found = await this.#database.open();
    if (found) this.#opened.add(describeStore(this.databaseUrl));
    // A database without job tables is fine, because an application may only use locks. It's only
    // an error if the user explicitly chose this database.
    else if (this.values.database ?? process.env.HOLDFAST_DATABASE) throw this.explainAbsence();
    return found;
  }

  /**
   * Throws `invalid-argument` if no database was specified, `not-found` if no guard has used it, or
   * `unavailable` if it's down.
   */
  async requireDatabase(): Promise<JobOperations> {
    if (this.databaseUrl === undefined)
      throw invalidArgument('No database was specified. Pass --database or set HOLDFAST_DATABASE.');
    const database = await readWithin(this, WAIT_MS, () => this.findDatabase());
    if (database) return database;
    throw this.explainAbsence();
  }

  /**
   * Returns stores with the same database, and either an already connected client or no backend.
   */
  withClient(locks: LockClient | undefined): Stores {
    const { clock, namespace, backendName } = this;
    return {
      clock,
      namespace,
      backendName,
      findClient: async () => locks,
      findDatabase: () => this.findDatabase(),
    };
  }

  /** Builds the error for a command that didn't find any store. */
  explainAbsence(): HoldfastError {
    const text = this.databaseUrl
      ? `No guard has used ${describeStore(this.databaseUrl)}`
      : `No store was found at ${describeStore(urlOf(this.values))}`;
    return new HoldfastError(
      'not-found',
      `${text}. Point --database and --url at your application's database and lock backend.`,
    );
  }

  /** Describes the stores that have been opened so far. */
  describe(): string | undefined {
    if (this.#opened.size === 0) return undefined;
    return `read from ${[...this.#opened].sort().join(' and ')}${this.namespace && `, namespace "${this.namespace}"`}`;
  }

  async [Symbol.asyncDispose](): Promise<void> {
    this.#closing.abort();
    await Promise.all([
      this.#client?.then(
        (locks) => locks.close(),
        () => {},
      ),
      this.#database?.close(),
    ]);
  }
}

/**
 * Skips the default directory if there's a database, because such an application wouldn't keep its
 * locks there.
 */
function findDefaultBackend(databaseUrl: string | undefined): string | undefined {
  const file = databaseUrl && findSqliteFile(databaseUrl);
  if (file) return findLockDirectory(file);
  if (databaseUrl !== undefined) return isDatabaseServer(databaseUrl) ? databaseUrl : undefined;
  return existsSync(urlOf({})) ? urlOf({}) : undefined;
}

/** An application that only runs jobs, or that sets `locks`, doesn't have the directory. */
function findLockDirectory(file: string): string | undefined {
  const directory = existsSync(file) && lockDirectoryOf(file);
  return directory && existsSync(directory) ? directory : undefined;
}
