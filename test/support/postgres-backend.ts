/** Helpers for testing the PostgreSQL backend. */
import pg from 'pg';
import { afterAll, beforeAll, onTestFinished } from 'vitest';
import type {
  Backend,
  Operation,
  RequestOperation,
} from '../../packages/holdfast/src/backend/contract.ts';
import type { BackendTarget } from '../../packages/holdfast/src/backend/open.ts';
import {
  connect,
  type LockClient,
  type LockClientOptions,
} from '../../packages/holdfast/src/client/client.ts';
import { installed } from './servers/daemon.ts';
import {
  type PgBouncer,
  type Postgres,
  postgresCommands,
  startPgBouncer,
  startPostgres,
} from './servers/postgres.ts';

export const hasPostgres = installed(...postgresCommands, 'pg_dump', 'pg_basebackup');
export const hasPooler = installed('pgbouncer');
export const ROUTES: readonly ('direct' | 'pooled')[] = hasPooler
  ? ['direct', 'pooled']
  : ['direct'];

/** Starts PostgreSQL for the enclosing suite, plus PgBouncer if it's installed. */
export function usePostgres() {
  const servers = {} as { direct: Postgres; pooled: PgBouncer };
  beforeAll(async () => {
    servers.direct = await startPostgres();
    if (hasPooler) servers.pooled = await startPgBouncer(servers.direct, { poolSize: 4 });
  });
  afterAll(async () => {
    await servers.pooled?.stop();
    await servers.direct?.stop();
  });
  const sql = async (text: string): Promise<string> => {
    const { code, stdout, stderr } = await servers.direct.psql(text);
    if (code !== 0) throw new Error(stderr);
    return stdout;
  };
  const urlFor = (role: string): string => servers.direct.url.replace('postgres@', `${role}@`);
  return { servers, sql, urlFor };
}

export async function startClient(
  target: BackendTarget,
  options?: LockClientOptions,
): Promise<LockClient> {
  const client = await connect(target, { log: () => {}, ...options });
  onTestFinished(() => client.close());
  return client;
}

/**
 * Creates a pool that records its queries, including those on extra connections that are opened
 * with its settings.
 */
export function countingPool(connectionString: string) {
  const queries: string[] = [];
  const pool = new pg.Pool({ connectionString }).on('connect', (client) => {
    const query = client.query.bind(client);
    const count = (sql: string | { text: string }, values: string[]) => {
      const text = typeof sql === 'string' ? sql : sql.text;
      const routine = /"\.(\w+)\(\$1/.exec(text)?.[1];
      queries.push(routine === 'serve' ? JSON.parse(values[0]!).type : (routine ?? text));
      return query(sql, values);
    };
    Object.assign(client, { query: count });
  });
  return { pool, queries };
}

export async function openSession(backend: Backend, ttlMs = 60_000) {
  const by = { holder: 'test', host: 'here', pid: 1 };
  const { id } = await backend.open({ ttlMs, life: 'ttl', by, namespace: '' });
  let lastNumber = 0;
  const apply = async (...operations: Operation[]) => {
    const results = await backend.apply({ session: id, number: lastNumber + 1, operations });
    lastNumber++;
    return results;
  };
  /** Resends the last batch, as a client would after a lost response. */
  const repeat = (...operations: Operation[]) =>
    backend.apply({ session: id, number: lastNumber, operations });
  return { id, apply, repeat };
}

export function lockRequest(id: number, name: string, more?: Partial<RequestOperation>): Operation {
  return { type: 'request', id, names: [name], mode: 'exclusive', wait: true, ...more };
}

/** Opens a connection that's closed when the test finishes. */
export async function connectPg(url: string): Promise<pg.Client> {
  const client = new pg.Client(url).on('error', () => {});
  await client.connect();
  onTestFinished(() => client.end());
  return client;
}

export function put(key: string, value: string | null): Operation {
  return { type: 'write', expect: [], holds: [], changes: [{ key, value }] };
}
