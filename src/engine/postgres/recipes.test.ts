import pg from 'pg';
import { afterAll, beforeAll, describe, it } from 'vitest';
import { recipeCases } from '../../../test/suites/recipes/cases.ts';
import { advanceRealTime } from '../../../test/suites/recipes/real-time.ts';
import { runRecipeCase } from '../../../test/suites/recipes/run.ts';
import type { Fixture, OpenFixture } from '../../../test/suites/recipes/world.ts';
import { installed } from '../../../test/support/servers/daemon.ts';
import {
  type PgBouncer,
  type Postgres,
  postgresCommands,
  startPgBouncer,
  startPostgres,
} from '../../../test/support/servers/postgres.ts';
import { systemClock } from '../../base/node/system.ts';
import type { Kv } from '../../kv/contract.ts';
import { openPostgresEngine, type PostgresConnection } from './open.ts';

/** Long enough that no session is lost on a busy machine. */
const TTL_MS = 3_000;
let fixtures = 0;

/** Groups that expect an era that was never raised, so each of their cases has a schema of its own. */
const ALONE: ReadonlySet<string> = new Set(['a restored authority']);

function fixtureOn(engine: Kv, dispose: () => Promise<void>): Fixture {
  const namespace = `case_${++fixtures}/`;
  return {
    engine,
    clock: systemClock,
    namespace,
    ttlMs: TTL_MS,
    advance: advanceRealTime,
    dispose,
  };
}

function register(name: string, connection: () => PostgresConnection): void {
  // The cases wait for leases in real time, so they run concurrently.
  describe.concurrent(`recipes on ${name}`, () => {
    /** Most cases share this engine, because connecting a new one takes longer than a case. */
    let shared: Kv;
    beforeAll(async () => {
      shared = await openPostgresEngine({ ...connection(), schema: 'shared' });
    });
    afterAll(() => shared?.close());

    const together: OpenFixture = async () => fixtureOn(shared, async () => {});
    const alone: OpenFixture = async () => {
      const engine = await openPostgresEngine({ ...connection(), schema: `alone_${++fixtures}` });
      return fixtureOn(engine, () => engine.close());
    };
    for (const one of recipeCases()) {
      const open = ALONE.has(one.group) ? alone : together;
      it(`${one.group}: ${one.name}`, () => runRecipeCase(one, open));
    }
  });
}

describe.skipIf(!installed(...postgresCommands, 'pgbouncer'))('on a real PostgreSQL', () => {
  let server: Postgres;
  let bouncer: PgBouncer;
  let direct: pg.Pool;
  /**
   * A separate pool, because a listener closes its connection when it ends, and a new connection recompiles
   * all functions.
   */
  let listeners: pg.Pool;
  let pooled: pg.Pool;

  beforeAll(async () => {
    server = await startPostgres();
    bouncer = await startPgBouncer(server, { poolSize: 4 });
    direct = new pg.Pool({
      connectionString: server.url,
      max: 30,
      connectionTimeoutMillis: 10_000,
    });
    listeners = new pg.Pool({ connectionString: server.url, connectionTimeoutMillis: 10_000 });
    pooled = new pg.Pool({
      connectionString: bouncer.url,
      max: 30,
      connectionTimeoutMillis: 10_000,
    });
  });

  afterAll(async () => {
    await Promise.all([direct?.end(), listeners?.end(), pooled?.end()]);
    await bouncer?.stop();
    await server?.stop();
  });

  register('postgres, woken by notifications', () => ({ pool: direct, direct: listeners }));
  describe.skipIf(!process.env.HOLDFAST_TEST_LONG)('(long: HOLDFAST_TEST_LONG=1)', () => {
    register('postgres through PgBouncer in transaction mode', () => ({ pool: pooled }));
  });
});
