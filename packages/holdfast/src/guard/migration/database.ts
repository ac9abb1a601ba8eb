/**
 * Connects to the database being migrated. In this folder, a `Backend` is a PostgreSQL server
 * process. Each connection must stay on one backend, or terminating that backend wouldn't stop the
 * migration.
 */
import type { Client } from 'pg';
import { withoutCredentials } from '../../base/url.ts';
import { type ErrorCode, errorMessage, HoldfastError } from '../../model/errors.ts';
import { loadPg } from '../../postgres/driver.ts';
import { PIN_SEARCH_PATH } from '../../postgres/facts.ts';

export interface Database {
  readonly url: string;
  /**
   * Whether the user has declared that the database's proxy keeps each connection on one backend.
   */
  readonly hasSessionProxy: boolean;
}

/**
 * A PostgreSQL server process. PIDs get reused, so its start time and role are part of its
 * identity.
 */
export interface Backend {
  readonly pid: number;
  readonly started: string;
  readonly role: string;
}

export interface MigrationConnection {
  readonly client: Client & { readonly processID: number; readonly secretKey: number };
  readonly backend: Backend;
  /** The parameters that the server reported, such as `server_version`. */
  readonly settings: ReadonlyMap<string, string>;
}

const CONNECT_MS_MAX = 10_000;
const POOLER_PROBES = 10;

/**
 * `options` uses the PGOPTIONS format. Throws `unsupported` if the connection goes through a
 * pooler.
 */
export async function openConnection(
  database: Database,
  options?: string,
): Promise<MigrationConnection> {
  const pg = await loadPg();
  const client = new pg.Client({
    connectionString: database.url,
    connectionTimeoutMillis: CONNECT_MS_MAX,
    keepAlive: true,
    options,
  }) as MigrationConnection['client'];
  const settings = new Map<string, string>();
  client.connection.on('parameterStatus', ({ parameterName, parameterValue }) =>
    settings.set(parameterName, parameterValue),
  );
  // It's safe to ignore `error` events, because the next query reports a lost connection.
  client.on('error', () => {});
  try {
    await client.connect();
    const backend = await backendOf(client);
    // If the process IDs differ, we're behind a pooler, which makes up the ID that it reports.
    if (backend.pid !== client.processID && !database.hasSessionProxy) {
      throw poolerError(
        ' If your proxy keeps each connection on the same server process, pass --session-proxy.',
      );
    }
    return { client, backend, settings };
  } catch (error) {
    await client.end();
    throw databaseError(error, `Can't connect to ${withoutCredentials(database.url)}`);
  }
}

export async function withConnection<T>(
  database: Database,
  callback: (connection: MigrationConnection) => Promise<T>,
): Promise<T> {
  const connection = await openConnection(database);
  try {
    return await callback(connection);
  } finally {
    await connection.client.end();
  }
}

/** Returns the database's name. Throws `unsupported` if it's behind a transaction pooler. */
export function checkDatabase(database: Database): Promise<string> {
  return withConnection(database, async (one) => {
    if (database.hasSessionProxy)
      await withConnection(database, (other) => probePooler(one, other));
    const [row] = await execute<{ name: string }>(one.client, 'select current_database() as name');
    return row!.name;
  });
}

/** A transaction pooler either gives both connections the same idle backend, or rotates its backends. */
async function probePooler(one: MigrationConnection, other: MigrationConnection): Promise<void> {
  if (one.backend.pid === other.backend.pid) throw poolerError();
  for (let probe = 0; probe < POOLER_PROBES; probe++) {
    for (const { client, backend } of [one, one, other]) {
      if ((await backendOf(client)).pid !== backend.pid) throw poolerError();
    }
  }
}

/**
 * Runs statements in one transaction, and returns the last one's rows. They're sent in a single
 * message, so a paused process can't be left holding database locks.
 */
export async function execute<Row>(client: Client, statements: string): Promise<Row[]> {
  try {
    const results = await client.query(
      `set transaction isolation level read committed; set local synchronous_commit = on; ${PIN_SEARCH_PATH}; ${statements}`,
    );
    return [results].flat().at(-1)!.rows;
  } catch (error) {
    throw databaseError(error, "Can't fence the migration");
  }
}

async function backendOf(client: Client): Promise<Backend> {
  // Reset the role, because only the login role can see its own backends, and it may default to
  // another role.
  const [backend] = await execute<Backend>(
    client,
    `set local role none;
     select pid, extract(epoch from backend_start)::text as started, usesysid::text as role
     from pg_stat_activity where pid = pg_backend_pid()`,
  );
  return backend!;
}

function poolerError(more = ''): HoldfastError {
  const text = `A migration can't be fenced through a transaction pooler. Pass the environment variable that has the database's direct URL, as in --env DIRECT_URL.${more}`;
  return new HoldfastError('unsupported', text);
}

function databaseError(cause: unknown, what: string): HoldfastError {
  if (HoldfastError.is(cause)) return cause;
  const fail = (code: ErrorCode, advice = ''): HoldfastError =>
    new HoldfastError(code, `${what}: ${errorMessage(cause)}${advice}`, { cause });
  const state = String((cause as { code?: unknown }).code);
  if (state.startsWith('28')) return fail('unauthenticated');
  if (state !== '42501') return fail('unavailable');
  return fail(
    'permission-denied',
    '. Run all migrations as one role, and either let that role create schemas or run `CREATE SCHEMA holdfast_migration AUTHORIZATION that_role`.',
  );
}
