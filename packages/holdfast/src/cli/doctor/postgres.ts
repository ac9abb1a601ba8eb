/** Checks PostgreSQL's version, clock, and guard, and whether it's behind a connection pooler. */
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

/** The part of a `pg` client that these checks use. */
interface PgClient {
  /** Runs several statements and returns one result for each. */
  query(sql: string): Promise<{ readonly rows: unknown[] }[]>;
  /**
   * The server process ID that PostgreSQL or the pooler reported when the connection was opened.
   */
  readonly processID?: number;
}

export async function checkPostgres(url: string, grant: FreshGrant): Promise<Finding[]> {
  const { Pool } = await loadPg();
  const settings = { connectionString: url, max: 1, connectionTimeoutMillis: CONNECT_MS_MAX };
  const pool = new Pool(settings);
  pool.on('error', () => {});
  const client = await pool.connect();
  // The pool doesn't handle errors on a checked-out client. We can ignore them, because the running
  // query fails too.
  client.on('error', () => {});
  try {
    return await checkConnection(client as unknown as PgClient, grant);
  } finally {
    client.release();
    await pool.end();
  }
}

/** Pins the search path in the select's own transaction, so it can't leak through a pooler. */
async function read<Row>(connection: PgClient, select: string): Promise<Row[]> {
  const results = await connection.query(`${PIN_SEARCH_PATH}; ${select}`);
  return results.at(-1)!.rows as Row[];
}

async function checkConnection(connection: PgClient, grant: FreshGrant): Promise<Finding[]> {
  const beforeMs = systemClock.wall();
  const about = (await read<About>(connection, ABOUT))[0]!;
  const reading = { beforeMs, serverMs: Number(about.ms), afterMs: systemClock.wall() };
  return [
    ok('version', `PostgreSQL ${about.version}`),
    checkClock(reading),
    ...(about.durable
      ? []
      : [warning('fsync', 'a power outage can undo acknowledged changes', 'Turn on fsync.')]),
    checkPooler(about.pid === connection.processID),
    ...(about.guarded ? [await checkGuardTables(connection, grant)] : []),
  ];
}

function checkPooler(isDirect: boolean): Finding {
  if (isDirect) return ok('pooler', 'the connection is direct');
  const text =
    "connected through a pooler such as PgBouncer, so waiters have to poll, and locks are lost if long transactions use all of the pooler's server connections";
  const advice =
    'Connect Holdfast directly to PostgreSQL, or give it a dedicated pool in the pooler. Each client needs two connections.';
  return warning('pooler', text, advice);
}

async function checkGuardTables(connection: PgClient, grant: FreshGrant): Promise<Finding> {
  try {
    const rows = await read<MarkRow>(connection, MARKS);
    const known = rows.map(({ token, backendId }) => ({
      token: Number(token),
      backendId: backendId ?? undefined,
    }));
    return compareWithGuard('this database', known, grant);
  } catch (error) {
    const text = `couldn't read this database's high-water marks: ${(error as Error).message}`;
    return warning('guard', text, 'Use the role that owns the holdfast_guard schema.');
  }
}
