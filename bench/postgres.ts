import type { Experiment } from '../scripts/experiment.ts';
import { startPgBouncer, startPostgres } from '../test/support/servers/postgres.ts';
import { type Design, PROGRAM, TABLES } from './postgres/designs.ts';
import type { Work } from './support/lock-client.ts';
import { Clients, noteIn } from './support/lock-clients.ts';
import { readVersion } from './support/versions.ts';

interface Row extends Work {
  readonly clients: number;
  readonly isPooled?: boolean;
  /** The targets, as parts of the peer's figures. */
  readonly rateMin: number;
  readonly waitMax?: number;
}

interface Comparison {
  readonly ours: Design;
  readonly peer: Design;
  readonly rows: Readonly<Record<string, Row>>;
}

const COMPARISONS: readonly Comparison[] = [
  {
    ours: 'withLock',
    peer: 'advisory',
    rows: {
      'withLock 1×1': { clients: 1, rateMin: 0.9 },
      'withLock 1×16': { clients: 1, atOnce: 16, rateMin: 0.7 },
      'withLock 8×1': { clients: 8, rateMin: 0.6 },
      'withLock, one name, 8×4': { clients: 8, atOnce: 4, isContended: true, rateMin: 0.7 },
      'withLock, PgBouncer, 8×1': { clients: 8, isPooled: true, rateMin: 0.7 },
    },
  },
  {
    ours: 'holdfast',
    peer: 'lease row',
    rows: {
      '1×1': { clients: 1, rateMin: 0.85 },
      '1×64': { clients: 1, atOnce: 64, rateMin: 2.5 },
      '8×1': { clients: 8, rateMin: 0.5 },
      'one lock': { clients: 8, isContended: true, holdMs: 1, rateMin: 0.8, waitMax: 0.3 },
      'PgBouncer, 8×1': { clients: 8, isPooled: true, rateMin: 0.5 },
    },
  },
];
const LONG_QUEUE_MAX = 1.5;

export const experiment: Experiment = {
  about:
    '`withLock` against advisory locks, and leases against a lease row, also through PgBouncer',
  needs: { postgres: 'postgresql', psql: 'postgresql', pgbouncer: 'pgbouncer' },
  async run(context) {
    const server = await startPostgres({ settings: { shared_buffers: '128MB' } });
    context.cleanup(() => server.stop());
    const bouncer = await startPgBouncer(server, { poolSize: 16 });
    context.cleanup(() => bouncer.stop());
    await server.psql(TABLES);
    const clients = new Clients(context, PROGRAM);
    const results: Record<string, number | string> = {
      PostgreSQL: (await server.psql('show server_version')).stdout,
      pg: readVersion('pg'),
    };
    const note = noteIn(results, context);
    const met: boolean[] = [];

    for (const { ours, peer, rows } of COMPARISONS) {
      for (const [name, row] of Object.entries(rows)) {
        const { url } = row.isPooled ? bouncer : server;
        const [own, other] = await clients.compare(
          [ours, peer].map((design) => ({ ...row, design, url })),
        );
        const { rateMin, waitMax } = row;
        note(`${name}: cycles/s`, own!.perSecond);
        note(`${name}: ${peer}, cycles/s`, other!.perSecond);
        met.push(
          note(`${name}: ÷ ${peer} (≥ ${rateMin})`, own!.perSecond / other!.perSecond) >= rateMin,
        );
        if (waitMax)
          met.push(
            note(`${name}: p99 wait ÷ ${peer} (≤ ${waitMax})`, own!.waitMs / other!.waitMs) <=
              waitMax,
          );
      }
    }

    const ratio = await clients.compareQueues(server.url, note);
    met.push(note(`hand-over, 1,000 ÷ 8 (≤ ${LONG_QUEUE_MAX})`, ratio) <= LONG_QUEUE_MAX);
    return { ok: true, meetsTargets: met.every(Boolean), results, control: {} };
  },
};
