/**
 * The conformance suite on a real PostgreSQL. All cases run on the server itself. Cases that other
 * connections or polling could break also run through PgBouncer (all cases with HOLDFAST_TEST_LONG=1).
 */
import pg from 'pg';
import { afterAll, beforeAll, describe, expect, it } from 'vitest';
import { conformanceCases } from '../../../test/suites/kv/conformance/cases.ts';
import { runCase, runConformance, skipReason } from '../../../test/suites/kv/conformance/run.ts';
import type { OpenKvFixture } from '../../../test/suites/kv/conformance/suite.ts';
import type { Fixture } from '../../../test/suites/kv/conformance/test-store.ts';
import { installed } from '../../../test/support/servers/daemon.ts';
import {
  type PgBouncer,
  type Postgres,
  postgresCommands,
  startPgBouncer,
  startPostgres,
} from '../../../test/support/servers/postgres.ts';
import { utf8 } from '../../base/bytes.ts';
import { ManualClock } from '../../base/clock.ts';
import type { Kv } from '../../kv/contract.ts';
import { openMemoryKv } from '../../kv/memory/kv.ts';
import type { PutOperation } from '../../kv/model/transaction.ts';
import { openPostgresEngine, type PostgresConnection } from './open.ts';
import { CONFORMANCE_SKIPS } from './skips.ts';

const LEASE_MS_MIN = 500;
let cases = 0;

/** All cases share one schema, with the data of earlier cases, as processes do in production. */
function openOn(connection: () => PostgresConnection): OpenKvFixture {
  return async (): Promise<Fixture> => {
    const open = (): Promise<Kv> =>
      openPostgresEngine({ ...connection(), leaseTtlMin: LEASE_MS_MIN });
    let engine = await open();
    return {
      engine,
      prefix: utf8(`case-${++cases}/`),
      reopen: async () => {
        await engine.close();
        engine = await open();
        return engine;
      },
      dispose: () => engine.close(),
    };
  };
}

/**
 * Without notifications, watches poll, but then read the log in the same way. All other calls are single
 * statements on both kinds of connections.
 */
const GROUPS_THROUGH_BOUNCER: ReadonlySet<string> = new Set([
  ...['transaction', 'lease: life', 'lease: keys', 'watch: start', 'watch: events'],
  ...['watch: progress', 'watch: end', 'limits', 'abort', 'era and status', 'restart', 'close'],
]);

describe.skipIf(!installed(...postgresCommands, 'pgbouncer'))('with a real PostgreSQL', () => {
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
    bouncer = await startPgBouncer(server, { poolSize: 3 });
    direct = new pg.Pool({ connectionString: server.url, max: 8, connectionTimeoutMillis: 10_000 });
    listeners = new pg.Pool({ connectionString: server.url, connectionTimeoutMillis: 10_000 });
    pooled = new pg.Pool({
      connectionString: bouncer.url,
      max: 8,
      connectionTimeoutMillis: 10_000,
    });
  });

  afterAll(async () => {
    await Promise.all([direct?.end(), listeners?.end(), pooled?.end()]);
    await bouncer?.stop();
    await server?.stop();
  });

  runConformance(
    { describe, it },
    {
      name: 'pg on the server itself, woken by notifications,',
      open: openOn(() => ({ pool: direct, direct: listeners })),
      skip: CONFORMANCE_SKIPS,
    },
  );

  it('has the checksum of an embedded store with the same keys, also over several pages', async () => {
    await using engine = await openPostgresEngine({
      pool: direct,
      schema: 'hashed',
      retainRevisions: 0,
    });
    await using memory = await openMemoryKv();
    await memory.raiseEra(0, { above: (await engine.status()).header.revision });
    const puts = Array.from(
      { length: 1_001 },
      (_, i): PutOperation => ({ type: 'put', key: utf8(`k${i}`), value: utf8('v') }),
    );
    for (let at = 0; at < puts.length; at += 128) {
      for (const one of [engine, memory]) await one.txn({ success: puts.slice(at, at + 128) });
    }
    const expected = await memory.operator!.hash();
    expect(await engine.operator!.hash()).toEqual(expected);
    await engine.txn({ success: [{ type: 'delete', key: utf8('k999') }] });
    expect(await engine.operator!.hash(expected.revision)).toEqual(expected);
  });

  it('reports progress to a quiet watch again and again, until it is closed', async () => {
    const clock = new ManualClock();
    const engine = await openPostgresEngine({ pool: direct, clock, progressInterval: 100 });
    try {
      const watch = engine.watch({ key: utf8('quiet'), progressNotify: true });
      await watch.created;
      const reader = watch[Symbol.asyncIterator]();
      // A notification counts as a batch, so the second one needs two intervals.
      for (const ms of [110, 220]) {
        clock.advance(ms);
        expect((await reader.next()).value.events).toEqual([]);
      }
    } finally {
      await engine.close();
    }
    // Only a timer that sets itself again is left after this.
    clock.advance(60_000);
    expect(clock.pending).toBe(0);
  });

  it.each([Number.NaN, Number.POSITIVE_INFINITY, undefined])(
    'refuses a lease with the TTL %s, as an embedded store does',
    async (ttlMs) => {
      await using engine = await openPostgresEngine({ pool: direct });
      await using memory = await openMemoryKv();
      for (const one of [memory, engine]) {
        const granting = one.grantLease({ ttlMs: ttlMs as number });
        await expect(granting).rejects.toMatchObject({ code: 'invalid-argument' });
      }
    },
  );

  describe('pg through PgBouncer in transaction mode, polling, keeps the engine contract', () => {
    const throughBouncer = openOn(() => ({ pool: pooled }));
    for (const one of conformanceCases()) {
      const isChosen = process.env.HOLDFAST_TEST_LONG || GROUPS_THROUGH_BOUNCER.has(one.group);
      if (!isChosen || skipReason(one, CONFORMANCE_SKIPS) !== undefined) continue;
      it(`${one.group}: ${one.name}`, () => runCase(one, throughBouncer));
    }
  });
});
