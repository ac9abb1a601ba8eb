/** Checks a PostgreSQL: its version and clock, poolers on the way, and the guard in it. */
import { systemClock } from '../../base/node/system.ts';
import { loadPg } from '../../postgres/driver.ts';
import { PIN_SEARCH_PATH } from '../../postgres/facts.ts';
import { IS_DURABLE } from '../../postgres/platforms.ts';
import { checkClock } from './clock.ts';
import { type Finding, ok, warning } from './finding.ts';
import { compareWithGuard, type FreshGrant } from './guards.ts';

const CONNECT_MS_MAX = 5_000;
const ABOUT = `select pg_backend_pid() as pid, current_setting('server_version') as version,
  (extract(epoch from clock_timestamp()) * 1000)::text as ms, ${IS_DURABLE} as durable,
  exists (select from pg_tables where schemaname = 'holdfast_guard' and tablename = 'mark') as guarded`;
const MARKS = `select (select backend_id from holdfast_guard.namespace_backend order by at limit 1) as "backendId",
  greatest(0, (select token from holdfast_guard.floor), (select max(mark) from holdfast_guard.mark),
    (select max(token) from holdfast_guard.reader))::text as token`;

interface About {
  readonly pid: number;
  readonly version: string;
  readonly ms: string;
  readonly durable: boolean;
  readonly guarded: boolean;
}

interface MarkRow {
  readonly backendId: string | null;
  readonly token: string;
}

/** The part of a `pg` client that is needed here. */
interface Connection {
  /** Returns one result for each of several statements. */
  query(sql: string): Promise<{ readonly rows: unknown[] }[]>;
  /** The backend process id that the server or pooler reported when the connection was opened. */
  readonly processID?: number;
}

export async function checkPostgres(url: string, grant: FreshGrant): Promise<Finding[]> {
  const { Pool } = await loadPg();
  const settings = { connectionString: url, max: 1, connectionTimeoutMillis: CONNECT_MS_MAX };
  const pool = new Pool(settings);
  pool.on('error', () => {});
  const client = await pool.connect();
  // The pool does not listen to a client that is in use. The running query reports the error.
  client.on('error', () => {});
  try {
    return await checkConnection(client as unknown as Connection, grant);
  } finally {
    client.release();
    await pool.end();
  }
}

/** Both statements go in one message, so they share a transaction and leave no setting behind on a pooler's connection. */
async function read<Row>(connection: Connection, select: string): Promise<Row[]> {
  const results = await connection.query(`${PIN_SEARCH_PATH}; ${select}`);
  return results.at(-1)!.rows as Row[];
}

async function checkConnection(connection: Connection, grant: FreshGrant): Promise<Finding[]> {
  const beforeMs = systemClock.wall();
  const about = (await read<About>(connection, ABOUT))[0]!;
  const reading = { beforeMs, serverMs: Number(about.ms), afterMs: systemClock.wall() };
  return [
    ok('version', `PostgreSQL ${about.version}`),
    checkClock(reading),
    ...(about.durable
      ? []
      : [warning('fsync', 'a power cut can undo acknowledged changes', 'turn fsync on')]),
    checkPooler(about.pid === connection.processID),
    ...(about.guarded ? [await checkGuardTables(connection, grant)] : []),
  ];
}

function checkPooler(isDirect: boolean): Finding {
  if (isDirect) return ok('pooler', 'the connection is direct');
  const text =
    'there is a pooler such as PgBouncer. Waiting programs poll, and locks are lost if long transactions use all of its server connections';
  const advice =
    'give Holdfast the URL of the server itself, or a pool of its own in the pooler: a client needs two connections';
  return warning('pooler', text, advice);
}

async function checkGuardTables(connection: Connection, grant: FreshGrant): Promise<Finding> {
  try {
    const rows = await read<MarkRow>(connection, MARKS);
    const known = rows.map(({ token, backendId }) => ({
      token: Number(token),
      backendId: backendId ?? undefined,
    }));
    return compareWithGuard('this database', known, grant);
  } catch (error) {
    const text = `the marks in this database cannot be read: ${(error as Error).message}`;
    return warning('guard', text, 'use the role that owns the schema holdfast_guard');
  }
}
