/** The option `--database`: the guarded database whose jobs and effects a command shows. */
import { abortable } from '../../base/abort.ts';
import { abortAfter, waitAtMost } from '../../base/clock.ts';
import { systemClock } from '../../base/node/system.ts';
import { withoutCredentials } from '../../base/url.ts';
import type { WorkSource } from '../../client/survey/work.ts';
import { Database as GuardedDatabase } from '../../database/database.ts';
import { createJobService } from '../../database/tables/host.ts';
import type { JobService } from '../../jobs/service.ts';
import { errorMessage, HoldfastError, invalidArgument } from '../../model/errors.ts';
import { type Connection, findDriver } from './drivers.ts';

export const DATABASE_OPTION = [
  '--database <url>',
  'where the jobs and effects are: postgres://…, mysql://…, mongodb://…, sqlite:PATH (default: HOLDFAST_DATABASE, or the URL of the locks if that is PostgreSQL)',
] as const;
export const DEFAULT_URL_OPTION = [
  '--url <url>',
  'a PostgreSQL that has both locks and data (default: HOLDFAST_URL)',
] as const;

const WAIT_MS = 30_000;
const CLOSE_MS = 2_000;

interface DatabaseValues {
  readonly database?: string | undefined;
  /** Without one, the ids of all namespaces are listed, each after its namespace. */
  readonly namespace?: string | undefined;
  readonly url?: string | undefined;
}

/** Returns `undefined` if the values name no database. Errors: `invalid-argument`. */
export function findDatabase({
  database = process.env.HOLDFAST_DATABASE,
  url = process.env.HOLDFAST_URL,
  namespace,
}: DatabaseValues): Database | undefined {
  if (database !== undefined) return new Database(database, { namespace, mayLackGuard: false });
  return url && /^postgres(ql)?:/i.test(url)
    ? new Database(url, { namespace, mayLackGuard: true })
    : undefined;
}

/** Runs one request of a command, with a time limit. */
export async function withDatabase<T>(
  values: DatabaseValues,
  request: (database: WorkSource, limit: { signal: AbortSignal }) => Promise<T>,
): Promise<T> {
  await using database = findDatabase(values);
  if (!database)
    throw invalidArgument('name the database of your guard with --database or HOLDFAST_DATABASE');
  const late = new HoldfastError(
    'deadline-exceeded',
    `the database has not answered within ${WAIT_MS} ms`,
    { outcome: 'unknown' },
  );
  const { signal, unlink } = abortAfter(systemClock, WAIT_MS, late);
  try {
    return await request(await abortable(database.open(), signal), { signal });
  } catch (cause) {
    const { code, message, outcome } = HoldfastError.from(signal.aborted ? late : cause);
    throw new HoldfastError(code, message, { outcome, cause });
  } finally {
    unlink();
  }
}

/** Connects at its first use, and again after a failure, so that a console outlasts an outage. */
class Database implements WorkSource, AsyncDisposable {
  readonly #url: string;
  readonly #namespace: string | undefined;
  readonly #connect: (url: string) => Promise<Connection>;
  /** A PostgreSQL that has only locks has no jobs. A database that was named for its jobs is the wrong one. */
  readonly #mayLackGuard: boolean;
  #opening: Promise<WorkSource> | undefined;
  #connection: Connection | undefined;
  #rows: JobService<unknown> | undefined;

  readonly jobs: WorkSource['jobs'] = {
    list: (options) => this.#list(({ jobs }) => jobs.list(options)),
    cancel: async (...args) => (await this.open()).jobs.cancel(...args),
    restart: async (...args) => (await this.open()).jobs.restart(...args),
  };
  readonly effects: WorkSource['effects'] = {
    list: (options) => this.#list(({ effects }) => effects.list(options)),
    resolve: async (...args) => (await this.open()).effects.resolve(...args),
  };

  constructor(
    url: string,
    { namespace, mayLackGuard }: { namespace: string | undefined; mayLackGuard: boolean },
  ) {
    this.#url = url;
    this.#namespace = namespace;
    this.#connect = findDriver(url);
    this.#mayLackGuard = mayLackGuard;
  }

  open(): Promise<WorkSource> {
    this.#opening ??= this.#openGuard().catch((cause) => {
      this.#opening = undefined;
      const code = HoldfastError.is(cause) ? cause.code : 'unavailable';
      // The error for a host with several addresses has no message.
      const why = errorMessage(cause) || cause.code;
      throw new HoldfastError(code, `${withoutCredentials(this.#url)}: ${why}`, { cause });
    });
    return this.#opening;
  }

  async [Symbol.asyncDispose](): Promise<void> {
    await this.#rows?.close();
    // The result of the command is known, and a failure to disconnect must not replace it.
    await waitAtMost(systemClock, CLOSE_MS, this.#connection?.close()).catch(() => {});
  }

  async #openGuard(): Promise<WorkSource> {
    this.#connection ??= await this.#connect(this.#url);
    const source = await this.#connection.findDialect();
    if (!source)
      throw new HoldfastError('not-found', 'no guard has used this database; is --database right?');
    this.#rows = createJobService(new GuardedDatabase(source, { namespace: this.#namespace }));
    await this.#rows.open();
    return this.#rows.calls;
  }

  #list<T>(list: (guard: WorkSource) => Promise<T[]>): Promise<T[]> {
    return this.open().then(list, (error) =>
      this.#mayLackGuard && HoldfastError.is(error, 'not-found') ? [] : Promise.reject(error),
    );
  }
}
