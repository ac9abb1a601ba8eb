/** The stores that the options and the environment name. The commands for operators create none of them. */
import { existsSync } from 'node:fs';
import type { Clock } from '../../base/clock.ts';
import { systemClock } from '../../base/node/system.ts';
import type { LockClient } from '../../client/client.ts';
import { HoldfastError, invalidArgument } from '../../model/errors.ts';
import type { JobOperations } from '../../model/job-operations.ts';
import type { DatabaseWaitOptions } from '../../model/jobs.ts';
import { readWithin, type Stores } from '../../operator/stores.ts';
import { openExisting, urlOf } from '../client-options.ts';
import type { Command } from '../command.ts';
import { JSON_OPTION, NAMESPACE_OPTION, URL_OPTION } from '../options.ts';
import { describeStore, findDatabaseUrl, isPostgres } from '../stores.ts';
import type { CommandDatabase } from './database.ts';

export const DATABASE_OPTION = [
  '--database <url>',
  'where the jobs are: postgres://…, mysql://…, mongodb://…, sqlite:PATH (default: HOLDFAST_DATABASE, DATABASE_URL, or the PostgreSQL of the locks)',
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

/** Runs a command, and resolves to its exit code. */
export async function withStores(
  values: StoreValues,
  callback: (stores: CommandStores) => Promise<number>,
): Promise<number> {
  await using stores = new CommandStores(values);
  try {
    return await callback(stores);
  } catch (cause) {
    const { code, message, outcome } = HoldfastError.from(cause);
    // The library names options as a program writes them.
    const text = message.replace(/`(force|extra|store|namespace)`$/, '--$1');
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

/** Connects at the first use, and again after a failure, so that a console outlasts an outage. */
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

  /** Errors: `invalid-argument`. */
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
      // A PostgreSQL may have only jobs.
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
    // An application may have only locks. A database that was named for its jobs is the wrong one.
    else if (this.values.database ?? process.env.HOLDFAST_DATABASE) throw this.explainAbsence();
    return found;
  }

  /** Errors: `invalid-argument`, `not-found`, `unavailable`. */
  async requireDatabase(): Promise<JobOperations> {
    if (this.databaseUrl === undefined)
      throw invalidArgument('name the database of your guard with --database or HOLDFAST_DATABASE');
    const database = await readWithin(this, WAIT_MS, () => this.findDatabase());
    if (database) return database;
    throw this.explainAbsence();
  }

  /** The same database, with a client that is open already, or without a backend. */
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

  /** The error for a command that has found no store. */
  explainAbsence(): HoldfastError {
    const text = this.databaseUrl
      ? `no guard has used ${describeStore(this.databaseUrl)}`
      : `there is no store at ${describeStore(urlOf(this.values))}`;
    return new HoldfastError(
      'not-found',
      `${text}: name the stores of your application with --database and --url`,
    );
  }

  /** Names the stores that were opened so far. */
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

/** An application with a database does not keep its locks in the default directory, so that would say nothing about it. */
function findDefaultBackend(databaseUrl: string | undefined): string | undefined {
  if (databaseUrl !== undefined) return isPostgres(databaseUrl) ? databaseUrl : undefined;
  return existsSync(urlOf({})) ? urlOf({}) : undefined;
}
