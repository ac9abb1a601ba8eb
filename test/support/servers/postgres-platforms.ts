/**
 * Emulates managed PostgreSQL services on real servers, using settings, privileges, replaced
 * functions, and proxies. See docs/production/platforms.md for sources.
 */
import assert from 'node:assert/strict';
import { randomInt } from 'node:crypto';
import { once } from 'node:events';
import { type AddressInfo, createConnection, createServer } from 'node:net';
import { pipeline } from 'node:stream';
import { type Postgres, type PostgresOptions, startPgBouncer, startPostgres } from './postgres.ts';

export interface PostgresPlatform extends PostgresOptions {
  /**
   * Setup SQL to run as a superuser. The application uses the `app` role, which only owns the
   * database.
   */
  readonly sql?: string;
  /** What sits between the application and the server. */
  readonly front?: 'pooler' | 'proxy';
  /** The error that Holdfast must throw at startup, if the platform is unsupported. */
  readonly refusal?: RegExp;
}

export interface Emulation extends AsyncDisposable {
  readonly url: string;
  /** Superuser access to the server, for actions that only the hosting provider could take. */
  readonly server: Postgres;
}

const NEON: PostgresPlatform = {
  settings: { fsync: 'off', idle_in_transaction_session_timeout: '5min' },
  sql: `grant pg_monitor, pg_signal_backend to app; alter database postgres set neon.timeline_id = 'a1'`,
};
const SUPABASE: PostgresPlatform = {
  settings: { statement_timeout: '2min' },
  sql: 'alter role app createdb createrole bypassrls; grant pg_monitor, pg_signal_backend, pg_read_all_data to app',
};

export const POSTGRES_PLATFORMS: Readonly<Record<string, PostgresPlatform>> = {
  Neon: { ...NEON, front: 'proxy' },
  'Neon, pooled': { ...NEON, front: 'pooler' },
  'Supabase, session mode': { ...SUPABASE, front: 'proxy' },
  'Supabase, transaction mode': { ...SUPABASE, front: 'pooler' },
  RDS: {},
  // Aurora doesn't document its `fsync` setting, so we emulate the worst case.
  Aurora: {
    settings: { fsync: 'off' },
    sql: `create function pg_catalog.aurora_version() returns text return '15.4.0';
      ${replaceFunction('pg_current_wal_lsn', 'pg_lsn', `raise object_not_in_prerequisite_state using message = 'wal_level must be set to logical'`)}`,
  },
  'fsync off': { settings: { fsync: 'off' }, refusal: /fsync off.*allowUnsafe: true/ },
  CockroachDB: {
    sql: replaceFunction('version', 'text', `return 'CockroachDB CCL v25.4.0'`),
    refusal: /is CockroachDB.*Keep your locks in/,
  },
  YugabyteDB: {
    sql: replaceFunction('version', 'text', `return 'PostgreSQL 15.12-YB-2025.2.6.0-b0'`),
    refusal: /is YugabyteDB.*Keep your locks in/,
  },
  'Aurora DSQL': {
    sql: 'create schema sys; create function sys.dsql_major_version() returns int return 1; drop extension plpgsql',
    refusal: /is Aurora DSQL.*Keep your locks in/,
  },
};

export async function emulate(platform: PostgresPlatform): Promise<Emulation> {
  const server = await startPostgres(platform);
  try {
    const { stderr } = await server.psql(
      `create role app login; alter database postgres owner to app; ${platform.sql ?? ''}`,
    );
    assert.equal(stderr, '');
    const front = platform.front && (await FRONTS[platform.front](server));
    return {
      server,
      url: `postgres://app@127.0.0.1:${(front ?? server).port}/postgres`,
      async [Symbol.asyncDispose]() {
        await server.stop();
        await front?.stop();
      },
    };
  } catch (error) {
    await server.stop();
    throw error;
  }
}

function replaceFunction(name: string, type: string, statement: string): string {
  return `alter function pg_catalog.${name} rename to former_${name};
    create function pg_catalog.${name}() returns ${type} language plpgsql as $$ begin ${statement}; end $$`;
}

const FRONTS = {
  // Managed poolers allow more connections than the two that our other tests use.
  pooler: (server: Postgres) => startPgBouncer(server, { role: 'app', poolSize: 15 }),
  /** Keeps each connection on one server process, but reports a fake process ID at login. */
  async proxy({ port }: Postgres) {
    const proxy = createServer({ noDelay: true }, (inbound) => {
      const outbound = createConnection({ host: '127.0.0.1', port, noDelay: true });
      pipeline(inbound, outbound, () => {});
      pipeline(outbound, inventProcessId, inbound, () => {});
    }).listen(0, '127.0.0.1');
    await once(proxy, 'listening');
    return { port: (proxy.address() as AddressInfo).port, stop: () => proxy.close() };
  },
};

/** The type and length of a BackendKeyData message, which are followed by the process ID. */
const KEY_DATA = Buffer.from('K\0\0\0\x0c');

async function* inventProcessId(responses: AsyncIterable<Buffer>): AsyncIterable<Buffer> {
  let at = -1;
  for await (const chunk of responses) {
    if (at < 0) {
      at = chunk.indexOf(KEY_DATA);
      if (at >= 0) chunk.writeInt32BE(-randomInt(1, 2 ** 31), at + KEY_DATA.length);
    }
    yield chunk;
  }
}
